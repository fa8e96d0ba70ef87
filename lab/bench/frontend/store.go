package frontend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Reservation is the result of a reserve: a token or the stored response.
type Reservation struct {
	Token    int64
	Response []byte // JSON; nil if the key is now reserved
}

// The errors of a Store that are not failures. Their texts are onced's problem codes.
var (
	ErrInProgress = errors.New("request_in_progress")
	ErrConflict   = errors.New("idempotency_conflict") // the key was used with another fingerprint
	ErrStaleToken = errors.New("stale_token")
)

// Store stores idempotency keys. It is safe for concurrent use.
type Store interface {
	// Reserve atomically reserves the key if it is unused. The store deletes the key after the retention.
	Reserve(ctx context.Context, key, fingerprint string, retention time.Duration) (Reservation, error)
	// Complete atomically stores the response if the token is current.
	Complete(ctx context.Context, key string, token int64, response []byte) error
	// Compact frees disk space, like the regular maintenance of the store.
	Compact(ctx context.Context) error
	// Leader returns the index of the member that leads, or -1 if the store does not fail over by
	// itself.
	Leader(ctx context.Context) (member int, err error)
	// Ready returns nil if the store serves calls.
	Ready(ctx context.Context) error
}

// Batcher is a Store that has a faster way to run the operations of a batch.
type Batcher interface {
	// ForBatches returns the same store, which combines concurrent calls.
	ForBatches() Store
}

// A store that has only keys and values uses these values: "R TOKEN \n FINGERPRINT" for a reserved
// key, and "C TOKEN \n FINGERPRINT \n RESPONSE" for a completed one, without the spaces.

// HeldBy returns the beginning of the value of a key that was reserved with the token.
func HeldBy(token int64) string { return fmt.Sprintf("R%d\n", token) }

// Reserved returns the value of a reserved key.
func Reserved(token int64, fingerprint string) string { return HeldBy(token) + fingerprint }

// Completed returns the value of a completed key.
func Completed(token int64, fingerprint string, response []byte) string {
	return fmt.Sprintf("C%d\n%s\n%s", token, fingerprint, response)
}

// ParseExisting returns the result of a reserve that found the value.
func ParseExisting(value []byte, fingerprint string) (Reservation, error) {
	parts := bytes.SplitN(value, []byte("\n"), 3)
	switch {
	case len(parts) < 2:
		return Reservation{}, fmt.Errorf("invalid value %.100q", value)
	case string(parts[1]) != fingerprint:
		return Reservation{}, ErrConflict
	case len(parts) == 2:
		return Reservation{}, ErrInProgress
	}
	return Reservation{Response: parts[2]}, nil
}

// Memory is a Store without persistence. It shows the limit of the frontend.
type Memory struct {
	mu     sync.Mutex
	tokens int64
	values map[string]string
	due    map[int64][]string // the keys that expire in each second of Unix time
}

// NewMemory returns an empty Memory.
func NewMemory() *Memory { return &Memory{values: map[string]string{}, due: map[int64][]string{}} }

// Reserve implements Store.
func (m *Memory) Reserve(_ context.Context, key, fingerprint string, retention time.Duration) (Reservation, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if value, ok := m.values[key]; ok {
		return ParseExisting([]byte(value), fingerprint)
	}
	m.tokens++
	m.values[key] = Reserved(m.tokens, fingerprint)
	second := time.Now().Add(retention).Unix() + 1
	if m.due[second] = append(m.due[second], key); len(m.due[second]) == 1 {
		time.AfterFunc(time.Until(time.Unix(second, 0)), func() { m.expire(second) })
	}
	return Reservation{Token: m.tokens}, nil
}

func (m *Memory) expire(second int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key := range m.due[second] {
		delete(m.values, key)
	}
	delete(m.due, second)
}

// Complete implements Store.
func (m *Memory) Complete(_ context.Context, key string, token int64, response []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	fingerprint, ok := bytes.CutPrefix([]byte(m.values[key]), []byte(HeldBy(token)))
	if !ok {
		return ErrStaleToken
	}
	m.values[key] = Completed(token, string(fingerprint), response)
	return nil
}

// Compact implements Store.
func (m *Memory) Compact(context.Context) error { return nil }

// Leader implements Store.
func (m *Memory) Leader(context.Context) (int, error) { return -1, nil }

// Ready implements Store.
func (m *Memory) Ready(context.Context) error { return nil }

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/onced/onced/lab/bench/frontend"
)

// directGetPrefix begins the subject of a request for the value of a key.
const directGetPrefix = "$JS.API.DIRECT.GET." + streamName + "." + subjectPrefix

// errWrongRevision means that a key has another revision than a write expects, or that another write is in flight.
var errWrongRevision = errors.New("wrong revision")

// store stores idempotency keys in a key-value bucket. A reserve creates the key, and a complete updates it at its
// revision, which serves as the token.
//
// It sends the messages of jetstream.KeyValue itself. That interface's Update would remove the TTL, and its Create
// reads an existing value without returning it.
type store struct {
	members *members
	// reservations contains a reservation for each token, as the service would have it in its handler.
	reservations sync.Map
}

type reservation struct {
	fingerprint string
	expiry      time.Time
}

// Reserve implements frontend.Store.
func (s *store) Reserve(ctx context.Context, key, fingerprint string, retention time.Duration) (frontend.Reservation, error) {
	expiry := time.Now().Add(retention)
	token, err := s.write(ctx, key, frontend.Reserved(0, fingerprint), 0, expiry)
	if errors.Is(err, errWrongRevision) {
		return s.readExisting(ctx, key, fingerprint)
	}
	if err != nil {
		return frontend.Reservation{}, fmt.Errorf("reserving: %w", err)
	}
	s.reservations.Store(token, reservation{fingerprint, expiry})
	return frontend.Reservation{Token: token}, nil
}

// Complete implements frontend.Store.
func (s *store) Complete(ctx context.Context, key string, token int64, response []byte) error {
	found, ok := s.reservations.Load(token)
	if !ok {
		return frontend.ErrStaleToken
	}
	r := found.(reservation)
	_, err := s.write(ctx, key, frontend.Completed(token, r.fingerprint, response), token, r.expiry)
	if err != nil && !errors.Is(err, errWrongRevision) {
		return fmt.Errorf("completing: %w", err)
	}
	s.reservations.Delete(token)
	if err != nil {
		return frontend.ErrStaleToken
	}
	return nil
}

// write sets a key if it has the revision, and returns the new one. A missing key has the revision 0.
func (s *store) write(ctx context.Context, key, value string, revision int64, expiry time.Time) (int64, error) {
	ack, err := s.members.current().Publish(ctx, subjectPrefix+key, []byte(value),
		jetstream.WithExpectLastSequencePerSubject(uint64(revision)),
		jetstream.WithMsgTTL(wholeSeconds(time.Until(expiry))),
		jetstream.WithRetryAttempts(0),
	)
	if isWrongRevision(err) {
		return 0, errWrongRevision
	}
	if err != nil {
		return 0, err
	}
	return int64(ack.Sequence), nil
}

func isWrongRevision(err error) bool {
	refusal, ok := errors.AsType[*jetstream.APIError](err)
	if !ok {
		return false
	}
	code := server.ErrorIdentifier(refusal.ErrorCode)
	return code == server.JSStreamWrongLastSequenceErrF || code == server.JSStreamWrongLastSequenceConstantErr
}

// wholeSeconds rounds a TTL up, because the server would round it down, and refuses less than a second.
func wholeSeconds(ttl time.Duration) time.Duration {
	return max((ttl + time.Second - 1).Truncate(time.Second), time.Second)
}

// readExisting returns the result of a reserve that found the key in use.
func (s *store) readExisting(ctx context.Context, key, fingerprint string) (frontend.Reservation, error) {
	reply, err := s.members.current().Conn().RequestWithContext(ctx, directGetPrefix+key, nil)
	if err != nil {
		return frontend.Reservation{}, fmt.Errorf("reading: %w", err)
	}
	switch status := reply.Header.Get("Status"); status {
	case "":
		return frontend.ParseExisting(reply.Data, fingerprint)
	case "404": // the other reserve is not applied yet
		return frontend.Reservation{}, frontend.ErrInProgress
	default:
		return frontend.Reservation{}, fmt.Errorf("reading: status %s", status)
	}
}

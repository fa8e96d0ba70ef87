// Package frontend serves the HTTP calls that the benchmark makes, with a store other than onced
// behind them. It represents a service that keeps its idempotency keys in that store.
//
// The code is the same for all stores. It adds no guarantees of its own: it does not retry calls,
// and it leaves the expiry of keys to the store.
package frontend

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced"
)

const (
	maxBody     = 16 << 20
	callTimeout = 10 * time.Second // the default of onced's --request-timeout
	// batchConcurrency is the number of operations of a batch that run at the same time.
	batchConcurrency = 128
)

type frontend struct {
	store      Store
	batches    Store // for the operations of batches
	chargeTime time.Duration

	mu      sync.Mutex
	charges int
	keys    map[string]bool // that were charged
}

// Serve serves the calls on addr until ctx ends. A charge takes chargeTime.
func Serve(ctx context.Context, addr string, store Store, chargeTime time.Duration) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: Handler(store, chargeTime), ReadHeaderTimeout: callTimeout}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(listener); ctx.Err() == nil {
		return err
	}
	return nil
}

// Handler returns the handler of the calls.
func Handler(store Store, chargeTime time.Duration) http.Handler {
	f := &frontend{store: store, batches: store, chargeTime: chargeTime, keys: map[string]bool{}}
	if batcher, ok := store.(Batcher); ok {
		f.batches = batcher.ForBatches()
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/keys/{key}/{op}", f.serveOperation)
	mux.HandleFunc("POST /v1/batch", f.serveBatch)
	mux.HandleFunc("POST /charge", f.serveCharge)
	mux.HandleFunc("GET /charges", func(w http.ResponseWriter, _ *http.Request) {
		f.mu.Lock()
		defer f.mu.Unlock()
		writeJSON(w, http.StatusOK, map[string]int{"charges": f.charges, "keys": len(f.keys)})
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		writeResult(w, nil, store.Ready(r.Context()))
	})
	mux.HandleFunc("GET /leader", func(w http.ResponseWriter, r *http.Request) {
		member, err := store.Leader(r.Context())
		writeResult(w, map[string]int{"member": member}, err)
	})
	mux.HandleFunc("POST /compact", func(w http.ResponseWriter, r *http.Request) {
		writeResult(w, nil, store.Compact(r.Context()))
	})
	return mux
}

// operation is a reserve or complete call.
type operation struct {
	Op          string          `json:"op"`
	Key         string          `json:"key"`
	Fingerprint string          `json:"fingerprint"`
	Retention   retention       `json:"retention"` // 0 selects the default
	Token       int64           `json:"token"`
	Response    json.RawMessage `json:"response"`
}

// retention is a duration in the form of onced's API.
type retention time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *retention) UnmarshalText(text []byte) error {
	d, err := time.ParseDuration(string(text))
	*r = retention(d)
	return err
}

// result is the response to an operation.
type result struct {
	Status   int             `json:"status,omitempty"` // only within a batch
	Outcome  string          `json:"outcome,omitempty"`
	Replayed bool            `json:"replayed"`
	Key      string          `json:"key"`
	Token    int64           `json:"token,omitempty"`
	Response json.RawMessage `json:"response,omitempty"`
	Code     string          `json:"code,omitempty"`
}

func run(ctx context.Context, store Store, o operation) result {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var err error
	if o.Op == "complete" {
		if err = store.Complete(ctx, o.Key, o.Token, o.Response); err == nil {
			return result{Status: http.StatusOK, Key: o.Key, Token: o.Token}
		}
	} else {
		var r Reservation
		r, err = store.Reserve(ctx, o.Key, o.Fingerprint, cmp.Or(time.Duration(o.Retention), onced.DefaultRetention))
		switch {
		case err != nil:
		case r.Response != nil:
			return result{Status: http.StatusOK, Outcome: "replayed", Replayed: true, Key: o.Key, Response: r.Response}
		default:
			return result{Status: http.StatusCreated, Outcome: "reserved", Key: o.Key, Token: r.Token}
		}
	}
	for _, conflict := range []error{ErrInProgress, ErrConflict, ErrStaleToken} {
		if errors.Is(err, conflict) {
			return result{Status: http.StatusConflict, Key: o.Key, Code: conflict.Error()}
		}
	}
	return result{Status: http.StatusServiceUnavailable, Key: o.Key, Code: "unavailable: " + err.Error()}
}

func (f *frontend) serveOperation(w http.ResponseWriter, r *http.Request) {
	var o operation
	if readJSON(w, r, &o) {
		o.Op, o.Key = r.PathValue("op"), r.PathValue("key")
		result := run(r.Context(), f.store, o)
		status := result.Status
		result.Status = 0
		writeJSON(w, status, result)
	}
}

// serveBatch runs the operations of a batch at the same time, because the stores have no batches of
// independent conditional writes.
func (f *frontend) serveBatch(w http.ResponseWriter, r *http.Request) {
	var batch struct {
		Operations []operation `json:"operations"`
	}
	if !readJSON(w, r, &batch) {
		return
	}
	results := make([]result, len(batch.Operations))
	slots := make(chan struct{}, batchConcurrency)
	var running sync.WaitGroup
	for i, o := range batch.Operations {
		slots <- struct{}{}
		running.Go(func() {
			results[i] = run(r.Context(), f.batches, o)
			<-slots
		})
	}
	running.Wait()
	writeJSON(w, http.StatusOK, map[string]any{"results": results})
}

// serveCharge handles a charge like a service that protects itself: it reserves the key, charges,
// and completes the key. The charge is a pause in this process, so that unlike onced's gateway, the
// frontend does not need a request to a provider.
func (f *frontend) serveCharge(w http.ResponseWriter, r *http.Request) {
	key := r.Header.Get("Idempotency-Key")
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err != nil || key == "" {
		http.Error(w, "expected a body and the header Idempotency-Key", http.StatusBadRequest)
		return
	}
	got := run(r.Context(), f.store, operation{Op: "reserve", Key: key, Fingerprint: string(body)})
	if !got.Replayed {
		if got.Token == 0 {
			writeJSON(w, got.Status, got)
			return
		}
		time.Sleep(f.chargeTime)
		f.mu.Lock()
		f.charges++
		f.keys[key] = true
		response := fmt.Appendf(nil, `{"charge":"ch_%06d"}`, f.charges)
		f.mu.Unlock()
		done := run(r.Context(), f.store, operation{Op: "complete", Key: key, Token: got.Token, Response: response})
		if done.Status != http.StatusOK {
			writeJSON(w, done.Status, done)
			return
		}
		got.Response = response
	}
	w.Header().Set("Idempotency-Replayed", fmt.Sprint(got.Replayed))
	writeJSON(w, http.StatusCreated, got.Response)
}

// readJSON reads the request's body. If it fails, it writes an error response and returns false.
func readJSON(w http.ResponseWriter, r *http.Request, v any) bool {
	raw, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err == nil {
		err = json.Unmarshal(raw, v)
	}
	if err != nil {
		http.Error(w, "reading the body: "+err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client has disconnected
}

// writeResult writes v, or a 503 with the error.
func writeResult(w http.ResponseWriter, v any, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	writeJSON(w, http.StatusOK, v)
}

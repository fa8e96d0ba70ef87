package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// sendCharge sends a charge. The i-th attempt gets the i-th response, and all later ones get the last. It returns the
// bodies that were sent.
func sendCharge(ctx context.Context, t *testing.T, responses ...roundTripper) (*http.Response, []string, error) {
	t.Helper()
	var bodies []string
	transport := roundTripper(func(r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		if key := r.Header.Get("Idempotency-Key"); key != "order-42" {
			t.Errorf("got the key %q", key)
		}
		bodies = append(bodies, string(body))
		return responses[min(len(bodies), len(responses))-1](r)
	})
	body := io.MultiReader(strings.NewReader("12"), strings.NewReader("99")) // can be read only once
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://service/charge", body)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Send(&http.Client{Transport: transport}, r, "order-42")
	return response, bodies, err
}

func responding(status int, body string, headers ...string) roundTripper {
	return func(*http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
		return w.Result(), nil
	}
}

func breaking(*http.Request) (*http.Response, error) { return nil, io.ErrUnexpectedEOF }

func hanging(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func truncating(*http.Request) (*http.Response, error) {
	body := io.NopCloser(io.MultiReader(strings.NewReader(`{"id":`), failingReader{}))
	return &http.Response{StatusCode: 201, Header: http.Header{"Idempotency-Replayed": {"false"}}, Body: body}, nil
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

func TestSend(t *testing.T) {
	marker := []string{"Idempotency-Replayed", "false"}
	redirect := func(status int) roundTripper {
		return responding(status, "", append(marker, "Location", "/charges/1")...)
	}
	for _, c := range []struct {
		name      string
		responses []roundTripper
		status    int
		attempts  int
	}{
		{"repeated until the result is known", []roundTripper{breaking, truncating, hanging, responding(502, "")}, 201, 5},
		{"rejected by the service", nil, 402, 1},
		{"redirected to the result", []roundTripper{redirect(303)}, 303, 1},
		{"redirected before the operation", []roundTripper{redirect(307)}, 201, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				response, bodies, err := sendCharge(t.Context(), t, append(c.responses, responding(c.status, "ok", marker...))...)
				if err != nil {
					t.Fatal(err)
				}
				if response.StatusCode != c.status || len(bodies) != c.attempts {
					t.Errorf("got status %d after %d attempts", response.StatusCode, len(bodies))
				}
				if body, err := io.ReadAll(response.Body); err != nil || c.status < 300 && string(body) != "ok" {
					t.Errorf("got body %q, %v", body, err)
				}
				for _, body := range bodies {
					if body != "1299" {
						t.Errorf("sent body %q", body)
					}
				}
			})
		})
	}
}

// TestSendGivesUp verifies that the caller learns that the operation may have happened.
func TestSendGivesUp(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		start := time.Now()
		_, bodies, err := sendCharge(t.Context(), t, breaking)
		if onced.AsProblem(err).Advice() != onced.RetrySameKey || len(bodies) < 10 {
			t.Errorf("got %v after %d attempts", err, len(bodies))
		}
		if waited := time.Since(start); waited < 2*time.Minute || waited > 140*time.Second {
			t.Errorf("gave up after %v", waited)
		}
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		_, bodies, err = sendCharge(ctx, t, hanging)
		if onced.AsProblem(err).Advice() != onced.RetrySameKey || !errors.Is(err, context.Canceled) || len(bodies) != 1 {
			t.Errorf("got %v after %d attempts", err, len(bodies))
		}
	})
}

func TestSendInvalid(t *testing.T) {
	unused := &http.Client{Transport: roundTripper(func(*http.Request) (*http.Response, error) {
		t.Error("the request was sent")
		return nil, io.EOF
	})}
	for _, c := range []struct {
		method, url, key string
		code             onced.Code
	}{
		{http.MethodPost, "http://service/charge", "", onced.CodeKeyInvalid},
		{http.MethodPost, "http://service/charge", "a b", onced.CodeKeyInvalid},
		{http.MethodGet, "http://service/charge", "k", onced.CodeInvalidRequest},
		{http.MethodPost, "/charge", "k", onced.CodeInvalidRequest},
	} {
		r, err := http.NewRequestWithContext(t.Context(), c.method, c.url, nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = client.Send(unused, r, c.key)
		wantCode(t, err, c.code)
	}
}

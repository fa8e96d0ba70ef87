package client_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/onced/onced/client"
)

func TestRefusalIsLookedUp(t *testing.T) {
	hanging := func(ctx context.Context, _ client.Question) (*client.Response, error) {
		<-ctx.Done()
		return nil, client.ErrNotFound
	}
	for _, status := range []int{401, 429} {
		for name, c := range map[string]struct {
			lookup lookupFunc
			retry  int
			body   string
			runs   int64
		}{
			"found":     {finding(&client.Response{Status: 201, Body: "ch_1"}, nil), 201, "ch_1", 1},
			"not found": {finding(nil, client.ErrNotFound), status, "refused", 2},
			"failed":    {finding(nil, errors.New("throttled")), 409, "outcome_unknown", 1},
			"too slow":  {hanging, 409, "outcome_unknown", 1},
		} {
			t.Run(fmt.Sprint(status, "/", name), func(t *testing.T) {
				withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
					handler := respondingWith(status, "refused", "Retry-After", "7")
					h := protect(cluster, handler, withLookup(c.lookup))
					if first := expect(t, h, status, "refused"); first.Header().Get("Retry-After") != "7" {
						t.Errorf("the first response has the headers %v", first.Header())
					}
					expect(t, h, c.retry, c.body)
					expectRuns(t, handler, c.runs)
				})
			})
		}
	}
}

func TestLaterLookupSettlesRefusal(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		want := client.Question{Key: "{}", Account: "acme", Request: "POST /charge", Attempt: 1}
		recovers := time.Now().Add(time.Second)
		handler := respondingWith(429, "")
		h := protect(cluster, handler, keyInBody, withLookup(func(_ context.Context, q client.Question) (*client.Response, error) {
			if q != want {
				t.Errorf("got the question %+v, want %+v", q, want)
			}
			if time.Now().Before(recovers) {
				return nil, errors.New("throttled")
			}
			return &client.Response{Status: 201}, nil
		}))
		expect(t, h, 429)
		time.Sleep(time.Hour)
		expect(t, h, 201)
		expectRuns(t, handler, 1)
	})
}

func TestReportedRefusalNeedsNoLookup(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		handler := respondingWith(http.StatusTooManyRequests, "", "Onced-Outcome", "not-executed")
		h := protect(cluster, handler, withLookup(finding(&client.Response{Status: 201}, nil)))
		expect(t, h, 429)
		expect(t, h, 429)
		expectRuns(t, handler, 2)
	})
}

package keys_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/stored"
)

// caller turns the fuzzer's bytes into calls. It uses few keys, and mostly their current tokens, so that calls build on
// each other.
type caller struct {
	t       *testing.T
	choices []byte
	node    *directNode
	calls   *keys.Calls
	api     http.Handler

	ids      []onced.ID
	reserves map[onced.ID]onced.ReserveRequest // the last one of each key
	exported admin.ExportResult
	history  []string
}

type eraser struct{ *keys.Calls }

func (eraser) AwaitPurge(context.Context) (onced.PurgeStatus, error) { return onced.PurgeStatus{}, nil }

func newCaller(t *testing.T, choices []byte) *caller {
	k := new(keys.Calls)
	c := &caller{t: t, choices: choices, calls: k, reserves: map[onced.ID]onced.ReserveRequest{}}
	c.node = newDirectNode(t, pick[uint32](c, fsm.Version, fsm.Version, pick[uint32](c, 11, 10, 9, 7, fsm.BaseLevel)))
	c.api = httpapi.New(httpapi.Config{
		Cluster: c.node, Authenticator: httpapi.NoAuth{}, Routes: k.Routes(), Eraser: eraser{k},
		Keeper: k, Markers: k, History: k, Lookups: k, Guards: k, Transfer: k, ImportMaxKeys: pick[int64](c, 0, 0, 3),
	})
	tenant := c.tenant()
	for _, key := range []onced.Key{"a", "b", "c"} {
		c.ids = append(c.ids, onced.ID{Tenant: tenant, Scope: c.scope(), Key: key})
	}
	c.ids[2].Tenant = c.tenant()
	c.advance(0)
	return c
}

// pick consumes one choice. It returns the first option if none is left.
func pick[T any](c *caller, options ...T) T {
	if len(c.choices) == 0 {
		return options[0]
	}
	choice := int(c.choices[0])
	c.choices = c.choices[1:]
	return options[choice%len(options)]
}

func (c *caller) often() bool  { return pick(c, false, true) }
func (c *caller) rarely() bool { return pick(c, false, false, false, false, false, false, false, true) }

func (c *caller) tenant() string {
	return pick(c, "acme", "acme", "default", stored.NotificationTenant, "onced:cookies", "onced:issuers")
}

func (c *caller) scope() string {
	if c.rarely() {
		return pick(c, fsm.GuardScope, fsm.OrderScope, onced.MarkerScope+"0", "0", "keyless", "key:function", "\x00")
	}
	return pick(c, "", "", stored.InternalScope, onced.StepScope)
}

// id can return that of any row, including those of steps, guards, and orders.
func (c *caller) id() onced.ID {
	if pick(c, false, false, true) {
		return pick(c, append(c.node.model.IDs(), c.ids...)...)
	}
	return pick(c, c.ids...)
}

func (c *caller) token(id onced.ID) onced.Token {
	if row, _ := c.node.model.Row(id); row != nil && !c.rarely() {
		return onced.Token(row.Token)
	}
	return onced.Token(c.node.model.Meta().LastToken) - pick[onced.Token](c, 0, 1, 2)
}

func (c *caller) duration() time.Duration {
	return pick(c, time.Second, time.Second, time.Minute, onced.MaxLease)
}

func (c *caller) instant() onced.Instant {
	now := onced.Instant(c.node.now)
	return pick(c, 0, 0, now, now-1000, now+1000, now+100_000, 1, admin.MaxInstant)
}

// response can return nil.
func (c *caller) response() *onced.Response {
	return pick(c, nil, nil, nil, &onced.Response{Status: 200, Body: []byte("{}")}, &onced.Response{Status: 402},
		&onced.Response{Status: 500}, &onced.Response{Status: 201, Body: bytes.Repeat([]byte("1"), 1100)},
		&onced.Response{Status: 200, BodyOmitted: true})
}

func (c *caller) run() {
	for len(c.choices) > 0 {
		pick(c, c.begin, c.begin, c.reserve, c.reserve, c.reserve, c.step, c.hold, c.hold, c.settle, c.settle,
			c.wait, c.wait, c.ask, c.transfer, c.writeValue, c.administer)(c.id())
		c.check()
	}
	for range 3 {
		c.advance(onced.MaxRetention)
		c.expire(1000)
	}
}

func (c *caller) check() {
	if c.node.failure != nil {
		c.t.Fatalf("after these calls:\n%s\nthe node fails: %v", strings.Join(c.history, "\n"), c.node.failure)
	}
}

func (c *caller) send(method, path, tenant string, body []byte, headers ...string) []byte {
	r := httptest.NewRequest(method, "http://localhost"+path, bytes.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(httpapi.TenantHeader, tenant)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	c.api.ServeHTTP(w, r)
	c.history = append(c.history, fmt.Sprintf("%s %s %s %.900s -> %d %.150q", tenant, method, path, body, w.Code, w.Body))
	if w.Code == http.StatusInternalServerError {
		c.node.Fail(fmt.Errorf("internal error: %s", w.Body))
	}
	c.check()
	return w.Body.Bytes()
}

func keyPath(id onced.ID, suffix string) string {
	return "/v1/keys/" + url.PathEscape(string(id.Key)) + suffix + "?scope=" + url.QueryEscape(id.Scope)
}

func (c *caller) post(id onced.ID, call string, body []byte, headers ...string) []byte {
	return c.send("POST", keyPath(id, "/"+call), id.Tenant, body, headers...)
}

func (c *caller) submit(cmd *command.Command) {
	_, _, _ = c.node.Submit(c.t.Context(), cmd, propose.CallerOwner)
	c.history = append(c.history, fmt.Sprintf("at %d, level %d: %v", c.node.now, c.node.level, cmd))
	c.check()
}

// advance moves the cluster's time. It replaces the calls, whose caches follow the real time.
func (c *caller) advance(d time.Duration) {
	c.node.now += d.Milliseconds()
	log := slog.New(slog.DiscardHandler)
	*c.calls = keys.New(c.t.Context(), keys.Config{
		Node: c.node, Table: c.node.table, Watchers: watch.New(1), Replays: keys.NewReplayCounter(0),
		Findings: logs.NewFindings(log), Log: log, Wall: func() int64 { return c.node.now },
		CheckResult: func(string, []byte, []byte, time.Time) error { return nil },
	})
	c.submit(&command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
}

func (c *caller) expire(limit uint32) {
	c.submit(&command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: limit}}})
}

func (c *caller) wait(onced.ID) {
	c.advance(pick(c, time.Millisecond, time.Second, 10*time.Second, 10*time.Second, 3*time.Minute, time.Hour, 50*time.Hour))
	if c.often() {
		c.expire(pick[uint32](c, 100, 1, 2))
	}
}

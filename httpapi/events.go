package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
)

const (
	eventInterval = time.Second
	eventTimeout  = 5 * time.Second // for sending the events of one round
	maxStreams    = 500
)

// eventSource polls the cluster while clients follow it. All clients get the same messages. A slow client skips messages
// instead of delaying the others.
type eventSource struct {
	mu      sync.Mutex
	clients int
	current *poll // nil without clients
}

// poll polls the cluster until its last client disconnects.
type poll struct {
	messages watch.Value[messages]
	stop     context.CancelFunc
}

// messages are the server-sent events of one round. They are empty until the first round has ended.
type messages struct {
	round            int
	cluster, notices string // for the roles that may see all tenants
	public           string // replaces them for the other roles
	health           string // replaces them for those who are limited to one tenant or service
}

// join returns the current poll. The caller must call leave.
func (s *eventSource) join(a *api) (*poll, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients == maxStreams {
		return nil, onced.Problemf(onced.CodeUnavailable, "%d clients already follow this node's events; close some of them or use another node", maxStreams)
	}
	if s.clients++; s.current == nil {
		ctx, stop := context.WithCancel(context.Background())
		s.current = &poll{stop: stop}
		go s.current.run(ctx, a)
	}
	return s.current, nil
}

func (s *eventSource) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients--; s.clients == 0 {
		s.current.stop()
		s.current = nil
	}
}

func (p *poll) run(ctx context.Context, a *api) {
	ticker := time.NewTicker(eventInterval)
	defer ticker.Stop()
	for round := 1; ctx.Err() == nil; round++ {
		status := a.clusterStatus(ctx)
		notices := status.Notices
		if notices == nil {
			notices = []admin.Notice{}
		}
		p.messages.Set(messages{
			round, message("cluster", status), message("notices", map[string][]admin.Notice{"notices": notices}),
			message("cluster", withoutTenants(status)), message("cluster", healthOnly(status)),
		})
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// message returns a server-sent event.
func message(event string, data any) string {
	var b bytes.Buffer
	b.WriteString("event: " + event + "\ndata: ")
	_ = json.NewEncoder(&b).Encode(data) // It cannot fail. The JSON is one line, which it ends.
	b.WriteByte('\n')
	return b.String()
}

// events sends the state of the cluster until the client disconnects, its token is revoked, or the server shuts down.
func (c *call) events() error {
	if c.r.Method == http.MethodHead {
		return onced.Problemf(onced.CodeInvalidRequest, "the events do not support HEAD; use GET")
	}
	poll, err := c.source.join(c.api)
	if err != nil {
		return err
	}
	defer c.source.leave()
	c.info.call, c.info.page = "", "events" // The duration of a stream would distort the metrics.
	c.info.outcome = "ok"
	h := c.w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // for nginx
	c.w.WriteHeader(http.StatusOK)
	control := http.NewResponseController(c.info.ResponseWriter)
	var sent messages
	for {
		next, changed := poll.messages.Get()
		// The token may have been revoked in the meantime.
		caller, err := c.authenticate(endpoint{right: tokens.MayReadStatus})
		if err != nil {
			return nil
		}
		text := next.cluster
		switch {
		case caller.seesOnlyHealth():
			text = next.health
		case caller.Roles.Check(tokens.MayReadTenantMetrics) != nil:
			text = next.public
		case next.notices != sent.notices:
			text += next.notices
		}
		if err := c.sendNow(control, text); err != nil {
			return nil
		}
		sent = next
		select {
		case <-changed:
		case <-c.r.Context().Done():
			return nil
		case <-shutdownOf(c.r):
			return nil
		}
	}
}

func (c *call) sendNow(control *http.ResponseController, text string) error {
	err := control.SetWriteDeadline(time.Now().Add(eventTimeout))
	if err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	if _, err := io.WriteString(c.w, text); err != nil {
		return err
	}
	return control.Flush()
}

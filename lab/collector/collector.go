// Package collector receives OpenTelemetry traces in tests, with OTLP over HTTP.
package collector

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

// Collector keeps all spans that it receives. It is safe for concurrent use.
type Collector struct {
	URL string

	mu       sync.Mutex
	spans    []*otlp.Span
	received []byte
}

// New starts a Collector that stops with the test.
func New(t testing.TB) *Collector {
	c := &Collector{}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // The sender was killed.
		}
		var data otlp.TracesData
		err = proto.Unmarshal(body, &data)
		if kind := r.Header.Get("Content-Type"); err != nil || r.URL.Path != "/v1/traces" || kind != "application/x-protobuf" {
			t.Errorf("invalid export to %s with the type %q, error %v", r.URL.Path, kind, err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.received = append(c.received, body...)
		for _, resource := range data.ResourceSpans {
			for _, scope := range resource.ScopeSpans {
				c.spans = append(c.spans, scope.Spans...)
			}
		}
	}))
	t.Cleanup(server.Close)
	c.URL = server.URL
	return c
}

// Contains reports whether text occurs anywhere in the exported data.
func (c *Collector) Contains(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return bytes.Contains(c.received, []byte(text))
}

// Spans returns all spans, in the order in which they started.
func (c *Collector) Spans() []*otlp.Span {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(c.spans), func(a, b *otlp.Span) int {
		return cmp.Compare(a.StartTimeUnixNano, b.StartTimeUnixNano)
	})
}

// Tree describes the spans below a parent, such as "request(queue commit!)". A ! marks a span that failed. The IDs are
// in hexadecimal.
func (c *Collector) Tree(trace, parent string) string {
	var children []string
	for _, s := range c.Spans() {
		if hex.EncodeToString(s.TraceId) != trace || hex.EncodeToString(s.ParentSpanId) != parent {
			continue
		}
		text := s.Name
		if s.Status.GetCode() == otlp.Status_STATUS_CODE_ERROR {
			text += "!"
		}
		if below := c.Tree(trace, hex.EncodeToString(s.SpanId)); below != "" {
			text = fmt.Sprintf("%s(%s)", text, below)
		}
		children = append(children, text)
	}
	return strings.Join(children, " ")
}

package vectors_test

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// lines are header lines. A value can be null, which means that the header is missing.
type lines [][2]*string

// message is a request, a response, or a part of one.
type message struct {
	Method      string
	Status      int
	Headers     lines
	Body        *string
	BodyBase64  []byte `json:"body_base64"`
	BodySize    int    `json:"body_size"`
	BodyOmitted bool   `json:"body_omitted"`
}

func (m message) bytes() []byte {
	switch {
	case m.Body != nil:
		return []byte(*m.Body)
	case m.BodySize > 0:
		return bytes.Repeat([]byte("x"), m.BodySize)
	}
	return m.BodyBase64
}

func (m message) addHeaders(h http.Header) {
	for _, line := range m.Headers {
		h.Add(*line[0], *line[1])
	}
}

// check compares a message with what the case expects.
func (m message) check(t *testing.T, status int, h http.Header, body []byte) {
	t.Helper()
	if status != m.Status {
		t.Errorf("got status %d, want %d", status, m.Status)
	}
	want := http.Header{}
	for _, line := range m.Headers {
		name := http.CanonicalHeaderKey(*line[0])
		values := want[name]
		if line[1] != nil {
			values = append(values, *line[1])
		}
		want[name] = values
	}
	for name, values := range want {
		if !slices.Equal(h[name], values) {
			t.Errorf("%s: got %q, want %q", name, h[name], values)
		}
	}
	if (m.Body != nil || m.BodyBase64 != nil || m.BodySize > 0) && !bytes.Equal(body, m.bytes()) {
		t.Errorf("got body %.200q, want %.200q", body, m.bytes())
	}
}

// reply is a node's response to a call.
type reply struct {
	Status  int
	Headers lines
	Body    json.RawMessage // a string, or a JSON object
	Drop    bool
	Delay   duration
}

type duration time.Duration

func (d *duration) UnmarshalText(text []byte) error {
	v, err := time.ParseDuration(string(text))
	*d = duration(v)
	return err
}

// nodeCall is a call that a node has received.
type nodeCall struct {
	name string // reserve, complete, release, or renew
	body map[string]any
}

// cluster plays all nodes of a cluster.
type cluster struct {
	accepted map[string]reply

	mu      sync.Mutex
	calls   []nodeCall
	replies func(i int, c nodeCall) reply // determines the reply to the i-th call
}

// start returns the URLs of three nodes. The first ones are down.
func (n *cluster) start(t *testing.T, down int) (nodes []string) {
	for i := range 3 {
		if i < down {
			nodes = append(nodes, "http://127.0.0.1:"+strconv.Itoa(1+i))
			continue
		}
		server := httptest.NewServer(n)
		t.Cleanup(server.Close)
		nodes = append(nodes, server.URL)
	}
	return nodes
}

func (n *cluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := path.Base(r.URL.Path)
	body, err := io.ReadAll(r.Body)
	c := nodeCall{name: name}
	switch {
	case r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/v1/keys/"): // for the owner of a replay
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, `{"code":"key_not_found"}`)
		return
	case r.Method != http.MethodPost: // a health check, or a list of redirects
		_, _ = io.WriteString(w, `{"records":[],"next_cursor":""}`)
		return
	case err != nil || json.Unmarshal(body, &c.body) != nil:
		panic(http.ErrAbortHandler)
	case r.URL.Query().Get("scope") == "onced:gateway":
		n.send(w, name, reply{})
		return
	}
	n.mu.Lock()
	n.calls = append(n.calls, c)
	reply := n.replies(len(n.calls)-1, c)
	n.mu.Unlock()
	n.send(w, name, reply)
}

func (n *cluster) send(w http.ResponseWriter, call string, r reply) {
	time.Sleep(time.Duration(r.Delay))
	if r.Drop {
		panic(http.ErrAbortHandler)
	}
	if r.Status == 0 {
		members, changes := map[string]any{}, map[string]any{}
		_ = json.Unmarshal(n.accepted[call].Body, &members)
		_ = json.Unmarshal(r.Body, &changes)
		maps.Copy(members, changes)
		r.Status = n.accepted[call].Status
		r.Body, _ = json.Marshal(members)
	}
	var text string
	if json.Unmarshal(r.Body, &text) == nil {
		message{Headers: r.Headers}.addHeaders(w.Header())
		r.Body = []byte(text)
	} else if r.Status >= 400 {
		w.Header().Set("Content-Type", "application/problem+json")
	}
	w.WriteHeader(r.Status)
	_, _ = w.Write(r.Body)
}

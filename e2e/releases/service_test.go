//go:build e2e && linux

package releases

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/zstd"
)

// service is the service behind the gateways and the middleware. It counts its charges. The header X-Then, which no
// fingerprint covers, selects the response.
type service struct {
	addr    string
	charges atomic.Int64
	// recovered makes the service ignore X-Then, and find the operations that are looked up.
	recovered atomic.Bool
	// timedOut is closed to let the service send its late responses.
	timedOut chan struct{}

	mu    sync.Mutex
	steps []string // ACCOUNT/ORDER/NAME for each run of a step of the named operation; they are not among the charges
}

// lookedUp is the response that a lookup finds.
const lookedUp = `{"charge":"found"}`

// foundKeys are the keys that a lookup finds. An earlier process can have charged for them.
var foundKeys = []string{"found", "lookup-reported", "lookup-lapsed", "lookup-brotli", "hidden", "bypassed"}

func newService(t *testing.T) *service {
	s := &service{timedOut: make(chan struct{})}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.addr = server.Listener.Addr().String()
	return s
}

func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // Only then does the context end when the caller is killed.
	h := w.Header()
	h.Set("Content-Type", "application/json")
	then := r.Header.Get("X-Then")
	if r.URL.Path == "/whoami" {
		if login := r.Header.Get("Authorization"); login != "Bearer first" && login != "Bearer second" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, `{"id":17}`)
		return
	}
	if strings.HasPrefix(r.URL.Path, "/status/") {
		fmt.Fprintf(w, `{"status":%q}`, cmp.Or(r.Header.Get("X-Status"), "unpaid"))
		return
	}
	if step, ok := strings.CutPrefix(r.URL.Path, "/step/"); ok {
		s.runStep(w, r, step)
		return
	}
	if r.Method == http.MethodGet {
		if !s.recovered.Load() && then != "find" {
			w.WriteHeader(http.StatusBadGateway)
		} else if !slices.Contains(foundKeys, r.URL.Query().Get("key")) {
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = io.WriteString(w, lookedUp)
		return
	}
	charge := fmt.Sprint("ch_", s.charges.Add(1))
	status, body := http.StatusCreated, fmt.Sprintf(`{"charge":%q}`, charge)
	h["X-Charge"], h["Link"], h["Set-Cookie"], h["Etag"] = []string{charge}, []string{"</b>", "</a>"}, []string{"cart=7"}, []string{`"v1"`}
	if s.recovered.Load() {
		then = ""
	}
	for step := range strings.FieldsSeq(then) {
		switch step {
		case "hang":
			<-r.Context().Done()
		case "late":
			select {
			case <-s.timedOut:
			case <-r.Context().Done():
			}
		case "binary":
			body = "\x00\xff\xfe" + charge
			h.Set("Content-Type", "application/octet-stream")
		case "large":
			body = fmt.Sprintf(`{"charge":%q,"terms":%q}`, charge, strings.Repeat("no refunds ", 300))
		case "gzip", "br", "zstd":
			body = compress(step, body)
			h.Set("Content-Encoding", step)
		case "redirect":
			status = http.StatusTemporaryRedirect
			h.Set("Location", "/charge/moved")
		default:
			status, _ = strconv.Atoi(step)
		}
	}
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body) // fails if the status allows no body, or the caller was killed
}

// runStep responds with the name of the step, and whether it has run before or after the upgrade.
func (s *service) runStep(w http.ResponseWriter, r *http.Request, step string) {
	s.mu.Lock()
	s.steps = append(s.steps, step)
	s.mu.Unlock()
	switch then := r.Header.Get("X-Then"); {
	case s.recovered.Load():
		fmt.Fprint(w, path.Base(step), " after")
	case then == "":
		fmt.Fprint(w, path.Base(step), " before")
	case then == "large":
		fmt.Fprint(w, strings.Repeat("x", 2<<20))
	case then == "hang":
		<-r.Context().Done()
	default:
		w.WriteHeader(http.StatusInternalServerError)
	}
}

// stepsRun returns a sorted copy of s.steps.
func (s *service) stepsRun() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(s.steps))
}

// compress applies content codings, such as "gzip, br". Writes to a bytes.Buffer do not fail.
func compress(codings, text string) string {
	for name := range strings.SplitSeq(codings, ", ") {
		var out bytes.Buffer
		var w io.WriteCloser
		switch name {
		case "gzip", "x-gzip":
			w = gzip.NewWriter(&out)
		case "deflate":
			w = zlib.NewWriter(&out)
		case "br":
			w = brotli.NewWriter(&out)
		case "zstd":
			w, _ = zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1))
		default:
			continue
		}
		_, _ = io.WriteString(w, text)
		_ = w.Close()
		text = out.String()
	}
	return text
}

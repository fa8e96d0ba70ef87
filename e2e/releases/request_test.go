//go:build e2e && linux

package releases

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/coding"
)

// request is an HTTP request. It is sent byte for byte, without the corrections of net/http.
type request struct {
	To     string // the name of a gateway, toMiddleware, or toAPI
	Method string
	Target string
	Header []string // lines
	Body   []byte
}

// Besides these, each gateway of its own has the name of its configuration file.
const (
	toAPI        = "api"
	toNode       = "node" // the gateway in the node
	toMiddleware = "middleware"
)

// with returns the request with more header lines. They replace those of the same name.
func (r request) with(lines ...string) request {
	r.Header = slices.DeleteFunc(slices.Clone(r.Header), func(old string) bool {
		name, _, _ := strings.Cut(old, ":")
		return slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line, name+":") })
	})
	r.Header = append(r.Header, lines...)
	return r
}

// body returns the request with another body.
func (r request) body(contentType, body string) request {
	r.Body = []byte(body)
	return r.with("Content-Type: " + contentType)
}

// at returns the request with another method and target, such as "PUT /orders/7".
func (r request) at(line string) request {
	r.Method, r.Target, _ = strings.Cut(line, " ")
	return r
}

func (r request) String() string {
	return fmt.Sprintf("%s: %s %s %q %.200q", r.To, r.Method, r.Target, r.Header, r.Body)
}

// send sends the request once, on a new connection.
func (r request) send(addr string) (response, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return response{}, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return response{}, err
	}
	head := slices.Concat([]string{r.Method + " " + r.Target + " HTTP/1.1"}, r.Header, []string{fmt.Sprint("Content-Length: ", len(r.Body))})
	if _, err := fmt.Fprintf(conn, "%s\r\n\r\n%s", strings.Join(head, "\r\n"), r.Body); err != nil {
		return response{}, err
	}
	got, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return response{}, err
	}
	body, err := io.ReadAll(got.Body)
	got.Header.Del("Date")
	return response{got.StatusCode, got.Header, body}, err
}

// response is an HTTP response without its Date.
type response struct {
	Status int
	Header http.Header
	Body   []byte
}

func (r response) String() string { return fmt.Sprintf("%d %v %.400q", r.Status, r.Header, r.Body) }

// code returns the code of an error of onced in any contract, or "" for another response.
func (r response) code() string {
	var problem struct {
		Code  string
		Error struct{ Code string }
	}
	_ = json.Unmarshal(r.Body, &problem) // Other bodies have no code.
	return cmp.Or(problem.Code, problem.Error.Code)
}

// replayed reports whether the response is marked as a replay in any contract.
func (r response) replayed() bool {
	return cmp.Or(r.Header.Get("Idempotency-Replayed"), r.Header.Get("Idempotent-Replayed")) == "true"
}

// matches reports whether a client learns the same from r as from an old response. The text of an error may change.
func (r response) matches(old response) bool {
	if old.code() != "" {
		return r.Status == old.Status && r.code() == old.code() && r.replayed() == old.replayed()
	}
	return r.Status == old.Status && maps.EqualFunc(r.Header, old.Header, slices.Equal) && bytes.Equal(r.Body, old.Body)
}

// decoded returns the response without its content coding, and without the headers that depend on it. The first release
// also sent a compressed replay to clients that had not asked for its coding.
func (r response) decoded() response {
	if plain, err := coding.Decode(r.Header.Get("Content-Encoding"), r.Body, 1<<20); err == nil {
		r.Header, r.Body = r.Header.Clone(), plain
		for _, name := range []string{"Content-Encoding", "Content-Length", "Etag", "Vary"} {
			r.Header.Del(name)
		}
	}
	return r
}

// object is a JSON object.
type object = map[string]any

// contains reports whether a JSON value has everything that an old one has. Objects may have more members.
func contains(value, old any) bool {
	switch old := old.(type) {
	case object:
		members, ok := value.(object)
		for name := range old {
			ok = ok && contains(members[name], old[name])
		}
		return ok
	case []any:
		elements, ok := value.([]any)
		return ok && slices.EqualFunc(elements, old, contains)
	}
	return value == old
}

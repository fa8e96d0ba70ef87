package verify

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/onced/onced/gateway"
	"github.com/onced/onced/gateway/routes"
)

// Sample is a request that causes an operation. In its URL, headers, and body, {key} stands for a UUID, {number} for
// 15 digits, and {order} for the value of a guard. All are new for each operation.
type Sample struct {
	Method string
	URL    string
	Header http.Header
	Body   string
}

// placeholders are the values of {key}, {number}, and {order} for one operation.
type placeholders struct{ key, number, order string }

// newValues returns random placeholders.
func newValues() placeholders {
	var b [32]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80 // version 4 (RFC 9562)
	digits := func(b []byte) string {
		const smallest = 100_000_000_000_000
		return strconv.FormatUint(smallest+binary.BigEndian.Uint64(b)%(9*smallest), 10)
	}
	return placeholders{fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16]), digits(b[16:]), digits(b[24:])}
}

// Replace returns the text with the values.
func (v placeholders) Replace(text string) string {
	return strings.NewReplacer("{key}", v.key, "{number}", v.number, "{order}", v.order).Replace(text)
}

// request returns the sample as a gateway receives it, without the body.
func (s Sample) request(values placeholders) (*http.Request, error) {
	r, err := http.NewRequest(s.Method, values.Replace(s.URL), nil)
	switch {
	case err != nil:
		return nil, err
	case r.URL.Scheme != "http" && r.URL.Scheme != "https" || r.URL.Hostname() == "":
		return nil, fmt.Errorf("invalid URL %q: expected one at the gateway, such as http://127.0.0.1:8080/charge", s.URL)
	case r.URL.User != nil:
		return nil, errors.New("the URL contains credentials: put them into an Authorization header")
	case s.Header.Get("Content-Encoding") != "":
		return nil, errors.New("the sample has a Content-Encoding header: expected a body that is not compressed")
	}
	for name, lines := range s.Header {
		for _, line := range lines {
			r.Header.Add(name, values.Replace(line))
		}
	}
	if host := r.Header.Get("Host"); host != "" {
		r.Host = host
	}
	for _, name := range []string{"Host", "Accept-Encoding", "Prefer"} { // The checks compare plain and final responses.
		r.Header.Del(name)
	}
	if r.URL.Scheme == "https" {
		r.TLS = &tls.ConnectionState{}
	}
	return r, nil
}

// operation returns the sample with its route and its key.
func (s Sample) operation(settings *routes.Settings, values placeholders) (*gateway.Trial, error) {
	r, err := s.request(values)
	if err != nil {
		return nil, err
	}
	t := &gateway.Trial{Settings: settings, Request: r, Body: []byte(values.Replace(s.Body))}
	if t.Match, err = settings.Match(r); err != nil {
		return nil, err
	}
	if !t.Match.Policy.Protected() {
		return nil, fmt.Errorf("no route protects %s %s", r.Method, r.URL.Path)
	}
	_, t.Key, err = t.Match.Key(r.Header, t.Body, "")
	return t, err
}

// keyHeaders returns the headers that can contain the whole key of a route.
func keyHeaders(r routes.Route) (names []string) {
	if r.KeyFrom == nil {
		return []string{"Idempotency-Key"}
	}
	for _, source := range r.KeyFrom {
		if name, ok := strings.CutPrefix(source[0], "header:"); ok && len(source) == 1 {
			names = append(names, http.CanonicalHeaderKey(name))
		}
	}
	return names
}

// withNewKeys returns a sample that has another key for each operation. If the placeholders do not achieve that, it
// sets one of the headers, preferably one that the sample has.
func (s Sample) withNewKeys(settings *routes.Settings, headers []string) (Sample, error) {
	var present, absent []Sample
	for _, name := range headers {
		c := s
		c.Header = s.Header.Clone()
		c.Header.Set(name, "{key}")
		if s.Header[name] != nil {
			present = append(present, c)
		} else {
			absent = append(absent, c)
		}
	}
	var reason error
	for _, c := range append(append([]Sample{s}, present...), absent...) {
		a, errA := c.operation(settings, newValues())
		b, errB := c.operation(settings, newValues())
		switch {
		case errA != nil || errB != nil:
			reason = cmp.Or(errA, errB)
		case a.Key == b.Key:
			reason = errors.New("the sample always has the same key")
		default:
			return c, nil
		}
	}
	return s, fmt.Errorf("%w; write {key} for a new UUID, or {number} for 15 new digits, where the route expects the key", reason)
}

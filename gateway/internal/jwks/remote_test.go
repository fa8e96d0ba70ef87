package jwks

import (
	"compress/gzip"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/onced/onced/lab/testenv"
)

// set returns a JWKS with a key for each ID.
func set(ids ...string) string {
	keys := []jose.JSONWebKey{}
	for _, id := range ids {
		keys = append(keys, jose.JSONWebKey{KeyID: id, Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public()})
	}
	text, _ := json.Marshal(jose.JSONWebKeySet{Keys: keys}) // cannot fail
	return string(text)
}

const down, hangs = "down", "hangs"

// provider publishes keys in virtual time, and watches a Remote.
type provider struct {
	*Remote
	t *testing.T

	lock     sync.Mutex
	document string // or down, or hangs
	maxAge   int
	fetches  int
	reported error
}

// follow runs a test with a Remote that follows a provider. The test fails if a goroutine remains.
func follow(t *testing.T, document string, test func(t *testing.T, p *provider)) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		p, c := &provider{t: t, document: document}, newClient()
		c.http.Transport = p
		var err error
		if p.Remote, err = newRemote("https://id.example/keys?secret=1", c); err != nil {
			t.Fatal(err)
		}
		p.Follow(t.Context(), func(err error) {
			p.lock.Lock()
			defer p.lock.Unlock()
			p.reported = err
		})
		defer p.Stop()
		synctest.Wait()
		test(t, p)
	})
}

// RoundTrip implements http.RoundTripper.
func (p *provider) RoundTrip(r *http.Request) (*http.Response, error) {
	p.lock.Lock()
	p.fetches++
	document, w := p.document, httptest.NewRecorder()
	w.Header().Set("Cache-Control", fmt.Sprint("public, max-age=", p.maxAge))
	p.lock.Unlock()
	switch document {
	case hangs:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case down:
		w.WriteHeader(http.StatusBadGateway)
	}
	w.WriteString(document)
	return w.Result(), nil
}

func (p *provider) publish(document string, maxAge int) {
	p.lock.Lock()
	defer p.lock.Unlock()
	p.document, p.maxAge, p.fetches = document, maxAge, 0
}

// expect waits, and then compares the IDs of the known keys and a part of the reported failure.
func (p *provider) expect(wait time.Duration, ids, failure string) (fetches int) {
	p.t.Helper()
	time.Sleep(wait)
	synctest.Wait()
	var got []string
	for _, key := range p.Keys() {
		got = append(got, key.KeyID)
	}
	p.lock.Lock()
	defer p.lock.Unlock()
	text := fmt.Sprint(p.reported)
	if strings.Join(got, " ") != ids || (p.reported == nil) != (failure == "") || !strings.Contains(text, failure) || strings.Contains(text, "secret") {
		p.t.Errorf("got the keys %q and the failure %v, want %q and %q", got, p.reported, ids, failure)
	}
	return p.fetches
}

func TestRemovedKeysStopWorking(t *testing.T) {
	follow(t, set("a", "b"), func(t *testing.T, p *provider) {
		p.publish(set("b", "c"), 86400)
		p.expect(minRefresh, "b c", "")
		p.publish(set("c"), 0)
		p.expect(maxRefresh-time.Second, "b c", "")
		p.expect(time.Second, "c", "")
		p.publish(set(), 0)
		p.expect(minRefresh, "", "no usable key")
	})
}

func TestUnknownKeysCauseFewFetches(t *testing.T) {
	follow(t, set("a"), func(t *testing.T, p *provider) {
		p.publish(set("a", "b"), 0)
		var tokens sync.WaitGroup
		for range 50 {
			tokens.Go(func() {
				if err := p.Find("b"); err != nil {
					t.Error(err)
				}
			})
		}
		tokens.Wait()
		for i := range 50 {
			if err := p.Find(fmt.Sprint(i)); !errors.Is(err, ErrTooSoon) {
				t.Errorf("got %v for a key that can be newer than the last fetch", err)
			}
		}
		if fetches := p.expect(Pause, "a b", ""); fetches != 1 {
			t.Errorf("got %d fetches, want 1", fetches)
		}
		if err := errors.Join(p.Find("gone"), p.Find("gone")); err != nil || p.expect(0, "a b", "") != 2 {
			t.Errorf("got %v for a key that the provider does not have", err)
		}
	})
}

func TestKnownKeysOutliveTheProvider(t *testing.T) {
	for document, want := range map[string]string{
		down: "status 502", hangs: "deadline exceeded", "<html>Log in</html>": "expected a PEM", `{"error":"later"}`: `member "error"`,
		`{"jwks_uri":"https://id.example/certs"}`: `set jwt_keys to "https://id.example/certs"`, set("b")[:30]: "unexpected end",
		set("b") + strings.Repeat(" ", maxResponse): "larger than the limit",
	} {
		follow(t, set("a"), func(t *testing.T, p *provider) {
			p.publish(document, 0)
			if err := p.Find("b"); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
			p.expect(patience/2, "a", "")
			p.expect(patience, "a", want)
			p.publish(set("b"), 0)
			p.expect(Pause+fetchTimeout, "b", "")
		})
	}
}

func TestStartWithoutTheProvider(t *testing.T) {
	follow(t, down, func(_ *testing.T, p *provider) {
		p.expect(0, "", "fetching https://id.example/keys: the provider responded with status 502")
		p.publish(set("a"), 0)
		p.expect(Pause, "a", "")
	})
}

func TestInvalidKeyDoesNotStopTheRotation(t *testing.T) {
	document := "\ufeff" + strings.Replace(set("a"), "[", `[{"kty":"RSA","n":"!"},{"kty":"oct","kid":"s","k":"c2VjcmV0"},`, 1)
	follow(t, document, func(_ *testing.T, p *provider) { p.expect(0, "a", "") })
}

func TestResponsesOfARealServer(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/keys", http.StatusFound)
		case "/loop":
			http.Redirect(w, r, "/loop", http.StatusFound)
		case "/endless":
			w.Header().Set("Content-Encoding", "gzip")
			for out, spaces := gzip.NewWriter(w), strings.Repeat(" ", 1<<16); r.Context().Err() == nil; out.Flush() {
				io.WriteString(out, spaces)
			}
		default:
			io.WriteString(w, set("a"))
		}
	}))
	defer server.Close()
	untrusted := httptest.NewTLSServer(server.Config.Handler)
	defer untrusted.Close()
	for address, want := range map[string]string{
		server.URL + "/moved": "<nil>", server.URL + "/loop": "too many redirects", server.URL + "/endless": "larger than the limit", untrusted.URL: "certificate",
	} {
		r, err := NewRemote(address)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Find("a"); !strings.Contains(fmt.Sprint(err), want) || r.has("a") != (err == nil) {
			t.Errorf("%s: got %v, want %q", address, err, want)
		}
	}
}

func TestKeysNeverTravelUnencrypted(t *testing.T) {
	for address, valid := range map[string]bool{
		"https://id.example/keys": true, "http://127.0.0.1:1/keys": true, "http://localhost/keys": true, "http://[::1]:1": true,
		"http://id.example/keys": false, "http://localhost.id.example": false, "file:///etc/keys": false, "https://": false,
	} {
		if _, err := NewRemote(address); (err == nil) != valid { // It does not connect.
			t.Errorf("%s: got %v", address, err)
		}
	}
	first, next := httptest.NewRequest(http.MethodGet, "https://id.example/", nil), httptest.NewRequest(http.MethodGet, "http://127.0.0.1/", nil)
	if newClient().http.CheckRedirect(next, []*http.Request{first}) == nil {
		t.Error("a redirect can leave https")
	}
}

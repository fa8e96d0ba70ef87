package peer

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/lab/testenv"
)

func TestPrefaceRoundTrip(t *testing.T) {
	for _, want := range []preface{
		{kind: kindCalls},
		{kind: kindRaft, cluster: strings.Repeat("c", 32), from: "n1", to: "n2"},
	} {
		b, err := want.encode()
		if err != nil {
			t.Fatal(err)
		}
		r := bytes.NewReader(append(b, "next"...))
		got, err := readPreface(r)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(preface{})); diff != "" {
			t.Error(diff)
		}
		if rest, _ := io.ReadAll(r); string(rest) != "next" {
			t.Errorf("after the preface, got %q, want %q", rest, "next")
		}
	}
}

// TestPrefaceEncoding checks the bytes on the wire. They must not change without a new
// prefaceVersion.
func TestPrefaceEncoding(t *testing.T) {
	b, err := preface{kind: kindRaft, cluster: "c0", from: "n1", to: "n2"}.encode()
	if err != nil {
		t.Fatal(err)
	}
	if want := "\xF1\x01\x00\x09\x02c0\x02n1\x02n2"; string(b) != want {
		t.Errorf("got %q, want %q", b, want)
	}
}

func FuzzReadPreface(f *testing.F) {
	f.Add([]byte("\xF1\x01\x00\x09\x02c0\x02n1\x02n2"))
	f.Add([]byte("\xF2\x01\xFF\xFF"))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := readPreface(bytes.NewReader(b))
		if err != nil {
			return
		}
		again, err := p.encode()
		if err != nil || !bytes.HasPrefix(b, again) {
			t.Errorf("%q was decoded as %+v, which is encoded as %q", b, p, again)
		}
	})
}

func TestInvalidPreface(t *testing.T) {
	for _, tc := range []struct{ name, send, logged string }{
		{"HTTP", "GET / HTTP/1.1\r\n\r\n", "first byte 0x47"},
		{"TLS", "\x16\x03\x01\x00\x05hello", "the caller uses TLS"},
		{"other version", "\xF1\x63\x00\x00", "protocol version 99"},
		{"too long", "\xF1\x01\xFF\xFF", "the preface is 65535 bytes long"},
		{"truncated", "\xF1\x01\x00\x03\x05c0", "truncated"},
		{"extra bytes", "\xF2\x01\x00\x04\x00\x00\x00\x00", "1 extra bytes"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p, log := open(t, "n1", nil)
			c, err := net.Dial("tcp", p.Addr())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Write([]byte(tc.send)); err != nil {
				t.Fatal(err)
			}
			_ = c.SetReadDeadline(time.Now().Add(5 * time.Second))
			if n, err := c.Read(make([]byte, 64)); n != 0 || err == nil || isTimeout(err) {
				t.Errorf("read %d bytes and the error %v, want a closed connection", n, err)
			}
			log.waitFor(t, tc.logged)
		})
	}
}

func isTimeout(err error) bool {
	var ne net.Error
	return errors.As(err, &ne) && ne.Timeout()
}

func TestHandshakeTimeout(t *testing.T) {
	for name, security := range map[string]*TLS{"cleartext": nil, "TLS": secretTLS(t, testSecret, "n1")} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := pipes{}
				p, log := openWith(t, Config{ServerID: "n1", Addr: "127.0.0.1:1", TLS: security, sockets: n})
				c, err := n.DialContext(t.Context(), "tcp", p.Addr())
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				_, _ = c.Write([]byte{0xF1})
				_ = c.SetReadDeadline(time.Now().Add(handshakeTimeout + time.Second))
				if _, err := io.ReadAll(c); isTimeout(err) {
					t.Error("the connection is still open")
				}
				if security == nil {
					log.waitFor(t, "no preface within 5s")
				}
			})
		})
	}
}

func TestLogLimiter(t *testing.T) {
	var l logLimiter
	if !l.allow("a") || l.allow("a") || !l.allow("b") {
		t.Error("want one line for each subject and minute")
	}
	for i := range 2 * maxLogSubjects {
		l.allow(strings.Repeat("x", i))
	}
	if len(l.last) > maxLogSubjects {
		t.Errorf("the limiter remembers %d subjects, want at most %d", len(l.last), maxLogSubjects)
	}
	if l.allow("one more") {
		t.Error("allowed a line for more than maxLogSubjects")
	}
}

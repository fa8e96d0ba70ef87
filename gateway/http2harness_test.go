package gateway

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// http2Upstream is a scripted HTTP/2 server that writes its own frames. It records all requests and counts
// the connections.
type http2Upstream struct {
	ln net.Listener

	mu       sync.Mutex
	requests []string // fields, an empty line, and the body
	conns    int
	script   func(n int, s *http2Stream) bool // responds to request n, starting at 1; false closes the connection
}

// http2Stream is a request at the server, or a response at the client.
type http2Stream struct {
	*http2.Framer
	id     uint32
	fields []string
	body   bytes.Buffer
}

func startHTTP2Upstream(t *testing.T, secure *tls.Config, script func(n int, s *http2Stream) bool) *http2Upstream {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &http2Upstream{ln: ln, script: script}
	var all sync.WaitGroup
	var open sync.Map
	all.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			open.Store(c, true)
			all.Go(func() {
				defer c.Close()
				f.mu.Lock()
				f.conns++
				f.mu.Unlock()
				if secure != nil {
					f.serve(tls.Server(c, secure))
				} else {
					f.serve(c)
				}
			})
		}
	})
	t.Cleanup(func() {
		ln.Close()
		open.Range(func(c, _ any) bool { c.(net.Conn).Close(); return true })
		all.Wait()
	})
	return f
}

func (f *http2Upstream) serve(c net.Conn) {
	defer c.Close()
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(c, preface); err != nil || string(preface) != http2.ClientPreface {
		return
	}
	frames := newFramer(c)
	frames.WriteSettings()
	streams := map[uint32]*http2Stream{}
	for {
		frame, err := frames.ReadFrame()
		if err != nil {
			return
		}
		s, ended := handleFrame(frames, streams, frame)
		if !ended {
			continue
		}
		f.mu.Lock()
		f.requests = append(f.requests, strings.Join(s.fields, "\n")+"\n\n"+s.body.String())
		n := len(f.requests)
		f.mu.Unlock()
		if !f.script(n, s) {
			return
		}
	}
}

func newFramer(c net.Conn) *http2.Framer {
	frames := http2.NewFramer(c, c)
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	return frames
}

// handleFrame adds a frame to its stream. It returns true if the stream has ended.
func handleFrame(frames *http2.Framer, streams map[uint32]*http2Stream, frame http2.Frame) (*http2Stream, bool) {
	switch frame := frame.(type) {
	case *http2.SettingsFrame:
		if !frame.IsAck() {
			frames.WriteSettingsAck()
		}
	case *http2.PingFrame:
		if !frame.IsAck() {
			frames.WritePing(true, frame.Data)
		}
	case *http2.MetaHeadersFrame:
		s := streams[frame.StreamID]
		if s == nil {
			s = &http2Stream{Framer: frames, id: frame.StreamID}
			streams[frame.StreamID] = s
		}
		for _, field := range frame.Fields {
			s.fields = append(s.fields, field.Name+": "+field.Value)
		}
		return s, frame.StreamEnded()
	case *http2.DataFrame:
		s := streams[frame.StreamID]
		s.body.Write(frame.Data())
		return s, frame.StreamEnded()
	}
	return nil, false
}

// writeHeaders writes a HEADERS frame from "name: value" lines.
func (s *http2Stream) writeHeaders(last bool, lines ...string) {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, line := range lines {
		name, value, _ := strings.Cut(line, ": ")
		if strings.HasPrefix(line, ":") {
			name, value, _ = strings.Cut(line[1:], ": ")
			name = ":" + name
		}
		encoder.WriteField(hpack.HeaderField{Name: name, Value: value})
	}
	s.WriteHeaders(http2.HeadersFrameParam{StreamID: s.id, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: last})
}

// runs returns the number of requests and connections.
func (f *http2Upstream) runs() (requests, conns int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.requests), f.conns
}

func (f *http2Upstream) request(n int) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.requests[n-1]
}

// certificate is a self-signed certificate for 127.0.0.1 and pay.example.
type certificate struct {
	cert, key string
	server    *tls.Config
	roots     *x509.CertPool
}

// newCertificate creates a certificate in temporary files.
func newCertificate(t *testing.T, serial int64) certificate {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: "test"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: []string{"pay.example"}, IsCA: true, BasicConstraintsValid: true,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	p := certificate{cert: filepath.Join(dir, "cert.pem"), key: filepath.Join(dir, "key.pem"), roots: x509.NewCertPool()}
	for file, block := range map[string]*pem.Block{p.cert: {Type: "CERTIFICATE", Bytes: cert}, p.key: {Type: "PRIVATE KEY", Bytes: key}} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	loaded, err := tls.LoadX509KeyPair(p.cert, p.key)
	if err != nil {
		t.Fatal(err)
	}
	p.server = &tls.Config{Certificates: []tls.Certificate{loaded}, NextProtos: []string{"h2"}}
	p.roots.AddCert(loaded.Leaf)
	return p
}

// sendHTTP2 sends an HTTP/2 request on a new connection. It returns the stream and the connection.
func (gw *testGateway) sendHTTP2(secure *tls.Config, lines []string, body string) (*http2Stream, net.Conn) {
	gw.t.Helper()
	c, err := net.Dial("tcp", gw.addr)
	if err != nil {
		gw.t.Fatal(err)
	}
	gw.t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(20 * time.Second))
	if secure != nil {
		c = tls.Client(c, secure)
	}
	io.WriteString(c, http2.ClientPreface)
	s := &http2Stream{Framer: newFramer(c), id: 1}
	s.WriteSettings()
	s.writeHeaders(body == "" && !slices.Contains(lines, "expect: 100-continue"), lines...)
	if body != "" {
		s.WriteData(1, true, []byte(body))
	}
	return s, c
}

// chargeFields returns the HTTP/2 fields of a POST /charge request of the tenant acme.
func chargeFields(key string, more ...string) []string {
	return append([]string{":method: POST", ":scheme: http", ":authority: pay.example", ":path: /charge", "x-account: acme", "idempotency-key: " + key}, more...)
}

// readResponse returns the fields and the body of the response, or the error that ended the stream.
func (s *http2Stream) readResponse() (string, error) {
	streams := map[uint32]*http2Stream{}
	for {
		frame, err := s.ReadFrame()
		if err != nil {
			return "", err
		}
		if reset, ok := frame.(*http2.RSTStreamFrame); ok && reset.ErrCode != http2.ErrCodeNo {
			return "", fmt.Errorf("reset: %s", reset.ErrCode)
		}
		if got, ended := handleFrame(s.Framer, streams, frame); ended {
			return strings.Join(got.fields, "\n") + "\n\n" + got.body.String(), nil
		}
	}
}

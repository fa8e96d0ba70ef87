package peer

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestSecret(t *testing.T) {
	if _, err := SecretTLS([]byte("0123456789abcde\n\n"), "n1"); err == nil || !strings.Contains(err.Error(), "cluster secret: the secret is 15 bytes long; expected at least 22") {
		t.Errorf("short secret: got the error %v", err)
	}
	one, key, err := authority([]byte("0123456789abcdef"))
	if err != nil {
		t.Fatal(err)
	}
	two, _, _ := authority([]byte("0123456789abcdef"))
	if !bytes.Equal(one.Raw, two.Raw) {
		t.Error("got two authorities from the same secret")
	}
	other, _, _ := authority([]byte("0123456789abcdeg"))
	if one.Equal(other) || bytes.Equal(one.SubjectKeyId, other.SubjectKeyId) {
		t.Error("got the same authority from two secrets")
	}
	// The key must not change between releases.
	if got, want := hex.EncodeToString(key.Seed()), "cbbb342b284824075565b9e0ad6de82959aaf45501d6a960f36f8a7495cd9d83"; got != want {
		t.Errorf("got the seed %s, want %s", got, want)
	}
	leaf, err := issue(one, key, "n1")
	if err != nil {
		t.Fatal(err)
	}
	cert, _ := x509.ParseCertificate(leaf.Certificate[0])
	roots := x509.NewCertPool()
	roots.AddCert(one)
	for _, now := range []time.Time{time.Date(1970, 1, 2, 0, 0, 0, 0, time.UTC), time.Now(), time.Date(2400, 1, 1, 0, 0, 0, 0, time.UTC)} {
		if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, DNSName: peerName}); err != nil {
			t.Errorf("at %v: %v", now, err)
		}
	}
}

// certFiles are the paths of a certificate, its key, and its authority.
type certFiles struct{ cert, key, ca string }

func newFiles(t *testing.T) certFiles {
	dir := t.TempDir()
	return certFiles{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "ca.pem")}
}

type testCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newCA(t *testing.T) testCA {
	t.Helper()
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test authority"}, IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	cert, _ := x509.ParseCertificate(der)
	return testCA{cert, key}
}

// write issues a certificate for 127.0.0.1 and writes it to f. change can modify it first.
func (ca testCA) write(t *testing.T, f certFiles, change func(*x509.Certificate)) {
	t.Helper()
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	serial, _ := rand.Int(rand.Reader, big.NewInt(1<<60))
	template := &x509.Certificate{SerialNumber: serial, Subject: pkix.Name{CommonName: "node"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}}
	if change != nil {
		change(template)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, _ := x509.MarshalECPrivateKey(key)
	for file, block := range map[string]*pem.Block{
		f.cert: {Type: "CERTIFICATE", Bytes: der}, f.key: {Type: "EC PRIVATE KEY", Bytes: keyDER}, f.ca: {Type: "CERTIFICATE", Bytes: ca.cert.Raw},
	} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFileTLS(t *testing.T) {
	ca := newCA(t)
	for _, tc := range []struct {
		name    string
		change  func(*x509.Certificate)
		prepare func(certFiles)
		want    string
	}{
		{"valid", nil, nil, ""},
		{"expired", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }, nil, "expired"},
		{"server only", func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[1:] }, nil, "as a client certificate"},
		{"no host name", func(c *x509.Certificate) { c.IPAddresses = nil }, nil, "contains no host name"},
		{"no key", nil, func(f certFiles) { os.Remove(f.key) }, "and its key"},
		{"no PEM", nil, func(f certFiles) { os.WriteFile(f.ca, []byte("x"), 0o600) }, "contains no PEM certificate"},
		{"other authority", nil, func(f certFiles) {
			other := newFiles(t)
			newCA(t).write(t, other, nil)
			f.ca, other.ca = other.ca, f.ca
			b, _ := os.ReadFile(f.ca)
			os.WriteFile(other.ca, b, 0o600)
		}, "as a"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFiles(t)
			ca.write(t, f, tc.change)
			if tc.prepare != nil {
				tc.prepare(f)
			}
			s, err := FileTLS(f.cert, f.key, f.ca)
			if err == nil && !s.Authority().Equal(ca.cert) {
				t.Error("got another authority")
			}
			if tc.want == "" && err != nil || tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)) {
				t.Errorf("got the error %v, want %q", err, tc.want)
			}
		})
	}
}

// TestReload replaces the certificates of two nodes one after the other, with a broken file in
// between.
func TestReload(t *testing.T) {
	oldCA, nextCA := newCA(t), newCA(t)
	fa, fb := newFiles(t), newFiles(t)
	oldCA.write(t, fa, nil)
	oldCA.write(t, fb, nil)
	load := func(f certFiles) *TLS {
		s, err := FileTLS(f.cert, f.key, f.ca)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	a, _ := open(t, "n1", load(fa))
	b, _ := open(t, "n2", load(fb))
	b.HandleAny("/echo", echo)
	call := func() error {
		a.client.CloseIdleConnections()
		_, err := a.Call(testContext(t), b.Addr(), "/echo", []byte("x"))
		return err
	}
	if err := call(); err != nil {
		t.Fatal(err)
	}
	os.WriteFile(fb.cert, []byte("broken"), 0o600)
	if err := b.ReloadTLS(); err == nil || !strings.Contains(err.Error(), fb.cert) {
		t.Errorf("reloading a broken file: got the error %v", err)
	}
	if err := call(); err != nil {
		t.Fatalf("after reloading a broken file: %v", err)
	}
	nextCA.write(t, fb, nil)
	if err := b.ReloadTLS(); err != nil {
		t.Fatal(err)
	}
	if err := call(); !errors.Is(err, ErrNotSent) || !strings.Contains(err.Error(), "certificate authority differs") {
		t.Fatalf("with different authorities: got the error %v", err)
	}
	nextCA.write(t, fa, nil)
	if err := a.ReloadTLS(); err != nil {
		t.Fatal(err)
	}
	if err := call(); err != nil {
		t.Fatal(err)
	}
}

// TestReloadClosesRaftConnections checks that Raft's connections are replaced if the certificate
// has changed.
func TestReloadClosesRaftConnections(t *testing.T) {
	ca, f := newCA(t), newFiles(t)
	ca.write(t, f, nil)
	load := func() *TLS {
		s, err := FileTLS(f.cert, f.key, f.ca)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	a, _ := open(t, "n1", load())
	b, _ := open(t, "n2", load())
	a.SetClusterID("c")
	b.SetClusterID("c")
	ta, tb := a.RaftTransport(5*time.Second), b.RaftTransport(5*time.Second)
	go respond(b, tb, &raft.RequestVoteResponse{})
	vote := func() {
		t.Helper()
		if err := ta.RequestVote("n2", raft.ServerAddress(b.Addr()), &raft.RequestVoteRequest{}, new(raft.RequestVoteResponse)); err != nil {
			t.Fatal(err)
		}
	}
	vote()
	if n := connCount(a); n != 1 {
		t.Fatalf("got %d connections, want 1", n)
	}
	if err := a.ReloadTLS(); err != nil {
		t.Fatal(err)
	}
	if n := connCount(a); n != 1 {
		t.Errorf("after reloading unchanged files: got %d connections, want 1", n)
	}
	ca.write(t, f, nil)
	if err := a.ReloadTLS(); err != nil {
		t.Fatal(err)
	}
	if n := connCount(a); n != 0 {
		t.Errorf("after reloading changed files: got %d connections, want none", n)
	}
	vote()
	if err := b.ReloadTLS(); err != nil {
		t.Fatal(err)
	}
	if n := connCount(b); n != 0 {
		t.Errorf("after reloading changed files on the other node: got %d connections, want none", n)
	}
	_ = tb.(raft.WithClose).Close()
	if n := connCount(b); n != 0 {
		t.Errorf("after closing the transport: got %d connections, want none", n)
	}
}

func connCount(p *Port) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.conns)
}

// TestSecretInTwoReadings connects nodes whose file has a byte order mark to those without, and to those of an earlier release.
func TestSecretInTwoReadings(t *testing.T) {
	const verbatim = "\ufeff" + testSecret
	secrets := []Secret{{Value: []byte(testSecret), Verbatim: []byte(verbatim)}}
	marked, err := RotatingSecretTLS(func() ([]Secret, error) { return secrets, nil }, "n1")
	if err != nil {
		t.Fatal(err)
	}
	earlier := func(secret string) func() *tls.Config {
		return func() *tls.Config {
			cfg := secretTLS(t, secret, "n2").config()
			cfg.NextProtos = nil
			return cfg
		}
	}
	connects := func(client, server *tls.Config) bool {
		a, b := loopbackPair(t)
		client.ServerName = peerName
		accepted := make(chan error, 1)
		go func() { accepted <- tls.Server(b, server).HandshakeContext(t.Context()) }()
		return errors.Join(tls.Client(a, client).HandshakeContext(t.Context()), <-accepted) == nil
	}
	for name, other := range map[string]func() *tls.Config{
		"the same file": marked.config, "a plain file": secretTLS(t, testSecret, "n2").config, "an earlier release": earlier(verbatim),
		"another secret": secretTLS(t, otherSecret, "n2").config, "an earlier release with another secret": earlier(otherSecret),
	} {
		want := !strings.Contains(name, "another")
		if calls, answers := connects(marked.config(), other()), connects(other(), marked.config()); calls != want || answers != want {
			t.Errorf("%s: connects as the client: %v, as the server: %v", name, calls, answers)
		}
	}
}

// loopbackPair returns both ends of a connection. Unlike net.Pipe, it buffers the alert of a failed handshake.
func loopbackPair(t *testing.T) (a, b net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if a, err = net.Dial("tcp", l.Addr().String()); err == nil {
		b, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

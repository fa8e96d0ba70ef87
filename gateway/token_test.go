package gateway

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/onced/onced"
)

// tokenIssuer issues tokens with account: jwt:sub.
type tokenIssuer struct {
	t    *testing.T
	key  *ecdsa.PrivateKey
	file string // the public key
}

func newTokenIssuer(t *testing.T) *tokenIssuer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	i := &tokenIssuer{t: t, key: key, file: filepath.Join(t.TempDir(), "keys.pem")}
	i.publish()
	return i
}

// publish writes the public key.
func (i *tokenIssuer) publish() {
	i.t.Helper()
	der, err := x509.MarshalPKIXPublicKey(i.key.Public())
	if err != nil {
		i.t.Fatal(err)
	}
	if err := os.WriteFile(i.file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600); err != nil {
		i.t.Fatal(err)
	}
}

// header returns an Authorization header with a new token that expires after a duration.
func (i *tokenIssuer) header(subject, id string, expires time.Duration) string {
	i.t.Helper()
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: i.key}, nil)
	if err != nil {
		i.t.Fatal(err)
	}
	claims := jwt.Claims{Subject: subject, ID: id, Expiry: jwt.NewNumericDate(time.Now().Add(expires))}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		i.t.Fatal(err)
	}
	return "Authorization: Bearer " + token
}

// TestTokenAccount verifies that a client gets its replay with a refreshed token, but not with an expired one.
func TestTokenAccount(t *testing.T) {
	up, issuer := startUpstream(t, respondWith(created)), newTokenIssuer(t)
	c := Config{Tenant: "jwt:sub", JWTKeys: issuer.file, Routes: []Route{{Match: "POST /charge"}}}
	gw := startGatewayWith(t, up, c, Deps{})
	first := issuer.header("alice", "1", time.Hour)
	location := gw.send(charge("k", "x", async, first)).accepted(t)
	expired := gw.send(charge("k", "x", issuer.header("alice", "2", -time.Hour))).expect(t, 401, onced.CodeUnauthenticated)
	if got := expired.header.Get("WWW-Authenticate"); got != "Bearer" {
		t.Errorf("the 401 has the header WWW-Authenticate: %q", got)
	}
	refreshed := issuer.header("alice", "3", time.Hour)
	get := func(authorization string) reply {
		return gw.send("GET " + location + "?wait=20s HTTP/1.1\r\nHost: h\r\n" + authorization + "\r\n\r\n")
	}
	get(refreshed).expect(t, 201, "")
	get(issuer.header("bob", "4", time.Hour)).expect(t, 404, onced.CodeKeyNotFound)
	gw.send(charge("k", "x", refreshed)).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(1)
	if !strings.Contains(up.request(1), "\r\n"+first+"\r\n") {
		t.Errorf("the upstream did not receive the token:\n%s", up.request(1))
	}

	gw.send(charge("k", "x", issuer.header("bob", "5", time.Hour))).expect(t, 201, "").replayed(t, "false")
	if err := os.WriteFile(issuer.file, []byte("broken"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Upstream = "http://" + up.ln.Addr().String()
	if err := gw.g.Reload(c); err == nil || !strings.Contains(err.Error(), "jwt_keys") {
		t.Errorf("got error %v for a broken file", err)
	}
	gw.send(charge("k", "x", refreshed)).expect(t, 201, "").replayed(t, "true")

	replaced := newTokenIssuer(t)
	replaced.file = issuer.file
	replaced.publish()
	if err := gw.g.Reload(c); err != nil {
		t.Fatal(err)
	}
	gw.send(charge("k", "x", refreshed)).expect(t, 401, onced.CodeUnauthenticated)
	gw.send(charge("k", "x", replaced.header("alice", "6", time.Hour))).expect(t, 201, "").replayed(t, "true")
}

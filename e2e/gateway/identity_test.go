//go:build e2e && linux

package gateway

import (
	"encoding/json/v2"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// issueTokens prints an identityProvider. Its first argument is the shared secret.
const issueTokens = `
import datetime, json, sys, time, jwt
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

old, new = (rsa.generate_private_key(65537, 2048) for _ in range(2))
name, now = x509.Name([]), datetime.datetime.now()
certificate = x509.CertificateBuilder(name, name, new.public_key(), 1, now, now).sign(new, hashes.SHA256())

def token(key, issuer, algorithm="RS256", **headers):
    claims = {"iss": issuer, "sub": "alice", "client_id": "shop", "exp": int(time.time()) + 3600}
    return jwt.encode(claims, key, algorithm, headers)

print(json.dumps({
    "JWKS": json.dumps({"keys": [{**jwt.algorithms.RSAAlgorithm.to_jwk(old.public_key(), True), "kid": "old"}]}),
    "Certificates": json.dumps({"new": certificate.public_bytes(serialization.Encoding.PEM).decode()}),
    "Old": token(old, "https://id.example", kid="old"), "OldShort": token(old, "id.example", kid="old"),
    "New": token(new, "id.example", kid="new"), "HS512": token(sys.argv[1], "id.example", "HS512"),
}))
`

// identityProvider has the old key in a JWKS, the new one in Google's form, and tokens of one user from PyJWT.
type identityProvider struct {
	JWKS, Certificates        string
	Old, OldShort, New, HS512 string
}

// TestIdentityProvider follows one payment while its provider is down, changes its issuer, and rotates its keys.
func TestIdentityProvider(t *testing.T) {
	t.Parallel()
	testenv.Python(t, "jwt", "cryptography")
	secret := strings.Repeat("s", 40)
	var p identityProvider
	out, err := exec.Command("python3", "-c", issueTokens, secret).Output()
	if err != nil || json.Unmarshal(out, &p) != nil {
		t.Fatalf("issuing tokens: %v: %s", err, out)
	}
	var published atomic.Pointer[string]
	keys := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if text := published.Load(); text != nil {
			io.WriteString(w, *text)
		} else {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	defer keys.Close()

	u := rig.NewUpstream(t)
	c := rig.NewCluster(t, 1, nil)
	n := c.Nodes[0]
	block := rig.GatewaySettings(n.Gateway, u.URL, harness.Settings{"match": "POST /{path}"})
	block["account"], block["jwt_keys"], block["jwt_audience"] = "jwt:sub", keys.URL, "shop"
	n.Settings["gateway"] = block
	c.StartNodes()
	await := func(token string, status int) {
		t.Helper()
		rig.Eventually(t, func() error {
			if r := payWithToken(n.Gateway, token); r.Status != status {
				return fmt.Errorf("got %s, want status %d", r, status)
			}
			return nil
		})
	}
	awaitFinding := func(want float64) {
		t.Helper()
		rig.Eventually(t, func() error {
			if m, err := n.Metrics(t.Context()); err != nil || m[`onced_finding{kind="jwt_keys"}`] != want {
				return fmt.Errorf("the finding is not %v (error: %v)", want, err)
			}
			return nil
		})
	}

	await(p.Old, http.StatusServiceUnavailable)
	awaitFinding(1)
	rig.Run(t, "status", "--nodes", "http://"+n.API).Want(t, 3, "on n1, the gateway cannot get the keys in jwt_keys", "status 502")
	published.Store(&p.JWKS)
	c.Must(n.Signal(syscall.SIGHUP))
	awaitFinding(0)
	await(p.OldShort, http.StatusCreated)
	await(p.Old, http.StatusConflict)

	c.Must(n.Stop(harness.StopTimeout))
	block["jwt_issuer"] = []string{"https://id.example", "id.example"}
	c.StartNodes()
	await(p.Old, http.StatusCreated)
	published.Store(&p.Certificates)
	await(p.New, http.StatusCreated)
	await(p.Old, http.StatusUnauthorized)

	c.Must(n.Stop(harness.StopTimeout))
	delete(block, "jwt_keys")
	file := filepath.Join(c.Dir, "secret")
	block["jwt_secret_file"] = file
	c.Must(os.WriteFile(file, []byte("\ufeff"+secret+"\r\n"), 0o600))
	c.StartNodes()
	await(p.HS512, http.StatusCreated)
	if got := u.Count("/payment"); got != 1 {
		t.Errorf("the payment was charged %d times", got)
	}
}

// payWithToken sends the same payment each time.
func payWithToken(gateway, token string) rig.Reply {
	r, err := http.NewRequest(http.MethodPost, "http://"+gateway+"/payment", nil)
	if err != nil {
		return rig.Reply{Err: err}
	}
	r.Header = http.Header{"Idempotency-Key": {"k"}, "Authorization": {"Bearer " + token}}
	return rig.SendToGateway(r)
}

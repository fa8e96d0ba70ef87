package routes

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha512"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/saved"
)

// signer signs tokens with a new key.
type signer struct {
	alg jose.SignatureAlgorithm
	kid string
	key crypto.Signer
}

func newSigner(t *testing.T, alg jose.SignatureAlgorithm, kid string) signer {
	t.Helper()
	s := signer{alg: alg, kid: kid}
	var err error
	switch alg {
	case jose.ES256:
		s.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case jose.ES384:
		s.key, err = ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	case jose.EdDSA:
		_, s.key, err = ed25519.GenerateKey(rand.Reader)
	default:
		s.key, err = rsa.GenerateKey(rand.Reader, 2048)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// sign returns the Authorization header with a token that contains the claims.
func (s signer) sign(t *testing.T, claims string) string {
	t.Helper()
	return "Bearer " + signWith(t, jose.SigningKey{Algorithm: s.alg, Key: jose.JSONWebKey{Key: s.key, KeyID: s.kid}}, claims)
}

func signWith(t *testing.T, key jose.SigningKey, payload string) string {
	t.Helper()
	signer, err := jose.NewSigner(key, nil)
	if err != nil {
		t.Fatal(err)
	}
	signed, err := signer.Sign([]byte(payload))
	if err != nil {
		t.Fatal(err)
	}
	token, err := signed.CompactSerialize()
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func (s signer) jwk() jose.JSONWebKey { return jose.JSONWebKey{Key: s.key.Public(), KeyID: s.kid} }

// writeSet writes a JWKS file and returns its name.
func writeSet(t *testing.T, keys ...any) string {
	t.Helper()
	text, err := json.Marshal(map[string]any{"keys": keys})
	if err != nil {
		t.Fatal(err)
	}
	return writeFile(t, text)
}

func writeFile(t *testing.T, text []byte) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func publicPEM(t *testing.T, keys ...crypto.PublicKey) []byte {
	t.Helper()
	var text []byte
	for _, key := range keys {
		der, err := x509.MarshalPKIXPublicKey(key)
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})...)
	}
	return text
}

// tokenAccounts compiles a configuration with account: jwt:sub.
func tokenAccounts(t *testing.T, c Config) Account {
	t.Helper()
	c.Upstream = "http://h"
	if c.Tenant == "" {
		c.Tenant = "jwt:sub"
	}
	s, err := Compile(c, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s.Account
}

// valid returns claims with an expiry, and with more members.
func valid(more string) string {
	return fmt.Sprintf(`{"exp":%d,%s}`, time.Now().Add(time.Hour).Unix(), more)
}

func tenantOf(a Account, lines ...string) (string, error) {
	return a.Tenant(http.Header{"Authorization": lines})
}

// TestTokenAccounts verifies that an account depends only on the issuer and the claim.
func TestTokenAccounts(t *testing.T) {
	s := newSigner(t, jose.ES256, "")
	a := tokenAccounts(t, Config{JWTKeys: writeFile(t, publicPEM(t, s.key.Public()))})
	seen := map[string]string{}
	for _, claims := range []string{
		`"iss":"https://a","sub":"alice"`, `"iss":"https://b","sub":"alice"`, `"sub":"alice"`, `"iss":"https://a","sub":"Alice"`, `"iss":"https://a","sub":"alice "`,
		`"iss":"a","sub":"b c"`, `"iss":"a b","sub":"c"`, `"iss":"a\" \"b","sub":"c"`, `"iss":"a","sub":"b\" \"c"`, `"sub":"auth0|1"`, `"sub":"auth0_1"`,
		`"sub":"é"`, `"sub":"e\u0301"`, `"sub":"` + strings.Repeat("a", 200) + `"`, `"sub":"` + strings.Repeat("a", 201) + `"`,
	} {
		first, err := tenantOf(a, s.sign(t, valid(`"jti":"1",`+claims)))
		if err != nil || onced.CheckTenant(first) != nil {
			t.Fatalf("%s: got account %q and error %v", claims, first, err)
		}
		if other, ok := seen[first]; ok {
			t.Errorf("%s and %s have the same account", claims, other)
		}
		seen[first] = claims
		if refreshed, err := tenantOf(a, s.sign(t, valid(`"jti":"2","scope":"pay",`+claims))); refreshed != first {
			t.Errorf("%s: got account %q and error %v after a refresh, want %q", claims, refreshed, err, first)
		}
	}
	if name, _ := tenantOf(a, s.sign(t, valid(`"sub":"auth0|1"`))); !strings.HasPrefix(name, "auth0_1@") {
		t.Errorf("the account %q does not begin with the claim", name)
	}
	other := tokenAccounts(t, Config{Tenant: "jwt:org", JWTKeys: writeFile(t, publicPEM(t, s.key.Public()))})
	bySub, _ := tenantOf(a, s.sign(t, valid(`"sub":"7","org":"7"`)))
	if byOrg, err := tenantOf(other, s.sign(t, valid(`"sub":"7","org":"7"`))); err != nil || byOrg == bySub {
		t.Errorf("got account %q and error %v for another claim with the same value", byOrg, err)
	}
}

func TestInvalidTokens(t *testing.T) {
	s, stranger := newSigner(t, jose.RS256, "a"), newSigner(t, jose.RS256, "a")
	key := publicPEM(t, s.key.Public())
	a := tokenAccounts(t, Config{JWTKeys: writeFile(t, key), JWTIssuer: "https://id", JWTAudience: "pay"})
	at := func(d time.Duration) int64 { return time.Now().Add(d).Unix() }
	claims := func(format string, args ...any) string {
		return s.sign(t, fmt.Sprintf(`{"iss":"https://id","aud":["x","pay"],`+format+`}`, args...))
	}
	good := claims(`"sub":"alice","exp":%d`, at(time.Hour))
	encode := base64.RawURLEncoding.EncodeToString
	payload := strings.Split(good, ".")[1]
	hmacWithPublicKey := signWith(t, jose.SigningKey{Algorithm: jose.HS256, Key: key}, valid(`"iss":"https://id","aud":"pay","sub":"alice"`))
	for _, tc := range []struct {
		name  string
		lines []string
		want  string // part of the error; "" means none
	}{
		{"a valid token", []string{good}, ""},
		{"another spelling of the scheme", []string{"bearer  " + good[len("Bearer "):]}, ""},
		{"expired within the leeway", []string{claims(`"sub":"alice","exp":%d`, at(-10*time.Second))}, ""},
		{"not valid yet within the leeway", []string{claims(`"sub":"alice","exp":%d,"nbf":%d`, at(time.Hour), at(10*time.Second))}, ""},
		{"a large token", []string{claims(`"sub":"alice","exp":%d,"roles":"%s"`, at(time.Hour), strings.Repeat("r", 40<<10))}, ""},
		{"no header", nil, "exactly one Authorization header"},
		{"an empty header", []string{""}, "exactly one Authorization header"},
		{"two headers", []string{good, good}, "exactly one Authorization header"},
		{"two tokens", []string{good + ", " + good}, "not a JWT"},
		{"another scheme", []string{"Basic " + good[len("Bearer "):]}, "requires a bearer token"},
		{"an opaque token", []string{"Bearer abc"}, "not a JWT"},
		{"alg: none", []string{"Bearer " + encode([]byte(`{"alg":"none"}`)) + "." + payload + "."}, "not a JWT"},
		{"HMAC with the public key", []string{"Bearer " + hmacWithPublicKey}, "not a JWT"},
		{"an algorithm for other keys", []string{newSigner(t, jose.ES256, "a").sign(t, valid(`"sub":"alice"`))}, "not signed with a known key"},
		{"another key", []string{stranger.sign(t, valid(`"iss":"https://id","aud":"pay","sub":"alice"`))}, "not signed with a known key"},
		{"no signature", []string{good[:strings.LastIndex(good, ".")+1]}, "not signed with a known key"},
		{"other claims", []string{strings.Replace(good, payload, encode([]byte(valid(`"iss":"https://id","aud":"pay","sub":"bob"`))), 1)}, "not signed with a known key"},
		{"expired", []string{claims(`"sub":"alice","exp":%d`, at(-time.Minute))}, "has expired"},
		{"without exp", []string{claims(`"sub":"alice"`)}, "never expires"},
		{"exp: null", []string{claims(`"sub":"alice","exp":null`)}, "never expires"},
		{"exp in text", []string{claims(`"sub":"alice","exp":"%d"`, at(time.Hour))}, "invalid claims"},
		{"not valid yet", []string{claims(`"sub":"alice","exp":%d,"nbf":%d`, at(time.Hour), at(time.Minute))}, "not valid yet"},
		{"another issuer", []string{s.sign(t, valid(`"iss":"https://id/","aud":"pay","sub":"alice"`))}, "wrong issuer"},
		{"no issuer", []string{s.sign(t, valid(`"aud":"pay","sub":"alice"`))}, "wrong issuer"},
		{"another audience", []string{s.sign(t, valid(`"iss":"https://id","aud":["x"],"sub":"alice"`))}, "issued for another service"},
		{"no audience", []string{s.sign(t, valid(`"iss":"https://id","sub":"alice"`))}, "issued for another service"},
		{"no claim", []string{claims(`"exp":%d`, at(time.Hour))}, "expected text or a whole number in the claim sub"},
		{"an empty claim", []string{claims(`"sub":"","exp":%d`, at(time.Hour))}, "expected text or a whole number in the claim sub"},
		{"half a surrogate pair", []string{claims(`"sub":"a\ud800","exp":%d`, at(time.Hour))}, "expected text or a whole number in the claim sub"},
		{"a repeated claim", []string{claims(`"sub":"alice","sub":"bob","exp":%d`, at(time.Hour))}, "invalid claims"},
		{"a claim in other case", []string{claims(`"SUB":"alice","exp":%d`, at(time.Hour))}, "expected text or a whole number in the claim sub"},
	} {
		got, err := tenantOf(a, tc.lines...)
		if tc.want == "" && (err != nil || !strings.HasPrefix(got, "alice@")) {
			t.Errorf("%s: got account %q and error %v", tc.name, got, err)
		}
		if tc.want != "" && (got != "" || onced.CodeOf(err) != onced.CodeUnauthenticated || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: got account %q and error %v, want %q", tc.name, got, err, tc.want)
		}
	}
	numbers := tokenAccounts(t, Config{Tenant: "jwt:org", JWTKeys: writeFile(t, key)})
	want, err := tenantOf(numbers, s.sign(t, valid(`"org":"9007199254740993"`)))
	if got, _ := tenantOf(numbers, s.sign(t, valid(`"org":9007199254740993`))); err != nil || got != want {
		t.Errorf("a claim that is a number: got account %q, want %q (error: %v)", got, want, err)
	}
	for _, value := range []string{"7.0", "7e1", "true", "null", "{}", `["7"]`} {
		if got, err := tenantOf(numbers, s.sign(t, valid(`"org":`+value))); onced.CodeOf(err) != onced.CodeUnauthenticated {
			t.Errorf("a claim that is %s: got account %q and error %v", value, got, err)
		}
	}
}

// TestTokenSecret verifies tokens that are signed with a shared secret.
func TestTokenSecret(t *testing.T) {
	secret := []byte(strings.Repeat("s", minTokenSecret))
	a := tokenAccounts(t, Config{JWTSecretFile: writeFile(t, append(secret, '\n'))})
	good := "Bearer " + signWith(t, jose.SigningKey{Algorithm: jose.HS256, Key: secret}, valid(`"sub":"alice"`))
	if got, err := tenantOf(a, good); !strings.HasPrefix(got, "alice@") {
		t.Errorf("got account %q and error %v", got, err)
	}
	other := "Bearer " + signWith(t, jose.SigningKey{Algorithm: jose.HS256, Key: append(secret, '2')}, valid(`"sub":"alice"`))
	for _, token := range []string{other, newSigner(t, jose.ES256, "").sign(t, valid(`"sub":"alice"`))} {
		if got, err := tenantOf(a, token); onced.CodeOf(err) != onced.CodeUnauthenticated {
			t.Errorf("another key: got account %q and error %v", got, err)
		}
	}
}

// TestTokenKeys verifies that a token is verified with the keys that its header allows.
func TestTokenKeys(t *testing.T) {
	a, b, c := newSigner(t, jose.RS256, "a"), newSigner(t, jose.ES384, "b"), newSigner(t, jose.EdDSA, "")
	onlyRS512, encryption := a.jwk(), b.jwk()
	onlyRS512.Algorithm, encryption.Use = "RS512", "enc"
	renamed, pss := a, a
	renamed.kid, pss.alg = "b", jose.PS256
	unnamed := b
	unnamed.kid = ""
	post := map[string]string{"kty": "PQC", "kid": "p"}
	for _, tc := range []struct {
		name string
		file string
		by   signer
		ok   bool
	}{
		{"the key with the ID", writeSet(t, post, a.jwk(), b.jwk()), b, true},
		{"a token without an ID", writeSet(t, a.jwk(), b.jwk()), unnamed, true},
		{"a key without an ID", writeSet(t, a.jwk(), c.jwk()), c, true},
		{"the ID of another key", writeSet(t, a.jwk(), b.jwk()), renamed, false},
		{"another algorithm for the same type of key", writeSet(t, a.jwk()), pss, true},
		{"another algorithm than the key's", writeSet(t, onlyRS512), a, false},
		{"a key for encryption", writeSet(t, a.jwk(), encryption), b, false},
		{"several keys in PEM", writeFile(t, publicPEM(t, a.key.Public(), b.key.Public())), b, true},
	} {
		got, err := tenantOf(tokenAccounts(t, Config{JWTKeys: tc.file}), tc.by.sign(t, valid(`"sub":"alice"`)))
		if (err == nil) != tc.ok {
			t.Errorf("%s: got account %q and error %v", tc.name, got, err)
		}
	}
}

func TestInvalidTokenOptions(t *testing.T) {
	dir := t.TempDir()
	cert, private := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	certtest.New(t).Issue(t, cert, private, "test", time.Now().Add(time.Hour))
	s := newSigner(t, jose.ES256, "a")
	for options, want := range map[string]string{
		"account: 'jwt:sub', jwt_keys: " + cert: "",
		"account: 'jwt:https://a.example/org', jwt_issuer: https://id, jwt_audience: pay, jwt_keys: " + cert: "",
		"account: 'jwt:sub'":                                                                                                "jwt_keys: required with account: jwt:CLAIM",
		"account: 'jwt:', jwt_keys: " + cert:                                                                                "account: invalid value",
		"account: 'jwt:jti', jwt_keys: " + cert:                                                                             "account: the claim jti does not identify an account",
		"account: single, jwt_keys: " + cert:                                                                                "jwt_keys: the option requires account: jwt:CLAIM",
		"account: authorization, jwt_issuer: x":                                                                             "jwt_issuer: the option requires account: jwt:CLAIM",
		"account: authorization, jwt_audience: x":                                                                           "jwt_audience: the option requires account: jwt:CLAIM",
		"account: 'jwt:sub', jwt_secret_file: " + writeFile(t, []byte("secret\n")):                                          "the secret has 6 bytes: expected at least 32",
		"account: 'jwt:sub', jwt_secret_file: " + cert:                                                                      "contains keys, not a secret: use jwt_keys",
		"account: 'jwt:sub', jwt_secret_file: x, jwt_keys: " + cert:                                                         "cannot be combined with jwt_keys",
		"account: single, jwt_secret_file: x":                                                                               "jwt_secret_file: the option requires account: jwt:CLAIM",
		"account: 'jwt:sub', jwt_keys: /nonexistent":                                                                        "jwt_keys: open /nonexistent",
		"account: 'jwt:sub', jwt_keys: " + private:                                                                          "contains a PRIVATE KEY: expected only public keys",
		"account: 'jwt:sub', jwt_keys: " + writeSet(t):                                                                      "expected a PEM public key or certificate, or a JWKS",
		"account: 'jwt:sub', jwt_keys: " + writeFile(t, nil):                                                                "expected a PEM public key or certificate, or a JWKS",
		"account: 'jwt:sub', jwt_keys: " + writeFile(t, []byte("{")):                                                        "unexpected end of JSON input",
		"account: 'jwt:sub', jwt_keys: " + writeSet(t, s.jwk(), jose.JSONWebKey{Key: s.key}):                                "keys[1] is a secret key",
		"account: 'jwt:sub', jwt_keys: " + writeSet(t, jose.JSONWebKey{Key: []byte("secret")}):                              "keys[0] is a secret key",
		"account: 'jwt:sub', jwt_keys: " + writeSet(t, map[string]string{"kty": "RSA", "n": "!"}):                           "keys[0]: ",
		"account: 'jwt:sub', lookup_headers: {Authorization: Bearer x}, jwt_keys: " + cert:                                  "",
		"account: 'jwt:sub', lookup_headers: {Idempotency-Key: x}, jwt_keys: " + writeFile(t, publicPEM(t, s.key.Public())): "lookup_headers",
	} {
		if strings.Contains(options, "'jwt:") && !strings.Contains(options, "jwt_audience") {
			options += ", jwt_audience: pay"
		}
		err := validate(options + ", upstream: http://h")
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got error %v, want %q", options, err, want)
		}
	}
}

func TestAudienceIsRequired(t *testing.T) {
	keys := "\n  upstream: http://h\n  jwt_keys: " + writeSet(t, newSigner(t, jose.ES256, "a").jwk())
	for options, want := range map[string]string{
		"account: jwt:sub":                     "line 2: account: jwt:sub requires jwt_audience",
		"<<: {account: 'jwt:sub'}":             "line 2: account: jwt:sub requires jwt_audience",
		"account: jwt:sub\n  jwt_audience:":    "requires jwt_audience",
		"account: jwt:sub\n  jwt_audience: ''": "<nil>",
		"account: jwt:sub\n  jwt_audience: 7":  "<nil>",
	} {
		c, err := decode("gateway:\n  " + options + keys)
		if err == nil {
			err = c.Validate()
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got the error %v, want %q", options, err, want)
		}
	}
}

// The tenants are those of release 1.1.0. Go knows the emoji only since version 1.27.
func TestTenantIsTheSameInEveryGo(t *testing.T) {
	v := tokenVerifier{claim: "sub"}
	for account, want := range map[string]string{
		"zoë":           "zo_@EHBbr-yKpsUiV2us0ywr3g",
		"ann\U0001fae9": "ann_@7B5wuawvrG56Bm_z3R7k2A",
	} {
		if got := v.caller("https://id.example.com", account).Tenant; got != want {
			t.Errorf("%+q has the tenant %s, want %s", account, got, want)
		}
	}
}

func TestSavedKeyFiles(t *testing.T) {
	s := newSigner(t, jose.ES256, "a")
	key := string(publicPEM(t, s.key.Public()))
	set, _ := json.MarshalIndent(map[string]any{"keys": []any{s.jwk()}}, "", "  ")
	byID, _ := json.MarshalIndent(map[string]string{"a": key}, "", "  ")
	for name, text := range map[string]string{"PEM": key, "JWKS": string(set) + "\n", "by ID": string(byID) + "\n", "comments": "# ours\n" + string(set) + " # new\n"} {
		t.Run(name, func(t *testing.T) {
			saved.Each(t, "keys", text, func(t *testing.T, path string) {
				if _, err := tenantOf(tokenAccounts(t, Config{JWTKeys: path}), s.sign(t, valid(`"sub":"alice"`))); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// signHS512 accepts a secret of any length, unlike go-jose.
func signHS512(secret string) string {
	encode := base64.RawURLEncoding.EncodeToString
	text := encode([]byte(`{"alg":"HS512"}`)) + "." + encode([]byte(valid(`"sub":"alice"`)))
	mac := hmac.New(sha512.New, []byte(secret))
	mac.Write([]byte(text))
	return "Bearer " + text + "." + encode(mac.Sum(nil))
}

func TestSavedTokenSecret(t *testing.T) {
	const secret = "0123456789012345678901234567890123456789"
	saved.Each(t, "secret", secret+" # ours\n", func(t *testing.T, path string) {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		a := tokenAccounts(t, Config{JWTSecretFile: path})
		for reading, want := range map[string]bool{secret: true, string(content): true, strings.TrimSpace(string(content)): true, secret[1:]: false, "": false} {
			if _, err := tenantOf(a, signHS512(reading)); (err == nil) != want {
				t.Errorf("signed with %q: got %v", reading, err)
			}
		}
	})
}

func TestShortSecretBeforeAComment(t *testing.T) {
	const content = "short #0123456789012345678901234567890123456789"
	s, err := Compile(Config{Upstream: "http://h", Tenant: "jwt:sub", JWTSecretFile: writeFile(t, []byte(content))}, nil)
	if err != nil || !strings.Contains(fmt.Sprint(s.Hints()), "the secret has 5 bytes") {
		t.Fatalf("got error %v, or no hint", err)
	}
	for reading, want := range map[string]bool{content: true, "short": false} {
		if _, err := tenantOf(s.Account, signHS512(reading)); (err == nil) != want {
			t.Errorf("signed with %q: got %v", reading, err)
		}
	}
}

func TestAudienceOfCognito(t *testing.T) {
	s := newSigner(t, jose.ES256, "a")
	a := tokenAccounts(t, Config{JWTKeys: writeSet(t, s.jwk()), JWTAudience: "app"})
	for claims, want := range map[string]onced.Code{
		`"client_id":"app"`: "", `"aud":"app","client_id":"other"`: "",
		`"client_id":"other"`: onced.CodeUnauthenticated, `"aud":"other","client_id":"app"`: onced.CodeUnauthenticated,
	} {
		if _, err := tenantOf(a, s.sign(t, valid(`"sub":"alice",`+claims))); onced.CodeOf(err) != want {
			t.Errorf("%s: got %v", claims, err)
		}
	}
}

func TestListOfIssuers(t *testing.T) {
	const block = "upstream: 'http://h', account: 'jwt:sub', jwt_audience: pay, jwt_keys: 'https://id.example/keys', routes: [{match: /a}], "
	var digests, tenants []string
	for option, want := range map[string][]string{
		"jwt_issuer: a": {"a"}, "jwt_issuer: [a]": {"a"}, "jwt_issuer: [a, 'b, c', 7]": {"a", "b, c", "7"}, "<<: {jwt_issuer: [a, b]}": {"a", "b"},
	} {
		c, err := decode("gateway: {" + block + option + "}")
		if err != nil {
			t.Fatal(err)
		}
		s, err := Compile(c, nil)
		if err != nil || !slices.Equal(s.Account.Issuers(), want) {
			t.Fatalf("%s: got the issuers %q and error %v", option, c.JWTIssuer, err)
		}
		imported, err := s.Account.TenantOf("alice")
		if err != nil {
			t.Fatal(err)
		}
		route := s.Describe(s.Policies[0], "pay")
		digests, tenants = append(digests, route.Digest()), append(tenants, imported)
	}
	if len(slices.Compact(digests)) != 1 || len(slices.Compact(tenants)) != 1 {
		t.Errorf("another issuer changes the digests %q or the tenants %q", digests, tenants)
	}
	for option, want := range map[string]string{
		"jwt_issuer: 'https://a, https://b'": "a list in brackets",
		"jwt_issuer: []":                     "an issuer is empty", "jwt_issuer: [a, '']": "an issuer is empty", "jwt_issuer: [[a]]": "cannot unmarshal !!seq",
		"jwt_issuer: [" + strings.Repeat("a,", 17) + "]": "at most 16", "jwt_issuer: [a], jwt_isuer: b": "field jwt_isuer not found",
	} {
		if err := validate(block + option); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", option, err, want)
		}
	}
}

package routes

import (
	"crypto/hmac"
	"crypto/sha512"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/saved"
)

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

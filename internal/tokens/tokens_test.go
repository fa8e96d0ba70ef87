package tokens

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/lab/saved"
)

func TestNewToken(t *testing.T) {
	token, line, err := New("acme", RoleOperator, "ann@example")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(token, "onced_") || len(token) != len("onced_")+52 || strings.Contains(line, token) {
		t.Errorf("token %q, line %q", token, line)
	}
	table, err := Parse([]byte("# comment\n\n  " + line + "\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	want := Credential{Name: "ann@example", Tenant: "acme", Roles: RoleOperator}
	if got, ok := table.Lookup(token); !ok || got != want {
		t.Errorf("Lookup returned %+v, %t, want %+v", got, ok, want)
	}
	for _, other := range []string{"", token[:len(token)-1], token + "a", strings.ToUpper(token), line, strings.Fields(line)[0]} {
		if _, ok := table.Lookup(other); ok {
			t.Errorf("%q was accepted", other)
		}
	}
	if another, _, err := New("acme", RoleClient, ""); err != nil || another == token {
		t.Errorf("the second token is %q, error %v", another, err)
	}
}

// TestDefaultName checks that tokens without a name can be distinguished by the beginning of their digests.
func TestDefaultName(t *testing.T) {
	token, line, err := New("acme", RoleClient, "")
	if err != nil || len(strings.Fields(line)) != 3 || strings.HasSuffix(line, " ") {
		t.Fatalf("line %q, %v", line, err)
	}
	table, err := Parse([]byte(line))
	if err != nil {
		t.Fatal(err)
	}
	got, _ := table.Lookup(token)
	if want := "acme:client:" + strings.TrimPrefix(line, "sha256:")[:8]; got.Name != want {
		t.Errorf("got name %q, want %q", got.Name, want)
	}
}

func TestInvalidArguments(t *testing.T) {
	for _, c := range []struct {
		tenant string
		name   string
		want   string
	}{
		{"a b", "", "tenant: "},
		{"*", "", "tenant: "},
		{"", "", "tenant: "},
		{"a", "two words", "name: "},
		{"a", "a\nb", "name: "},
	} {
		if token, line, err := New(c.tenant, RoleClient, c.name); err == nil || !strings.HasPrefix(err.Error(), c.want) || token+line != "" {
			t.Errorf("New(%q, %q) = %q, %q, %v", c.tenant, c.name, token, line, err)
		}
	}
}

func TestInvalidFiles(t *testing.T) {
	token, line, err := New("acme", RoleClient, "")
	if err != nil {
		t.Fatal(err)
	}
	digest := strings.Fields(line)[0]
	for _, c := range []struct{ name, file, want string }{
		{"token", "# x\n" + token + " acme client\n", "2: the line contains a token"},
		{"no digest", "hunter2 acme client\n", "1: the line does not have the form"},
		{"short digest", "sha256:00ff acme client\n", "1: the line does not have the form"},
		{"invalid digest", "sha256:" + strings.Repeat("g", 64) + " acme client\n", "1: the line does not have the form"},
		{"no role", digest + " acme\n", "1: the line does not have the form"},
		{"extra words", line + " ann of accounts\n", "1: the line does not have the form"},
		{"invalid tenant", digest + " * operator\n", `1: the tenant "*"`},
		{"unknown role", digest + " acme root\n", `1: "root" is not a role`},
		{"missing second role", digest + " acme client,\n", `1: "" is not a role`},
		{"invalid name", line + " a,b\n", `1: "a,b" is not a name`},
		{"duplicate", line + "\n\n" + digest + " other operator\n", "3: an earlier line contains the same token"},
	} {
		table, err := Parse([]byte(c.file))
		if table != nil || err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, %v, want error %q", c.name, table, err, c.want)
			continue
		}
		for _, secret := range []string{token, digest[7:], "hunter2"} {
			if strings.Contains(err.Error(), secret) {
				t.Errorf("%s: the error contains a secret: %v", c.name, err)
			}
		}
	}
}

func TestEmptyFile(t *testing.T) {
	for _, file := range []string{"", "# comment\n"} {
		table, err := Parse([]byte(file))
		if err != nil || table.Len() != 0 {
			t.Fatalf("%q: %v, %v", file, table, err)
		}
		if _, ok := table.Lookup(""); ok {
			t.Error("a missing token was accepted")
		}
	}
}

func TestLoad(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tokens")
	if _, err := Load(path); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("missing file: got error %v", err)
	}
	token, line, err := New("acme", RoleGateway, "edge")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	table, err := Load(path)
	if err != nil || table.Len() != 1 {
		t.Fatalf("%v, %v", table, err)
	}
	if got, ok := table.Lookup(token); !ok || got.Roles != RoleGateway {
		t.Errorf("Lookup returned %+v, %t", got, ok)
	}
	if err := os.WriteFile(path, []byte(line+"\nx\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path); err == nil || !strings.HasPrefix(err.Error(), path+":2: ") {
		t.Errorf("invalid second line: got error %v", err)
	}
}

func TestFileAsPeopleSaveIt(t *testing.T) {
	token, line, _ := New("acme", RoleClient, "")
	revoked, revokedLine, _ := New("acme", RoleClient, "")
	digest := strings.ToUpper(strings.Fields(line)[0])
	saved.Each(t, "tokens", "# the team\n"+digest+"\tacme  Client, admin ann # until May\n  #"+revokedLine+"\n", func(t *testing.T, path string) {
		table, err := Load(path)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := table.Lookup(token); got != (Credential{Name: "ann", Tenant: "acme", Roles: RoleClient | RoleAdmin}) {
			t.Errorf("got %v", got)
		}
		if _, ok := table.Lookup(revoked); ok {
			t.Error("a token in a comment is valid")
		}
	})
}

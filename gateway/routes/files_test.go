package routes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLookupHeadersFile(t *testing.T) {
	config := Config{Upstream: "http://shop", Tenant: "single", LookupHeadersFile: filepath.Join(t.TempDir(), "headers")}
	compile := func(text string) (*Settings, error) {
		if err := os.WriteFile(config.LookupHeadersFile, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return Compile(config, nil)
	}
	for _, text := range []string{"Authorization: Bearer s#cret", "\ufeff# provider\r\n\r\n  authorization:Bearer s#cret \r\n"} {
		if s, err := compile(text); err != nil || s.ProbeHeaders.Get("Authorization") != "Bearer s#cret" {
			t.Errorf("%q: got %v and the error %v", text, s, err)
		}
	}
	for _, text := range []string{"s#cret", "Bearer s#cret:1", `Authorization: "Bearer s#cret"`, "Authorization:", "", "A: s#cret\na: new"} {
		if _, err := compile(text); err == nil || strings.Contains(err.Error(), "s#cret") {
			t.Errorf("%q: got the error %v, want one without the secret", text, err)
		}
	}
	config.ProbeHeaders = map[string]string{}
	if _, err := compile("A: b"); err == nil || !strings.Contains(err.Error(), "set only one") {
		t.Errorf("with both options, got the error %v", err)
	}
}

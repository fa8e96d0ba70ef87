//go:build e2e

package cli

import (
	"os"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
)

// TestSecretLeavesOtherFiles runs --add-new on files whose readers would refuse a list.
func TestSecretLeavesOtherFiles(t *testing.T) {
	t.Parallel()
	key := rig.ReadFile(t, rig.NewSecret(t))
	token, line, err := tokens.New("acme", tokens.RoleClient, "ci")
	if err != nil {
		t.Fatal(err)
	}
	for content, kind := range map[string]string{
		key + "# the old one\n" + rig.ReadFile(t, rig.NewSecret(t)): "encryption keys",
		token + "\n":           "tokens",
		"# ci\n" + line + "\n": "tokens",
		"-----BEGIN PRIVATE KEY-----\n" + key + "-----END PRIVATE KEY-----\n": "certificates or keys",
		`{"keys":[{"kty":"oct","k":"` + key[:64] + `"}]}`:                     "certificates or keys",
	} {
		file := rig.WriteFile(t, content)
		rig.WantOutput(t, nil, "secret --add-new "+file, rig.ExitRefused, "it contains "+kind, "add --force")
		if got, _ := os.ReadFile(file); string(got) != content {
			t.Errorf("the file with %s was changed", kind)
		}
		rig.WantOutput(t, nil, "secret --add-new --force "+file, rig.ExitDone, "Added the secret")
	}
	rig.WantOutput(t, nil, "secret --add-new "+rig.WriteFile(t, key+"in two lines\n"), rig.ExitDone, "Added the secret")
}

package secretfile

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/onced/onced/internal/usertext"
)

const secret = "5c1f0b6e9d3a4782b1e6c09f7a2d8354"

// TestRotationKeepsEveryReading rotates files of all kinds twice. The gateways must get exactly what the plain file gave them.
func TestRotationKeepsEveryReading(t *testing.T) {
	for _, content := range []string{
		secret + "\n", secret + "\r\n", "\ufeff" + secret, "# production\n" + secret + " # 2026\n", secret + "\n" + secret + "\n",
		"\xff\xfe5\x00c\x001\x00\r\x00\n\x00", "\x00\x01\xfe random bytes\n\x80", "#" + secret, "base64:" + secret, "cluster " + secret + "\ngateway " + secret,
	} {
		want := usertext.ParseSecret([]byte(content))
		f, err := Parse([]byte(content))
		if err != nil || !reflect.DeepEqual(f.Cluster, []usertext.Secret{want}) || !reflect.DeepEqual(f.Gateway, want) {
			t.Fatalf("%q: got %q, %v", content, f, err)
		}
		for range 2 {
			old := f.Cluster[0]
			if f, err = Parse(f.WithNew().Format()); err != nil || !f.Rotating() || !reflect.DeepEqual(f.Cluster[1], old) {
				t.Fatalf("%q, with a new secret: got %q, %v", content, f, err)
			}
			next := f.Cluster[0]
			f, err = Parse([]byte("\ufeff" + strings.ReplaceAll(string(f.WithoutOld().Format()), "\n", " \r\n")))
			if err != nil || !reflect.DeepEqual(f.Cluster, []usertext.Secret{next}) || reflect.DeepEqual(next, old) || !reflect.DeepEqual(f.Gateway, want) {
				t.Fatalf("%q, without the old secret: got %q, %v", content, f, err)
			}
		}
	}
}

func TestDamagedList(t *testing.T) {
	for content, want := range map[string]string{
		"onced-secrets v1\ncluster S":                                  `0 lines begin with "gateway"`,
		"onced-secrets v1\ngateway S":                                  `0 lines begin with "cluster"`,
		"onced-secrets v1\ncluster S\ncluster S\ncluster S\ngateway S": `3 lines begin with "cluster"`,
		"onced-secrets v1\ncluster S\ngateway S\ngateway S":            `2 lines begin with "gateway"`,
		"onced-secrets v1\ncluster S\ngateway S\nS":                    `line 4: expected "cluster" or "gateway"`,
		"S\nonced-secrets v1\ncluster S\ngateway S":                    `line 1: expected "onced-secrets v1"`,
		"onced-secrets v2\ncluster S\ngateway S":                       `line 1: expected "onced-secrets v1"`,
		"onced-secrets v1\ncluster S\ngateway 'S'":                     "line 3: the secret has other characters",
		"onced-secrets v1\ncluster S\ngateway base64:S!":               "line 3: the secret is not valid Base64",
	} {
		_, err := Parse([]byte(strings.ReplaceAll(content, "S", secret)))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secret) {
			t.Errorf("%q: got the error %v, want %q", content, err, want)
		}
	}
}

func TestReplaceKeepsLinkAndPermissions(t *testing.T) {
	path, link := filepath.Join(t.TempDir(), "secret"), filepath.Join(t.TempDir(), "link")
	f, _ := Parse([]byte(secret))
	for _, err := range []error{os.WriteFile(path, []byte(secret), 0o600), os.Chmod(path, 0o440), os.Symlink(path, link), f.WithNew().Replace(link)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	got, err := Read(path)
	if info, _ := os.Stat(path); err != nil || !got.Rotating() || info.Mode().Perm() != 0o440 {
		t.Errorf("got %d secrets, the mode %v, and the error %v", len(got.Cluster), info.Mode(), err)
	}
}

// TestListInUTF16WithoutMark verifies that the list is not taken for one secret.
func TestListInUTF16WithoutMark(t *testing.T) {
	text := header + "\ncluster " + secret + "\ngateway " + secret + "\n"
	content := strings.Join(strings.Split(text, ""), "\x00") + "\x00"
	if f, err := Parse([]byte(content)); err != nil || string(f.Gateway.Value) != secret {
		t.Errorf("got %q, %v", f, err)
	}
}

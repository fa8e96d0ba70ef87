package crypt_test

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/internal/crypt"
)

const (
	first  = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1eff"
	second = "f0e1d2c3b4a5968778695a4b3c2d1e0ffbefbe0405060708090a0b0c0d0e0f10"
)

func load(t *testing.T, content string) (crypt.Ring, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return crypt.Load(path)
}

func TestSpellingsOfAKeyFile(t *testing.T) {
	want, err := load(t, first+"\n"+second+"\n")
	if err != nil || len(want) != 2 || want[0].ID() == want[1].ID() {
		t.Fatalf("got %v, %v", want, err)
	}
	raw, _ := hex.DecodeString(second)
	var utf16 strings.Builder
	for _, c := range []byte(first + "\r\n" + second) {
		utf16.Write([]byte{c, 0})
	}
	for name, content := range map[string]string{
		"Windows":      "\ufeff" + first + "\r\n" + second,
		"joined files": "\ufeff" + first + "\r\n\ufeff" + second + "\r\n",
		"UTF-16":       "\xff\xfe" + utf16.String(),
		"comments":     "# new\n  " + first + "  # 2027\n\n\t" + second + "\n",
		"uppercase":    strings.ToUpper(first + "\n" + second),
		"Base64":       first + "\n" + base64.StdEncoding.EncodeToString(raw),
		"Base64 URL":   first + "\n" + base64.RawURLEncoding.EncodeToString(raw),
		"a key twice":  first + "\n" + second + "\n" + first,
	} {
		if got, err := load(t, content); err != nil || !slices.Equal(got.IDs(), want.IDs()) {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, want)
		}
	}
}

func TestBadKeyFiles(t *testing.T) {
	var many strings.Builder
	for i := range crypt.MaxKeys + 1 {
		fmt.Fprintf(&many, "%s%02x\n", first[:62], i)
	}
	for content, want := range map[string]string{
		"# nothing\n":                                  "contains no key",
		first + "\n" + second[:62]:                     "line 2: its 62 characters are not 32 bytes",
		first + second:                                 "line 1: its 128 characters",
		"correct horse battery staple, please":         "line 1: its 36 characters",
		strings.Repeat("12345678", 8):                  "the key is not random",
		"# A list\nonced-secrets v1\ngateway " + first: "the old key follows the word gateway",
		many.String():                                  "more than 64 keys",
	} {
		_, err := load(t, content)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), content[:9]) {
			t.Errorf("%.20q: got the error %v, want %q and no quotation", content, err, want)
		}
	}
}

func TestMessages(t *testing.T) {
	ring, _ := load(t, first+"\n"+second)
	message, context := []byte("4242424242424242"), []byte("entry 7")
	sealed := ring[0].Seal(nil, message, context)
	if got, err := ring[0].Open(nil, sealed, context); err != nil || !bytes.Equal(got, message) {
		t.Fatalf("got %q, %v", got, err)
	}
	if bytes.Contains(sealed, message) || bytes.Equal(sealed, ring[0].Seal(nil, message, context)) {
		t.Error("the message is visible, or its nonce repeats")
	}
	refuse := func(what string, key *crypt.Key, sealed, context []byte) {
		if _, err := key.Open(nil, sealed, context); !errors.Is(err, crypt.ErrForged) {
			t.Errorf("%s: got the error %v", what, err)
		}
	}
	refuse("another key", ring[1], sealed, context)
	refuse("another context", ring[0], sealed, []byte("entry 8"))
	for i := range sealed {
		changed := slices.Clone(sealed)
		changed[i] ^= 1
		refuse("a changed byte", ring[0], changed, context)
		refuse("a truncated message", ring[0], sealed[:i], context)
	}
	if text := fmt.Sprintf("%v %+v %s", ring, ring, ring[0]); strings.Contains(text, "[0 1 2") || strings.Contains(text, first[:16]) {
		t.Errorf("printing shows the secret: %s", text)
	}
}

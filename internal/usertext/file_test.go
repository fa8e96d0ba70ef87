package usertext

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/onced/onced/lab/saved"
)

func TestRead(t *testing.T) {
	const text = "name: Zoë 😀\nsecond line\n"
	saved.Each(t, "file", text, func(t *testing.T, path string) {
		got, err := Read(path)
		if strings.TrimRight(string(got), "\n") != strings.TrimRight(text, "\n") || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestDecode(t *testing.T) {
	for content, want := range map[string]string{
		"": "", "a": "a", "\ufeff": "", "\xff\xfe": "", "a\rb\r": "a\nb\n", "\ufeffa\r\n\ufeffb\r\n": "a\nb\n", "# caf\xe9\n": "# caf\xe9\n",
		"\ufeff# caf\xe9": "# caf\xe9", "key,\x00\ufffd": "key,\x00\ufffd",
	} {
		if got, err := Decode([]byte(content)); string(got) != want || err != nil {
			t.Errorf("%q is %q, %v; want %q", content, got, err, want)
		}
	}
	for _, content := range []string{
		"\xff\xfe\x00\x00a\x00\x00\x00", "\x00\x00\xfe\xff\x00\x00\x00a", // UTF-32
		"a\x00b\x00", "\x00a\x00b", // UTF-16 without a mark
		"\xff\xfea\x00b", "\xff\xfe\x3d\xd8", "\xff\xfe\x3d\xd8a\x00", // damaged
	} {
		if got, err := Decode([]byte(content)); err != errEncoding {
			t.Errorf("%q is %q, %v", content, got, err)
		}
		if got, err := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(content)))); err != errEncoding {
			t.Errorf("%q in single bytes is %q, %v", content, got, err)
		}
	}
}

func TestReaderKeepsLineEndings(t *testing.T) {
	text := strings.Repeat("a😀é\n", 3000)
	content := saved.Forms(text)["PowerShell"]
	if err := iotest.TestReader(NewReader(iotest.HalfReader(bytes.NewReader(content))), []byte(strings.ReplaceAll(text, "\n", "\r\n"))); err != nil {
		t.Errorf("%.200v", err)
	}
	if _, err := io.ReadAll(NewReader(iotest.ErrReader(os.ErrClosed))); err != os.ErrClosed {
		t.Errorf("got %v", err)
	}
}

func TestEndlessFile(t *testing.T) {
	if _, err := Read("/dev/zero"); err == nil || !strings.Contains(err.Error(), "larger than the limit") {
		t.Errorf("got %v", err)
	}
}

func TestValues(t *testing.T) {
	const value = "k3#y+/="
	for _, text := range []string{value + "\n", "# from the vault\n" + value + "\n", "  " + value + "\t# rotated in May\n# by ops\n"} {
		saved.Each(t, "key", text, func(t *testing.T, path string) {
			if got, err := Word(path); got != value || err != nil {
				t.Errorf("the word is %q, %v", got, err)
			}
			content, _ := os.ReadFile(path)
			verbatim := bytes.TrimSpace(content)
			if string(verbatim) == value {
				verbatim = nil
			}
			if got := ParseSecret(content); string(got.Value) != value || !bytes.Equal(got.Verbatim, verbatim) {
				t.Errorf("the secret is %q", got)
			}
		})
	}
	for text, want := range map[string]string{"": "is empty", "# only a comment\n": "is empty", "a\nb\n": "has 2 words"} {
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Word(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestUnusualSecrets(t *testing.T) {
	for content, want := range map[string]string{
		"first\r\nsecond\r\n":    "first\nsecond",
		"#generated\n":           "#generated",
		"\x9c\r\n #\x01random\n": "\x9c\r\n #\x01random",
		"\xff\xfe\x01\x02\x03":   "\xff\xfe\x01\x02\x03",
		"a\x00b\x00\n\x00":       "ab",
		"\x00a\x00b\x00\n":       "ab",
		"\xff\xfea\x00\xfd\xff":  "a\ufffd",
	} {
		if got := ParseSecret([]byte(content)).Value; string(got) != want {
			t.Errorf("%q is %q, want %q", content, got, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add("a: 1\nb: 😀\n")
	f.Add("\xff\xfe\x3d\xd8")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = Decode([]byte(text))
		if !utf8.ValidString(text) || strings.ContainsAny(text, "\r\ufeff\ufffd\x00") {
			return
		}
		if got, err := Decode(saved.Forms("a" + text)["PowerShell"]); string(got) != "a"+text {
			t.Errorf("%q became %q, %v", "a"+text, got, err)
		}
	})
}

package textfile

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/onced/onced/internal/textfile/saved"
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
	} {
		if got, err := Decode([]byte(content)); string(got) != want || err != nil {
			t.Errorf("%q is %q, %v; want %q", content, got, err, want)
		}
	}
	for content, want := range map[string]error{
		"\xff\xfe\x00\x00a\x00\x00\x00": errUTF32, "\xff\xfea\x00b": errDamaged, "\xff\xfe\x3d\xd8": errDamaged, "\xff\xfe\x3d\xd8a\x00": errDamaged,
	} {
		if got, err := Decode([]byte(content)); err != want {
			t.Errorf("%q is %q, %v; want %v", content, got, err, want)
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
		if !utf8.ValidString(text) || strings.ContainsAny(text, "\r\ufeff") {
			return
		}
		if got, err := Decode(saved.Forms("a" + text)["PowerShell"]); string(got) != "a"+text {
			t.Errorf("%q became %q, %v", "a"+text, got, err)
		}
	})
}

package terminal

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

// written returns what arrives of a line that is written in pieces of the given size.
func written(line string, size int) string {
	var out strings.Builder
	w := NewWriter(&out)
	for text := bytes.NewBufferString(line + "\n"); text.Len() > 0; {
		w.Write(text.Next(size))
	}
	return strings.TrimSuffix(out.String(), "\n")
}

func TestWriter(t *testing.T) {
	for text, want := range map[string]string{
		"Zoë\t😀 \\\n\ufffd": "Zoë\t😀 \\\n\ufffd", "a\x1b[2Jb": `a\u001b[2Jb`, "\r\b\x00\x7f": `\u000d\u0008\u0000\u007f`,
		"\u009b\u202e\u2028": `\u009b\u202e\u2028`, "\U000e0041": `\udb40\udc41`, "\x9b\xe2\x80": `\x9b\xe2\x80`,
	} {
		for _, size := range []int{1, 2, 100} {
			if got := written(text, size); got != want {
				t.Errorf("%q in pieces of %d is %q, want %q", text, size, got, want)
			}
		}
	}
}

// TestLogLine verifies that the logs of a server cost no memory.
func TestLogLine(t *testing.T) {
	w, line := NewWriter(io.Discard), []byte("level=INFO msg=\"Zoë\"\n")
	if n := testing.AllocsPerRun(10, func() { w.Write(line) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func FuzzWriter(f *testing.F) {
	f.Add("\\\u009b\x7f\U000e0041\xff", uint8(2))
	f.Fuzz(func(t *testing.T, text string, size uint8) {
		unsafe := func(c rune) bool { return !unicode.IsGraphic(c) && c != '\n' && c != '\t' }
		if got := written(text, int(size)+1); !utf8.ValidString(got) || strings.ContainsFunc(got, unsafe) {
			t.Errorf("%q became %q", text, got)
		}
		encoded, _ := json.Marshal(text)
		var got string
		if err := json.Unmarshal([]byte(written(string(encoded), int(size)+1)), &got); err != nil || got != string([]rune(text)) {
			t.Errorf("in JSON, %q became %q, %v", text, got, err)
		}
	})
}

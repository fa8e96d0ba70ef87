// Package saved writes a text in the forms in which people and their tools save it, for tests.
package saved

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// Forms returns a text with \n line endings in each form, by the name of the form.
func Forms(text string) map[string][]byte {
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string][]byte{
		"clean":               []byte(text),
		"no last line ending": []byte(strings.TrimSuffix(text, "\n")),
		"empty last lines":    []byte(text + "\n\n"),
		"CRLF":                []byte(windows),
		"byte order mark":     []byte("\ufeff" + text),
		"Notepad":             []byte("\ufeff" + windows),
		"PowerShell":          encode(binary.LittleEndian, "\ufeff"+windows),
		"UTF-16 big-endian":   encode(binary.BigEndian, "\ufeff"+text),
	}
}

// Each runs a subtest for each of the Forms, with the path of a file of the given name.
func Each(t *testing.T, name, text string, test func(t *testing.T, path string)) {
	t.Helper()
	for form, content := range Forms(text) {
		t.Run(form, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), name)
			if err := os.WriteFile(path, content, 0o600); err != nil {
				t.Fatal(err)
			}
			test(t, path)
		})
	}
}

func encode(order binary.AppendByteOrder, text string) (encoded []byte) {
	for _, unit := range utf16.Encode([]rune(text)) {
		encoded = order.AppendUint16(encoded, unit)
	}
	return encoded
}

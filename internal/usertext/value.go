package usertext

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	xunicode "golang.org/x/text/encoding/unicode"
)

var comment = regexp.MustCompile(`(?m)(^|[ \t])#.*$`)

// Lines returns the lines of a decoded text without their comments and outer spaces. A comment begins with # at the start of
// a line or after a space. Lines that are then empty remain, so that the caller can count them.
func Lines(text []byte) []string {
	lines := strings.Split(string(comment.ReplaceAll(text, nil)), "\n")
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}
	return lines
}

// Word returns the only word in a file, such as a token or an access key, without comments. Its errors do not quote the
// file.
func Word(path string) (string, error) {
	text, err := Read(path)
	if err != nil {
		return "", err
	}
	words := strings.Fields(strings.Join(Lines(text), " "))
	if len(words) == 0 { // A value can begin with #.
		words = strings.Fields(string(text))
		if len(words) != 1 {
			return "", fmt.Errorf("%s is empty", path)
		}
	}
	if len(words) > 1 {
		return "", fmt.Errorf("%s has %d words; expected only one, and comments that begin with #", path, len(words))
	}
	return words[0], nil
}

// Secret is the content of a file with a secret.
type Secret struct {
	// Value is the secret, however the file was saved.
	Value []byte
	// Verbatim is the content with only its outer white space removed. Earlier releases took it for the secret, and other
	// programs may. It is nil if it equals Value.
	Verbatim []byte
}

// Earlier returns what earlier releases took for the secret in the same file.
func (s Secret) Earlier() []byte {
	if s.Verbatim == nil {
		return s.Value
	}
	return s.Verbatim
}

// Readings returns all that onced may have taken for the secret, beginning with Earlier. That includes copies of the file
// from Windows, because machines can have different copies, and a file can have been corrected since.
func (s Secret) Readings() [][]byte {
	readings := [][]byte{s.Earlier(), s.Value}
	for _, ending := range []string{"\n", "\r\n"} {
		text := strings.ReplaceAll(string(s.Value), "\n", ending)
		for _, text := range []string{text, text + ending, Mark + text, Mark + text + ending} {
			var little, big []byte
			for _, unit := range utf16.Encode([]rune(text)) {
				little, big = binary.LittleEndian.AppendUint16(little, unit), binary.BigEndian.AppendUint16(big, unit)
			}
			readings = append(readings, bytes.TrimSpace([]byte(text)), bytes.TrimSpace(little), bytes.TrimSpace(big))
		}
	}
	return readings
}

// ParseSecret returns the secret in the content of a file. It can have several lines, or be random bytes instead of text.
func ParseSecret(content []byte) Secret {
	verbatim := bytes.TrimSpace(content)
	text, err := DecodeSecrets(content)
	if err != nil || !isText(text) {
		return Secret{Value: verbatim}
	}
	value := withoutComments(text)
	if len(value) == 0 { // A generated password can begin with #.
		value = bytes.TrimSpace(text)
	}
	if bytes.Equal(value, verbatim) {
		return Secret{Value: value}
	}
	return Secret{Value: value, Verbatim: verbatim}
}

// DecodeSecrets is like Decode, but also accepts UTF-16 without a mark, or with U+FFFD. Content that is not text counts as
// random bytes, so a refusal would give such a file another secret. The rules must never change.
func DecodeSecrets(content []byte) ([]byte, error) {
	var order xunicode.Endianness
	switch {
	case bytes.HasPrefix(content, []byte("\xff\xfe")), unmarkedLittleEndian.Match(content):
		order = xunicode.LittleEndian
	case bytes.HasPrefix(content, []byte("\xfe\xff")), unmarkedBigEndian.Match(content):
		order = xunicode.BigEndian
	default:
		return Decode(content)
	}
	// Neither conversion fails. Damaged text becomes U+FFFD, so it does not convert back.
	encoding := xunicode.UTF16(order, xunicode.IgnoreBOM)
	text, _ := encoding.NewDecoder().Bytes(content)
	again, _ := encoding.NewEncoder().Bytes(text)
	if !bytes.Equal(again, content) {
		return nil, errEncoding
	}
	return Decode(text)
}

// UTF-16 without a mark is recognized if it begins with two ASCII characters.
var (
	unmarkedLittleEndian = regexp.MustCompile(`^([\x01-\x7f]\x00){2}`)
	unmarkedBigEndian    = regexp.MustCompile(`^(\x00[\x01-\x7f]){2}`)
)

// IsUTF16 reports whether content begins like UTF-16, with or without a mark.
func IsUTF16(content []byte) bool {
	return HasUTF16Mark(content) || unmarkedLittleEndian.Match(content) || unmarkedBigEndian.Match(content)
}

func withoutComments(text []byte) []byte {
	var kept []string
	for _, line := range Lines(text) {
		if line != "" {
			kept = append(kept, line)
		}
	}
	return []byte(strings.Join(kept, "\n"))
}

func isText(text []byte) bool {
	return utf8.Valid(text) && !bytes.ContainsFunc(text, func(c rune) bool { return unicode.IsControl(c) && c != '\n' && c != '\t' })
}

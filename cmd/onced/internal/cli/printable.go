package cli

import (
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"
)

// The output of every command passes through package terminal, which leaves line feeds and tabs alone. The functions in
// this file keep a text from forging lines, columns, or shell commands.

// MaxPrinted limits a text that can be much longer, such as a header or the error of a node, in characters.
const MaxPrinted = 4000

// Printable returns text, in quotes if it could confuse a terminal or a reader.
func Printable(text string) string {
	if !IsVisible(text) || text != strings.TrimSpace(text) || strings.HasPrefix(text, `"`) {
		return strconv.Quote(text)
	}
	return text
}

// IsVisible reports whether text has only visible characters and spaces.
func IsVisible(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsGraphic(r) })
}

// ErrorLine returns the text of an error from a node in one line of limited length.
func ErrorLine(err error) string { return Shorten(OneLine(err.Error()), MaxPrinted, MaxPrinted/4) }

var (
	plainWord    = regexp.MustCompile(`^[\w./-]+$`)
	plainComment = regexp.MustCompile(`^[\w./:, -]*$`)
)

// ShellQuote returns a word as it is typed in sh, bash, zsh, and fish.
func ShellQuote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	quoted := "'"
	for word != "" {
		_, size := utf8.DecodeRuneInString(word)
		switch c := word[:size]; {
		case c == "'" || c == `\`: // In fish, a backslash also escapes within quotes.
			quoted += `'\` + c + `'`
		case c == "\n" || IsVisible(c):
			quoted += c
		default: // It would be escaped in the output.
			quoted += `'"$(printf '`
			for _, b := range []byte(c) {
				quoted += fmt.Sprintf(`\%03o`, b)
			}
			quoted += `')"'`
		}
		word = word[size:]
	}
	return quoted + "'"
}

// ShellComment returns a one-line shell comment. It quotes special characters, because an interactive zsh runs pasted comments.
func ShellComment(text string) string {
	if plainComment.MatchString(text) {
		return "# " + text
	}
	return "# " + ShellQuote(Printable(text))
}

// OneLine replaces each run of white space with one space.
func OneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// Shorten returns at most limit characters of text. It replaces the middle of a longer text with "…" and keeps the last
// end characters. If end is 0, it cuts between two words, unless that would lose half of the text.
func Shorten(text string, limit, end int) string {
	runes := []rune(text)
	if len(runes) <= limit {
		return text
	}
	start := string(runes[:limit-end-1])
	if i := strings.LastIndex(start, " "); end == 0 && i > len(start)/2 {
		start = strings.TrimRight(start[:i], ":,;")
	}
	return start + "…" + string(runes[len(runes)-end:])
}

// ShortenKey shortens a key or a route to the width of its column.
func ShortenKey(text string) string {
	const width = 40
	return Shorten(text, width, width/3)
}

// FormatDuration returns d in days, minutes, or seconds, depending on its length.
func FormatDuration(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	case d >= time.Minute:
		return strings.TrimSuffix(d.Truncate(time.Minute).String(), "0s")
	}
	return d.Truncate(time.Second).String()
}

// ColumnGap is the number of spaces between the columns of a table.
const ColumnGap = 2

// NewTable returns a writer that aligns columns, which are separated by tabs.
func NewTable(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 0, ColumnGap, ' ', 0) }

package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The output of every command passes through package terminal, which leaves line feeds and tabs alone. The functions in
// this file keep a text from forging lines, columns, or shell commands.

// maxPrinted limits a text that can be much longer, such as a header or the error of a node, in characters.
const maxPrinted = 4000

// printable returns text, in quotes if it could confuse a terminal or a reader.
func printable(text string) string {
	if !isVisible(text) || text != strings.TrimSpace(text) || strings.HasPrefix(text, `"`) {
		return strconv.Quote(text)
	}
	return text
}

// isVisible reports whether text has only visible characters and spaces.
func isVisible(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsGraphic(r) })
}

// errorLine returns the text of an error from a node in one line of limited length.
func errorLine(err error) string { return shorten(oneLine(err.Error()), maxPrinted, maxPrinted/4) }

var (
	plainWord    = regexp.MustCompile(`^[\w./-]+$`)
	plainComment = regexp.MustCompile(`^[\w./:, -]*$`)
)

// shellQuote returns a word as it is typed in sh, bash, zsh, and fish.
func shellQuote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	quoted := "'"
	for word != "" {
		_, size := utf8.DecodeRuneInString(word)
		switch c := word[:size]; {
		case c == "'" || c == `\`: // In fish, a backslash also escapes within quotes.
			quoted += `'\` + c + `'`
		case c == "\n" || isVisible(c):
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

// shellComment returns a one-line shell comment. It quotes special characters, because an interactive zsh runs pasted comments.
func shellComment(text string) string {
	if plainComment.MatchString(text) {
		return "# " + text
	}
	return "# " + shellQuote(printable(text))
}

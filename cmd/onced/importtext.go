package main

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// escapeInvisible replaces what a terminal would interpret or hide by escapes. A line of JSON keeps its meaning.
func escapeInvisible(text string) string {
	var escaped strings.Builder
	for len(text) > 0 {
		c, size := utf8.DecodeRuneInString(text)
		switch {
		case c == utf8.RuneError && size == 1:
			fmt.Fprintf(&escaped, `\x%02x`, text[0])
		case unicode.IsGraphic(c):
			escaped.WriteString(text[:size])
		default:
			for _, unit := range utf16.AppendRune(nil, c) {
				fmt.Fprintf(&escaped, `\u%04x`, unit)
			}
		}
		text = text[size:]
	}
	return escaped.String()
}

// excerpt returns the start of stored bytes in quotes. It prefers backquotes, which keep JSON readable.
func excerpt(stored string) string {
	if start := fmt.Sprintf("%.100s", stored); escapeInvisible(start) == start {
		return fmt.Sprintf("%#q", start)
	}
	return fmt.Sprintf("%.100q", stored)
}

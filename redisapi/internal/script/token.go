package script

import (
	"errors"
	"iter"
	"slices"
	"strings"
)

// Limits of a script. The longest known one has about 130 tokens.
const (
	maxTokens     = 500
	maxTokenBytes = 200
)

type tokenKind uint8

const (
	symbolToken tokenKind = iota // a keyword or an operator
	nameToken
	numberToken
	stringToken
	invalidToken // something that Lua would refuse, or that this package does not read; no token follows it
)

type token struct {
	kind    tokenKind
	text    string // of a string: without its quotes
	newLine bool   // it is the first token of its line
}

var keywords = strings.Fields("and break do else elseif end false for function if in local nil not or repeat return then true until while")

// tokenize returns the tokens of a script. They do not refer to the memory of the text.
func tokenize(text string) (list []token, _ error) {
	for t := range tokens(text) {
		switch {
		case t.kind == invalidToken:
			return nil, errors.New("it has an escape sequence, an unfinished string or comment, or an invalid character")
		case len(list) == maxTokens || len(t.text) > maxTokenBytes:
			return nil, errTooLong
		}
		t.text = strings.Clone(t.text)
		list = append(list, t)
	}
	return list, nil
}

var errTooLong = errors.New("it is too long")

// tokens yields the tokens of Lua 5.1, without comments.
func tokens(text string) iter.Seq[token] {
	return func(yield func(token) bool) {
		for rest := text; ; {
			start, ok := skipSpace(rest)
			if ok && start == "" {
				return
			}
			t := token{kind: invalidToken}
			if ok {
				newLine := strings.ContainsAny(rest[:len(rest)-len(start)], "\r\n")
				t, rest = cutToken(start)
				t.newLine = newLine
			}
			if !yield(t) || t.kind == invalidToken {
				return
			}
		}
	}
}

// skipSpace returns the text after white space and comments. ok is false if a comment is invalid.
func skipSpace(text string) (rest string, ok bool) {
	for {
		text = strings.TrimLeft(text, " \t\r\n\v\f")
		comment, found := strings.CutPrefix(text, "--")
		if !found {
			return text, true
		}
		inner, long := strings.CutPrefix(comment, "[")
		body := strings.TrimLeft(inner, "=")
		if long && strings.HasPrefix(body, "[") {
			level := inner[:len(inner)-len(body)]
			if len(level) > maxTokenBytes {
				return "", false
			}
			body, text, found = strings.Cut(body[1:], "]"+level+"]")
			if !found || level == "" && strings.Contains(body, "[[") { // Lua 5.1 refuses nested brackets.
				return "", false
			}
		} else if end := strings.IndexAny(comment, "\r\n"); end >= 0 {
			text = comment[end:]
		} else {
			return "", true
		}
	}
}

// cutToken returns the token at the beginning of a text, and the rest.
func cutToken(text string) (token, string) {
	kind, n := symbolToken, 1
	switch c := text[0]; {
	case c == '"' || c == '\'':
		end := 1 + strings.IndexAny(text[1:], text[:1]+"\\\r\n")
		if end == 0 || text[end] != c {
			return token{kind: invalidToken}, ""
		}
		return token{kind: stringToken, text: text[1:end]}, text[end+1:]
	case isWordByte(c):
		number := c <= '9'
		for n < len(text) && (isWordByte(text[n]) || number && text[n] == '.') {
			n++
		}
		if number {
			kind = numberToken
		} else if !slices.Contains(keywords, text[:n]) {
			kind = nameToken
		}
	case c < '!' || c > '~', strings.HasPrefix(text, "[["), strings.HasPrefix(text, "[="): // The brackets begin a string.
		kind = invalidToken
	case strings.IndexByte("=~<>", c) >= 0 && strings.HasPrefix(text[1:], "="):
		n = 2
	}
	return token{kind: kind, text: text[:n]}, text[n:]
}

func isWordByte(c byte) bool {
	return c == '_' || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// Beginning returns the first few tokens of any script, by which an operator can find it. Comments, strings, and long
// numbers can contain keys or values, so it leaves them out, except for the names of commands.
func Beginning(text string) string {
	const maxBytes = 80
	shown := ""
	var previous token
	for t := range tokens(text) {
		word := t.text
		switch {
		case shown == "" && word != "redis" && !slices.Contains(keywords, word): // It may be a key in the place of the script.
			return ""
		case t.kind == stringToken && strings.HasSuffix(shown, "call(") && !strings.ContainsFunc(word, isNoLetter):
			word = "'" + word + "'"
		case t.kind == stringToken:
			word = "'?'"
		case t.kind == numberToken && len(word) > 2:
			word = "?"
		}
		if shown != "" && needsSpace(previous, t) {
			word = " " + word
		}
		if t.kind == invalidToken || len(shown)+len(word) > maxBytes {
			return strings.TrimSpace(shown + " ...")
		}
		shown, previous = shown+word, t
	}
	return strings.Clone(shown)
}

func isNoLetter(r rune) bool { return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') }

func needsSpace(left, right token) bool {
	isOneOf := func(t token, symbols string) bool { return t.kind == symbolToken && strings.Contains(symbols, t.text) }
	return !isOneOf(left, "([.#") && !isOneOf(right, ")[].,;") && !(left.kind == nameToken && isOneOf(right, "("))
}

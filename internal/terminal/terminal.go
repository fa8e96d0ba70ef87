package terminal

import (
	"fmt"
	"io"
	"sync"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// This file keeps the text of clients, services, and nodes from controlling the terminal of an operator.

// NewWriter returns a writer that escapes all but visible characters, spaces, tabs, and line feeds. An escaped character
// looks like \u001b, so JSON keeps its meaning. A byte that is not valid UTF-8 looks like \xff, so binary data must be
// written to [Raw]. The writer is safe for concurrent use.
func NewWriter(w io.Writer) io.Writer { return &writer{raw: w} }

// Raw returns the destination of a writer from [NewWriter], and any other writer itself. Use it for onced's own colors
// and cursor movements.
func Raw(w io.Writer) io.Writer {
	if safe, ok := w.(*writer); ok {
		return safe.raw
	}
	return w
}

type writer struct {
	raw io.Writer

	mu      sync.Mutex
	partial []byte // the start of a character that the next write completes
}

// Write implements io.Writer.
func (w *writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	text := p
	if len(w.partial) > 0 {
		text = append(w.partial, p...)
	}
	safe, partial := escape(text)
	w.partial = append([]byte(nil), partial...)
	if _, err := w.raw.Write(safe); err != nil {
		return 0, err
	}
	return len(p), nil
}

// escape returns the text with escapes, and an incomplete character at its end. It allocates only if something is escaped.
func escape(text []byte) (safe, partial []byte) {
	copied, i := 0, 0
	for i < len(text) {
		if c := text[i]; c >= ' ' && c <= '~' || c == '\n' || c == '\t' {
			i++
			continue
		}
		if !utf8.FullRune(text[i:]) {
			break
		}
		c, size := utf8.DecodeRune(text[i:])
		switch {
		case c == utf8.RuneError && size == 1:
			safe, copied = fmt.Appendf(append(safe, text[copied:i]...), `\x%02x`, text[i]), i+size
		case !unicode.IsGraphic(c):
			safe, copied = append(safe, text[copied:i]...), i+size
			for _, unit := range utf16.AppendRune(nil, c) {
				safe = fmt.Appendf(safe, `\u%04x`, unit)
			}
		}
		i += size
	}
	if safe == nil {
		return text[:i], text[i:]
	}
	return append(safe, text[copied:i]...), text[i:]
}

package terminal

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
)

// This file shows the progress of a long task. On a terminal, it draws a bar. Otherwise, it writes a line
// every few seconds.

const (
	barWidth     = 30
	barInterval  = 100 * time.Millisecond
	lineInterval = 2 * time.Second
)

// Bar shows the progress of one task after another. It is safe for concurrent use.
type Bar struct {
	w        io.Writer
	terminal bool
	interval time.Duration // between two updates

	mu     sync.Mutex
	name   string
	unit   string
	start  time.Time
	shown  time.Time // time of the last update
	inLine bool      // the cursor is in the line of a bar
}

// NewBar returns a Bar that writes to w.
func NewBar(w io.Writer) *Bar {
	b := &Bar{w: w, terminal: isTerminal(w), interval: lineInterval}
	if b.terminal {
		b.interval = barInterval
	}
	return b
}

func isTerminal(w io.Writer) bool {
	f, ok := Raw(w).(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

// SupportsColor reports whether w is a terminal that shows colors, and the user has not set NO_COLOR.
func SupportsColor(w io.Writer) bool { return isTerminal(w) && os.Getenv("NO_COLOR") == "" }

// Begin starts a task. The unit, such as "requests", is what Step counts.
func (b *Bar) Begin(name, unit string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.endLine()
	b.name, b.unit, b.start, b.shown = name, unit, time.Now(), time.Now()
}

// Printf writes a line above the bar.
func (b *Bar) Printf(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.inLine {
		b.clearLine()
		b.inLine, b.shown = false, time.Time{} // the next update draws the bar again
	}
	fmt.Fprintf(b.w, format+"\n", args...)
}

// Step shows that done of total units are complete.
func (b *Bar) Step(done, total int) {
	text := Thousands(done) + " of " + Thousands(total)
	if !b.terminal {
		text += " " + b.unit
	}
	b.Show(float64(done)/float64(max(total, 1)), text)
}

// Show shows that a fraction of the task, from 0 to 1, is complete. It skips updates that follow
// too quickly, except for the last one.
func (b *Bar) Show(fraction float64, text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if fraction < 1 && now.Sub(b.shown) < b.interval {
		return
	}
	b.shown = now
	if !b.terminal {
		fmt.Fprintf(b.w, "%s: %s, %.1f s\n", b.name, text, now.Sub(b.start).Seconds())
		return
	}
	full := min(max(int(barWidth*fraction), 0), barWidth)
	b.clearLine()
	fmt.Fprintf(b.w, "%-14s %s%s %s", b.name, strings.Repeat("█", full), strings.Repeat("░", barWidth-full), text)
	b.inLine = true
	if fraction >= 1 {
		b.endLine()
	}
}

// Finish ends the line of the bar.
func (b *Bar) Finish() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.endLine()
}

func (b *Bar) clearLine() { fmt.Fprint(Raw(b.w), "\r\x1b[K") }

func (b *Bar) endLine() {
	if b.inLine {
		fmt.Fprintln(b.w)
		b.inLine = false
	}
}

// Thousands formats n with a comma before every third digit.
func Thousands(n int) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

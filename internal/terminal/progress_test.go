package terminal

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestLines(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var b strings.Builder
		p := NewBar(&b)
		p.Begin("With onced", "requests")
		for i := range 1000 {
			time.Sleep(4 * time.Millisecond)
			p.Step(i+1, 1000)
		}
		p.Printf("killed %s", "n1")
		want := "With onced: 500 of 1,000 requests, 2.0 s\nWith onced: 1,000 of 1,000 requests, 4.0 s\nkilled n1\n"
		if b.String() != want {
			t.Errorf("%q, want %q", b.String(), want)
		}
	})
}

func TestBar(t *testing.T) {
	var b strings.Builder
	p := &Bar{w: &b, terminal: true}
	p.Begin("With onced", "requests")
	p.Step(500, 1000)
	p.Printf("killed n1")
	p.Step(1000, 1000)
	const clear = "\r\x1b[K"
	want := clear + "With onced     " + strings.Repeat("█", 15) + strings.Repeat("░", 15) + " 500 of 1,000" +
		clear + "killed n1\n" + clear + "With onced     " + strings.Repeat("█", 30) + " 1,000 of 1,000\n"
	if b.String() != want {
		t.Errorf("%q, want %q", b.String(), want)
	}
}

func TestThousands(t *testing.T) {
	for n, want := range map[int]string{0: "0", 999: "999", 1000: "1,000", 1234567: "1,234,567"} {
		if got := Thousands(n); got != want {
			t.Errorf("%d: %s", n, got)
		}
	}
}

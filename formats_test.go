package onced_test

import (
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced"
)

func TestCheckTenant(t *testing.T) {
	valid := regexp.MustCompile(`^[A-Za-z0-9._:@-]{1,128}$`)
	names := []string{"", "é", strings.Repeat("a", 128), strings.Repeat("a", 129)}
	for c := range 256 {
		names = append(names, string([]byte{'a', byte(c)}))
	}
	for _, name := range names {
		if err := onced.CheckTenant(name); (err == nil) != valid.MatchString(name) {
			t.Errorf("%q: got the error %v", name, err)
		}
	}
}

func TestInstantText(t *testing.T) {
	for _, i := range []onced.Instant{0, 7, 80, 999, -1, 1_700_000_000_123, 253_402_300_800_000, math.MaxInt64, math.MinInt64} {
		got, _ := i.AppendText([]byte("at "))
		if want := "at " + i.Time().Format("2006-01-02T15:04:05.000Z"); string(got) != want {
			t.Errorf("%d: got %q, want %q", i, got, want)
		}
	}
}

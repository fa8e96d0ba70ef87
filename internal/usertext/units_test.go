package usertext

import (
	"strings"
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"30s": 30 * time.Second, "1h30m": 90 * time.Minute, "0": 0, " 0 ": 0, "30d": 720 * time.Hour, "24 h": 24 * time.Hour,
		"24H": 24 * time.Hour, "1d12h": 36 * time.Hour, "1d 12h": 36 * time.Hour, "1.5d": 36 * time.Hour, ".5 d": 12 * time.Hour,
		"30 days": 720 * time.Hour, "2w": 336 * time.Hour, "5 min": 5 * time.Minute, "5 MIN": 5 * time.Minute, "010 s": 10 * time.Second,
		"100 ms": 100 * time.Millisecond, " 10s\r": 10 * time.Second, "-1d": -24 * time.Hour, "0d": 0, "106751d": 106751 * day,
	} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
	for text, cause := range map[string]string{
		"": "with a unit", "30": "with a unit", "1h30": "with a unit", "1 000s": "with a unit", "d": "with a unit", "--1d": "with a unit",
		"3 fortnights": "with a unit", "1M": "minutes or months", "1 month": "use days", "1y": "use days", "1,5h": "comma",
		"106752d": "too long", "106751d 24h": "too long", strings.Repeat("9", 100) + "d": "too long",
	} {
		if got, err := ParseDuration(text); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q is %v, %v; want an error with %q", text, got, err, cause)
		}
	}
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "65536": 65536, "+7": 7, "010": 10, "12B": 12, "512KiB": 512 << 10, "1 MiB": 1 << 20, "1mib": 1 << 20, "1Mi": 1 << 20,
		"1.5MiB": 3 << 19, "2GiB": 2 << 30, "1MB": 1_000_000, "1 mb": 1_000_000, "100kB": 100_000, "1.5 GB": 1_500_000_000, " 5 bytes ": 5,
	} {
		if got, err := ParseSize(text); got != want || err != nil {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
	for text, cause := range map[string]string{
		"": "expected a number", "-1": "expected a number", "MiB": "expected a number", "1XB": "expected a number", "1m": "use MB for",
		"1,000": "comma", "1,5MB": "comma", "1.000": "no decimals", "9223372036854775807KiB": "too large",
	} {
		if got, err := ParseSize(text); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q is %v, %v; want an error with %q", text, got, err, cause)
		}
	}
}

// A space before the unit takes the other path through the parser, which must agree with Go's.
func FuzzParse(f *testing.F) {
	f.Add("1d 12h", uint32(90))
	f.Add("1.5 MiB", uint32(0))
	f.Fuzz(func(t *testing.T, text string, n uint32) {
		if size, _ := ParseSize(text); size < 0 {
			t.Errorf("%q is the size %d", text, size)
		}
		if d, _ := ParseDuration(text); d < 0 && !strings.Contains(text, "-") {
			t.Errorf("%q is the duration %v", text, d)
		}
		want := time.Duration(n) * time.Second
		if got, err := ParseDuration(strings.ReplaceAll(want.String(), "s", " s")); got != want {
			t.Errorf("%v became %v, %v", want, got, err)
		}
	})
}

package usertext

import (
	"strings"
	"testing"

	"github.com/onced/onced"
)

func TestParse(t *testing.T) {
	const ten, noZone = "2025-01-02T10:00:00.000Z", "has no time zone"
	for text, c := range map[string]struct{ event, expiry string }{ // An empty expiry is the same as the event.
		"2025-01-02T10:00:00Z":          {event: ten},
		" 2025-01-02t10:00z ":           {event: ten},
		"2025-01-02 10:00:00.123456+00": {event: "2025-01-02T10:00:00.123Z"},
		"2025-01-02T15:30:00+05:30":     {event: ten},
		"2025-01-02 06:30:00 -0330":     {event: ten},
		"2025-01-02 09:15:30-00:44:30":  {event: ten},
		"2025-01-02 11:00:00 +0100 CET": {event: ten},
		"2025/01/02 10:00:00,0 UTC":     {event: ten},
		"2025-01-02 10:00:00":           {ten, noZone},
		"2025-01-02":                    {"2025-01-02T00:00:00.000Z", noZone},
		"infinity":                      {"not a timestamp", "9999-12-31T23:59:59.999Z"},
		"-infinity":                     {"not a timestamp", "1970-01-01T00:00:00.001Z"},
		"9999-12-31 23:00:00-05":        {"10000-01-01", "9999-12-31T23:59:59.999Z"},
		"2025-01-02 10:00:00 CST":       {event: "names of time zones are ambiguous"},
		"2025-01-02 10:00:00 PM":        {event: "does not end in an offset"},
		"2025-01-02 10:00:00+00 BC":     {event: "does not end in an offset"},
		"2025-02-30 10:00:00+00":        {event: "does not exist"},
		"01/02/2025":                    {event: `"01/02/2025" does not begin with the year`},
		"2.1.2025 10:00":                {event: "does not begin with the year"},
		"1735812000":                    {event: "is a number"},
		"":                              {event: "not a timestamp"},
	} {
		check := func(parse func(string) (onced.Instant, error), want string) {
			at, err := parse(text)
			got, _ := at.MarshalText()
			if err != nil {
				got = []byte(err.Error())
			}
			if !strings.Contains(string(got), want) {
				t.Errorf("%q: got %s, want %s", text, got, want)
			}
		}
		check(ParseEventTime, c.event)
		if c.expiry == "" {
			c.expiry = c.event
		}
		check(ParseExpiry, c.expiry)
	}
}

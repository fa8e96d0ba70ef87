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
		"2025-01-02 10:00:00 PM":        {"2025-01-02T22:00:00.000Z", noZone},
		"2025-01-02 10:00:00+00 BC":     {event: "does not end in an offset"},
		"2025-02-30 10:00:00+00":        {event: "does not exist"},
		"01/02/2025":                    {event: `"01/02/2025" is ambiguous, because it can be 2025-01-02 or 2025-02-01`},
		"25/01/27 10:00":                {event: "can be 2025-01-27 or 2027-01-25"},
		"25/01/2025 10:00":              {"2025-01-25T10:00:00.000Z", noZone},
		"1/25/25 12:30 AM":              {"2025-01-25T00:30:00.000Z", noZone},
		"1/25/2025, 1:30:05\u202fPM":    {"2025-01-25T13:30:05.000Z", noZone},
		"02/02/2025":                    {"2025-02-02T00:00:00.000Z", noZone},
		"02.01.25":                      {"2025-01-02T00:00:00.000Z", noZone},
		"2 Oct 2025 10:00Z":             {event: "2025-10-02T10:00:00.000Z"},
		"02-Jan-25 10:00 UTC":           {event: ten},
		"January 2, 2025 11:00 AM +01":  {event: ten},
		"2025-01-02 13:00 PM":           {event: "time that does not exist"},
		"45659.4166":                    {event: "is a number"},
		"2025-01-02\n10:00":             {event: "not a timestamp"},
		"2.1.2025 10:00":                {ten, noZone},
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

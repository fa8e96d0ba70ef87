package usertext

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// This file reads the times of an import: RFC 3339, and what PostgreSQL writes as text, in CSV, and in JSON.

// Never is the expiry infinity.
const Never = admin.MaxInstant

var (
	isoForm = regexp.MustCompile(`^(\d{4})[-/](\d\d)[-/](\d\d)(?:[T ](\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? ?(.*))?$`)
	// An offset can be followed by the name of its zone, as Go writes it.
	offsetForm = regexp.MustCompile(`^([-+])([01]\d|2[0-3])(?::?([0-5]\d)(?::([0-5]\d))?)?(?: [A-Z]{3,5})?$`)
	localDate  = regexp.MustCompile(`^\d\d?[-/.]\d\d?[-/.]\d\d`)
	number     = regexp.MustCompile(`^[\d.,]+(E\+?\d+)?$`)
)

const example = "2025-01-31 10:00:00+00"

// ParseEventTime returns the time at which something happened. Without a time zone, it is in UTC. An error of a few hours is
// harmless, because such a time does not decide how long a key is kept.
func ParseEventTime(text string) (onced.Instant, error) {
	at, _, err := parse(text)
	return at, err
}

// ParseExpiry returns the time at which a key expires. It requires a time zone, because a guess could delete the key early.
func ParseExpiry(text string) (onced.Instant, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "infinity", "+infinity":
		return Never, nil
	case "-infinity":
		return 1, nil // 0 would mean that there is no expiry.
	}
	at, hasZone, err := parse(text)
	if err == nil && !hasZone {
		return 0, fmt.Errorf("%.60q has no time zone; add the one that the application uses, as in %s, "+
			"or in PostgreSQL with AT TIME ZONE 'America/New_York'", text, example)
	}
	return min(at, Never), err // Applications write the last day of the year 9999 for never, in any zone.
}

func parse(text string) (_ onced.Instant, hasZone bool, _ error) {
	refuse := func(reason string) (onced.Instant, bool, error) {
		return 0, false, fmt.Errorf("%.60q %s; write it as %s", text, reason, example)
	}
	upper := strings.ToUpper(strings.TrimSpace(text))
	m := isoForm.FindStringSubmatch(upper)
	switch {
	case m != nil:
	case localDate.MatchString(upper):
		return refuse("does not begin with the year, so the order of day and month is not certain")
	case number.MatchString(upper):
		return refuse("is a number, which could count seconds, milliseconds, or days")
	default:
		return refuse("is not a timestamp")
	}
	t, err := time.Parse(time.DateTime, m[1]+"-"+m[2]+"-"+m[3]+" "+cmp.Or(m[4], "00:00")+cmp.Or(m[5], ":00"))
	if err != nil {
		return refuse("has a day or a time that does not exist")
	}
	offset, ok := parseOffset(m[6])
	if !ok {
		return refuse("does not end in an offset from UTC, and the names of time zones are ambiguous")
	}
	return onced.InstantOf(t.Add(-offset)), m[6] != "", nil
}

// parseOffset returns how far a zone is ahead of UTC.
func parseOffset(zone string) (offset time.Duration, ok bool) {
	m := offsetForm.FindStringSubmatch(zone)
	if m == nil {
		return 0, zone == "" || zone == "Z" || zone == "UTC" || zone == "GMT"
	}
	for i, unit := range []time.Duration{time.Hour, time.Minute, time.Second} {
		n, _ := strconv.Atoi(m[1] + m[i+2]) // A missing part is 0.
		offset += time.Duration(n) * unit
	}
	return offset, true
}

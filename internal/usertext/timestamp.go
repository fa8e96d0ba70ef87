package usertext

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// This file reads the times of an import: RFC 3339, and what PostgreSQL and spreadsheets write.

// Never is the expiry infinity.
const Never = admin.MaxInstant

var (
	// timeForm matches the date, the hour with its minute, the seconds, AM or PM, and the zone.
	timeForm = regexp.MustCompile(`^(.*?)(?:,?[T ] *(\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)?\pZ?([AP]M)? ?(.*))?$`)
	// An offset can be followed by the name of its zone, as Go writes it.
	offsetForm = regexp.MustCompile(`^([-+])([01]\d|2[0-3])(?::?([0-5]\d)(?::([0-5]\d))?)?(?: [A-Z]{3,5})?$`)
	number     = regexp.MustCompile(`^[\d.,]+(E\+?\d+)?$`)
)

// dateLayouts are the orders in which the parts of a date occur. With dots, the day always precedes the month.
var dateLayouts = []string{
	"2006 1 2", "2 1 2006", "1 2 2006", "06 1 2", "2 1 06", "1 2 06", "2.1.2006", "2.1.06",
	"2 Jan 2006", "2 Jan 06", "Jan 2 2006", "2 January 2006", "January 2 2006", "Monday January 2 2006",
}

var dateSeparators = strings.NewReplacer("-", " ", "/", " ", ", ", " ")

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
	m := timeForm.FindStringSubmatch(upper)
	if m == nil {
		return refuse("is not a timestamp")
	}
	days := readingsOf(m[1])
	switch {
	case len(days) > 1:
		return refuse("is ambiguous, because it can be " + days[0] + " or " + days[1])
	case days == nil && number.MatchString(upper):
		return refuse("is a number, which could count seconds, milliseconds, or days")
	case days == nil:
		return refuse("is not a timestamp, or its day does not exist")
	}
	layout := time.DateTime
	if m[4] != "" {
		layout = "2006-01-02 3:04:05PM"
	}
	t, err := time.Parse(layout, days[0]+" "+cmp.Or(m[2], "00:00")+cmp.Or(m[3], ":00")+m[4])
	if err != nil {
		return refuse("has a time that does not exist")
	}
	offset, ok := parseOffset(m[5])
	if !ok {
		return refuse("does not end in an offset from UTC, and the names of time zones are ambiguous")
	}
	return onced.InstantOf(t.Add(-offset)), m[5] != "", nil
}

// readingsOf returns the different days that a date can mean, in the form 2025-01-31.
func readingsOf(date string) (days []string) {
	date = dateSeparators.Replace(date)
	for _, layout := range dateLayouts {
		if t, err := time.Parse(layout, date); err == nil {
			days = append(days, t.Format(time.DateOnly))
		}
	}
	slices.Sort(days)
	return slices.Compact(days)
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

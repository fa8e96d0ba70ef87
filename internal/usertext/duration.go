package usertext

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"
)

// This file parses durations and sizes as people write them, for flags, files, and the API.

const day = 24 * time.Hour

var (
	durationPart  = regexp.MustCompile(`^(\d+(?:\.\d*)?|\.\d+)\s*(\pL*)\s*`)
	durationUnits = unitsByName(map[time.Duration]string{
		time.Nanosecond: "ns", time.Microsecond: "us µs μs", time.Millisecond: "ms msec millisecond milliseconds",
		time.Second: "s sec secs second seconds", time.Minute: "m min mins minute minutes", time.Hour: "h hr hrs hour hours",
		day: "d day days", 7 * day: "w week weeks",
	})
	calendarUnit = regexp.MustCompile(`^(?i:mos?|mons?|months?|y|yrs?|years?)$`)
)

func unitsByName[Unit comparable](names map[Unit]string) map[string]Unit {
	units := map[string]Unit{}
	for unit, list := range names {
		for name := range strings.FieldsSeq(list) {
			units[name] = unit
		}
	}
	return units
}

// ParseDuration parses a duration such as 30s, 1h30m, 24 h, 30d, or 2 weeks. A day has 24 hours. It accepts everything that
// time.ParseDuration does. Its errors quote the text.
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	d, problem := sumDuration(strings.TrimSpace(text))
	if problem != "" {
		return 0, fmt.Errorf("invalid duration %.40q: %s", text, problem)
	}
	return d, nil
}

func sumDuration(text string) (sum time.Duration, problem string) {
	const expected = "expected a number with a unit, such as 30s, 24h, or 30d"
	if text == "0" {
		return 0, ""
	}
	if rest, negative := strings.CutPrefix(text, "-"); negative && !strings.HasPrefix(rest, "-") {
		sum, problem = sumDuration(rest)
		return -sum, problem
	}
	if strings.Contains(text, ",") {
		return 0, commaProblem
	}
	for first := true; first || text != ""; first = false {
		m := durationPart.FindStringSubmatch(text)
		if m == nil {
			return 0, expected
		}
		unit := durationUnits[strings.ToLower(m[2])]
		switch {
		case m[2] == "M":
			return 0, "M can mean minutes or months; use m for minutes, or days, such as 30d"
		case calendarUnit.MatchString(m[2]):
			return 0, "months and years differ in length; use days, such as 30d"
		case unit == 0:
			return 0, expected
		}
		part, ok := scale(m[1], int64(unit))
		if !ok || part > math.MaxInt64-int64(sum) {
			return 0, "it is too long"
		}
		sum, text = sum+time.Duration(part), text[len(m[0]):]
	}
	return sum, ""
}

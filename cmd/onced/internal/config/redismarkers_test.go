package config

import (
	"strings"
	"testing"
)

// TestMarkers verifies the text that nodes compare, or the error. The first text is that of earlier releases.
func TestMarkers(t *testing.T) {
	for setting, want := range map[string]string{
		`{value: running, lease: 30s}`:                                    `"running" for 30s`,
		`[{value: running, lease: 30s}]`:                                  `"running" for 30s`,
		`{prefix: "pending:", lease: 1 m}`:                                `prefix "pending:" for 1m0s`,
		`[{field: done, value: false, lease: 1s}, {value: 1, lease: 1d}]`: `field "done" with "false" for 1s, "1" for 24h0m0s`,
		`{prefix: a, value: b, lease: 1s}`:                                "onced.yaml:2: redis_in_flight: prefix: it cannot be combined with value or field; for several markers, use a list",
		`[{value: a, lease: 1s}, {field: status, lease: 1s}]`:             "marker 2: value: it is missing; set the value that the field has while an operation runs",
		`[{value: a, lease: 1s}, {prefx: b}]`:                             `onced.yaml:2: unknown setting "prefx"`,
		`[]`:                                                              "the list is empty; add a marker, or remove the setting",
		`running`:                                                         `expected a block of settings, got "running"`,

		"[" + strings.Repeat("{value: a, lease: 1s},", maxMarkers+1) + "]": "use at most 16",
	} {
		s := defaults(t)
		s.Config = write(t, "redis_addr: 127.0.0.1:1\nredis_in_flight: "+setting+"\n")
		loaded, err := Load(s, none)
		list, readErr := ReadMarkers(s.Config)
		if err != nil && (!strings.HasSuffix(err.Error(), want) || readErr == nil) ||
			err == nil && (loaded.Shared(nil, nil)["redis_in_flight"] != want || list.String() != want) {
			t.Errorf("%s: got %s and %v, then %s and %v; want %s", setting, loaded.RedisInFlight, err, list, readErr, want)
		}
	}
}

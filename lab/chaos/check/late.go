package check

import (
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/chaos/history"
)

const (
	day = 24 * time.Hour
	// clockError is far more than the cluster's time can be ahead of the machine's clock.
	clockError = time.Minute
)

// isRemembered reports whether spec §3.21 remembers a key at a time after its retention.
func isRemembered(k history.OldKey, at time.Time) bool {
	if k.Declined || k.Retention < day || k.Retention >= 30*day {
		return false
	}
	endOfMemory := k.CompletedAt.Truncate(day).Add(31 * day)
	return at.Before(endOfMemory)
}

// late finds remembered requests that run again, and refusals that the memory does not explain.
func (c *checker) late() {
	isOld := map[string]bool{}
	for _, k := range c.OldKeys {
		isOld[k.Key] = true
		if k.Refusal != "" {
			c.add(Late, k.Key, "its import failed with %s", k.Refusal)
		}
	}
	for _, key := range c.ExpiredKeys {
		if !isOld[key] { // No other client sets a tombstone, or has a key that is a day old.
			c.add(Late, key, "a reserve failed with key_expired, although the key is new")
		}
	}
	for _, r := range c.LateReserves {
		if mistake := lateMistake(r); mistake != "" {
			c.add(Late, r.Key, "%s got the result %s %s", r.Kind, r.Result, mistake)
		}
	}
}

// lateMistake returns why the result of a reserve is wrong, or "".
func lateMistake(r history.LateReserve) string {
	isLive := r.Received.Add(clockError).Before(r.ExpiresAt())
	isRefused := r.Result == string(onced.CodeKeyExpired)
	remembered := isRemembered(r.OldKey, r.Received)
	switch r.Kind {
	case history.SameRequest:
		switch {
		case r.Result == history.Replayed:
		case isLive:
			return "during the retention"
		case remembered && !isRefused:
			return "although it is remembered"
		case !remembered && isRefused:
			return "although it is not remembered"
		}
	case history.OtherRequest:
		if isRefused || r.Result == history.Replayed || r.Result == string(onced.CodeConflict) {
			return "although the key is unused"
		}
	case history.OtherKey:
		if remembered && r.Result != string(onced.CodeGuardDone) {
			return "although the operation is done"
		}
	}
	return ""
}

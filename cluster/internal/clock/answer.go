package clock

import (
	"slices"
	"time"
)

// Answer is a node's response to a leader that compares the clocks.
type Answer struct {
	Wall  int64  // the node's wall clock, in milliseconds
	Floor int64  // the least that the cluster's time can be, in milliseconds; 0 if the node knows none
	Term  uint64 // the term of the leader that Floor is from

	// When the leader sent the request and received the response, by its own monotonic clock.
	Sent, Received time.Duration
}

// maxWall limits a wall clock to about the year 10889, so that calculations cannot overflow.
const maxWall = int64(1) << 48

// wallRange returns the earliest and the latest time of day that are possible now, in microseconds,
// while the clocks of a majority of the voters are right. It returns false if fewer than a majority
// answered.
func wallRange(answers []Answer, voters int, now time.Duration) (low, high int64, ok bool) {
	wrong := voters / 2 // clocks that may be wrong
	if len(answers) <= wrong {
		return 0, 0, false
	}
	var lows, highs []int64
	for _, a := range answers {
		wall := min(max(a.Wall, 0), maxWall) * 1000
		lows = append(lows, wall+(now-a.Received).Microseconds())
		highs = append(highs, wall+(now-a.Sent).Microseconds())
	}
	slices.Sort(lows)
	slices.Sort(highs)
	return lows[len(lows)-1-wrong], highs[wrong], true
}

// running returns the least that the latest leader's time can be now, in microseconds. It returns 0
// if no voter remembers the leader of the term of the table's last entry or a later leader.
func running(answers []Answer, term uint64, now time.Duration) int64 {
	latest := int64(0)
	for _, a := range answers {
		if a.Floor == 0 || a.Term < term {
			continue
		}
		if a.Term > term {
			latest, term = 0, a.Term
		}
		latest = max(latest, a.Floor*1000+slowest(now-a.Received))
	}
	return latest
}

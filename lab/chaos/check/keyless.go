package check

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/shop"
)

const (
	maxSharing  = 2 * time.Second        // twice the limit of spec §4.1
	maxProbeGap = 100 * time.Millisecond // how much of the time between two probes counts toward maxSharing
)

// keyless checks the payments without a key (spec §4.1).
//
// It measures the sharing from an attempt's second response, which proves that the cluster has stored the result. The first
// one does not, because a gateway also responds if that write is delayed.
func (c *checker) keyless(ledger []shop.Entry) {
	orders, received := map[string]bool{}, map[int][]int64{}
	for _, p := range c.Payments {
		if orders[p.Order] = p.Keyless; !p.Keyless || p.Code != "" {
			continue
		}
		var e shop.Entry
		if p.Receipt > 0 && p.Receipt <= len(ledger) {
			e = ledger[p.Receipt-1]
		}
		switch times := received[p.Receipt]; {
		case e.Order != p.Order || e.Account != p.Account || e.Declined != (p.Status == http.StatusPaymentRequired):
			c.add(Keyless, p.Key, "%s received status %d, but the ledger has %+v", p.Account, p.Status, e)
		case len(times) > 1 && c.workingTime(times[1], p.Sent) > maxSharing && !c.hadWrongClock(p):
			c.add(Keyless, p.Key, "got a replay of receipt %d, but began %.1f s after the first one", p.Receipt, time.Duration(p.Sent-times[1]).Seconds())
		}
		received[p.Receipt] = append(received[p.Receipt], p.At)
	}
	for _, e := range ledger {
		if orders[e.Order] && e.Key != "" {
			c.add(Keyless, e.Order, "the shop received the key %s", e.Key)
		}
	}
}

// workingTime returns how long the cluster acknowledged new writes between two times. Without writes, its time can stand still.
func (c *checker) workingTime(begin, end int64) (total time.Duration) {
	for _, p := range c.Probes {
		if p.Sent > begin && p.Acked < end {
			total, begin = total+min(time.Duration(p.Acked-begin), maxProbeGap), p.Acked
		}
	}
	return total
}

// hadWrongClock reports whether a payment overlaps the fault of a clock. A node that lags replays by its own clock (spec §3.4).
func (c *checker) hadWrongClock(p history.Payment) bool {
	return slices.ContainsFunc(c.Faults, func(f history.Fault) bool {
		return f.Begin < p.At && p.Sent < f.End && strings.Contains(strings.Join(f.Names, ","), "clock-")
	})
}

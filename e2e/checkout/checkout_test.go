//go:build e2e && linux

package checkout

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/lab/testenv"
)

// wavesAtOnce limits the kills that can hit one checkout. After five, it would rightly wait for a person.
const wavesAtOnce = 3

// checkoutKill says what is killed when a checkout whose customer never retries reaches a point. That hits the other
// checkouts at random points.
type checkoutKill struct {
	point     string
	instances int // 1 is the one that runs this checkout
	leader    bool
}

func atEachPoint(instances int, leader bool) (kills []checkoutKill) {
	for _, point := range checkoutPoints {
		kills = append(kills, checkoutKill{point, instances, leader})
	}
	return kills
}

// shopCrash is a kill of an instance.
type shopCrash struct {
	instance *shopInstance
	at       onced.Instant
}

// sell sends a wave of checkouts for each kill, and verifies them. It fails if a wave does not reach the point of its kill.
func (s *checkoutShop) sell(kills []checkoutKill, form rig.Form) evidence {
	var crashes []shopCrash
	for group := range slices.Chunk(kills, wavesAtOnce) {
		for _, kill := range group {
			crashes = append(crashes, s.wave(kill, form.Pick(15, 33))...)
		}
		s.settle(s.orders...)
		s.T.Logf("%d checkouts after the kills %+v", len(s.orders), group)
	}
	seen := s.verify()
	s.T.Logf("counted in %s, with seed %d, lease %s, timeout %s: from a crash to the finished order, without a retry: %s\n%s",
		s.T.Name(), s.seed, s.lease, s.timeout, s.recoveryTimes(crashes), seen)
	return seen
}

// wave starts checkouts, and returns when the killed processes are running again. Of ten cards, one is declined. Of three
// customers, one retries, and some of those also click twice.
func (s *checkoutShop) wave(kill checkoutKill, size int) (crashes []shopCrash) {
	orders, leader := make([]*checkoutOrder, size), s.AwaitLeader()
	var victims []string
	for i := range orders {
		order := s.newOrder()
		orders[i], order.instance, order.retries = order, s.instances[s.random.IntN(2)], i%3 == 2
		if i%10 == 8 {
			order.Card = "declined"
		}
		if i%9 == 5 {
			order.results = make([]checkoutResult, 2)
		}
		if !order.retries {
			victims = append(victims, order.ID)
		}
	}
	trap := s.trap(kill.point, victims[s.random.IntN(len(victims)*3/4):], func(holder *shopInstance) {
		for _, instance := range s.instances {
			if kill.instances == 2 || kill.instances == 1 && instance == holder {
				instance.Kill()
				crashes = append(crashes, shopCrash{instance, onced.InstantOf(time.Now())})
			}
		}
		if kill.leader {
			leader.Kill()
		}
	})
	for _, order := range orders {
		s.buy(order)
		// On a busy machine, the kill would otherwise hit most checkouts before their reserve.
		for range 50 {
			if time.Sleep(15 * time.Millisecond); s.wasReserved(order.ID) || len(trap) > 0 {
				break
			}
		}
	}
	s.await(trap)
	s.revive(s.instances...)
	if kill.leader {
		s.StartNodes(leader)
	}
	return crashes
}

// recoveryTimes describes the times from the crash of a first attempt to the end of its checkout. They include later crashes.
func (s *checkoutShop) recoveryTimes(crashes []shopCrash) string {
	var times []time.Duration
	for _, o := range s.orders {
		i := slices.IndexFunc(crashes, func(c shopCrash) bool {
			return c.instance == o.instance && o.record.CreatedAt <= c.at && c.at < o.record.CompletedAt
		})
		if i >= 0 && !o.retries && o.record.Attempt > 1 {
			times = append(times, o.record.CompletedAt.Time().Sub(crashes[i].at.Time()).Round(100*time.Millisecond))
		}
	}
	n := len(times)
	if n == 0 {
		s.T.Fatal("no checkout was resumed after a crash")
	}
	slices.Sort(times)
	return fmt.Sprintf("median %s, p99 %s, max %s (%d checkouts)", times[n/2], times[n*99/100], times[n-1], n)
}

func testCheckout(t *testing.T, form rig.Form) {
	testenv.Processes(t)
	server := startShopDatabase(t)
	kills := []checkoutKill{{"before stock", 1, false}, {"at the start of charge", 1, false}, {"at the end of charge", 1, true}}
	if form == rig.Long {
		kills = slices.Concat(atEachPoint(1, false), atEachPoint(0, true), atEachPoint(2, true),
			slices.Repeat([]checkoutKill{{"during charge", 2, false}}, 5))
	}
	for seed := range seeds.All(t, 1) {
		settings := shopSettings{lease: 2 * time.Second, timeout: 5 * time.Second, seed: uint64(seed)}
		inEachLanguage(t, server, settings, func(s *checkoutShop) {
			s.run("kills", func(s *checkoutShop) {
				if missing := s.sell(kills, form).missing(form); len(missing) > 0 {
					testenv.Inconclusive(s.T, "the kills have not caused: %s", strings.Join(missing, "; "))
				}
			})
			for _, c := range checkoutCases {
				if form == rig.Long || !c.slow {
					s.run(c.name, c.run)
				}
			}
		})
	}
}

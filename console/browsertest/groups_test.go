package browsertest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/onced/onced"
)

// TestGroups verifies that a group counts more keys than the page has loaded.
func TestGroups(t *testing.T) { testGroups(t, 5, "250 keys") }

// testGroups lets each of 50 callers leave keys unknown. want is their total, as the page shows it.
func testGroups(t *testing.T, perCaller int, want string) {
	c, b := startCluster(t), startBrowser(t)
	leaveUnknown := func(key, route, reason string) {
		h, err := holder{c: c, id: onced.ID{Key: onced.Key(key)}}.post("reserve", object{"fingerprint": "", "route": route})
		if err == nil {
			_, err = h.post("complete", object{"token": h.Token, "outcome": "unknown", "reason": reason})
		}
		if err != nil {
			t.Error(err)
		}
	}
	leaveUnknown("refund", "POST /refund", "<img src=x>")
	var callers sync.WaitGroup
	for caller := range 50 {
		callers.Go(func() {
			for i := range perCaller {
				leaveUnknown(fmt.Sprint("order-", caller, "-", i), "POST /charge", fmt.Sprintf("read tcp 127.0.0.1:%d: connection reset", 40000+i))
			}
		})
	}
	callers.Wait()

	b.signIn(c.URLs()[0], c.operator)
	b.click("nav a", "Unknown outcomes")
	b.waitText(".groups li", want+" · POST /charge")
	b.waitTexts(".groups li p", "read tcp *: connection reset", "<img src=x>")
	b.waitText(".groups li code", "onced keys list --all-tenants --group ")
	b.screenshot("groups")
}

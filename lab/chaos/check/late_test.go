package check

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/chaos/history"
)

func wantLate(t *testing.T, h *history.History, want string) {
	t.Helper()
	found := All(h, nil, nil)
	if want == "" && len(found) == 0 {
		return
	}
	if want == "" || len(found) != 1 || found[0].Check != Late || !strings.Contains(found[0].Text, want) {
		t.Errorf("got %v, want %q", found, want)
	}
}

func TestLateReserves(t *testing.T) {
	const (
		same, otherRequest, otherKey = history.SameRequest, history.OtherRequest, history.OtherKey
		runs, replays, expired       = history.Reserved, history.Replayed, "key_expired"
		endOfMemory                  = 30*day + day/2
	)
	noon := time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC)
	success, decline := history.OldKey{Retention: day}, history.OldKey{Retention: day, Declined: true}
	for i, tc := range []struct {
		key    history.OldKey
		age    time.Duration
		kind   history.LateKind
		result string
		want   string
	}{
		{success, day / 2, same, replays, ""},
		{success, day / 2, same, expired, "during the retention"},
		{decline, day / 2, same, runs, "during the retention"},
		{success, day - time.Second, same, expired, ""}, // The cluster's time is ahead.
		{success, day + time.Second, same, replays, ""}, // It is behind.
		{success, day, same, runs, "it is remembered"},
		{success, day, same, "idempotency_conflict", "it is remembered"},
		{success, endOfMemory - 1, same, expired, ""},
		{success, endOfMemory - 1, same, runs, "it is remembered"},
		{success, endOfMemory, same, runs, ""},
		{success, endOfMemory, same, expired, "not remembered"},
		{decline, day, same, runs, ""},
		{decline, day, same, expired, "not remembered"},
		{history.OldKey{Retention: day - 1}, day, same, expired, "not remembered"},
		{history.OldKey{Retention: 30 * day}, 30 * day, same, expired, "not remembered"},
		{success, day, otherRequest, runs, ""},
		{success, day, otherRequest, expired, "is unused"},
		{success, day, otherRequest, replays, "is unused"},
		{success, day, otherRequest, "idempotency_conflict", "is unused"},
		{success, day, otherKey, "guard_already_done", ""},
		{success, day, otherKey, runs, "is done"},
		{decline, day, otherKey, runs, ""},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			tc.key.CompletedAt = noon
			r := history.LateReserve{OldKey: tc.key, Kind: tc.kind, Result: tc.result, Received: noon.Add(tc.age)}
			wantLate(t, &history.History{LateReserves: []history.LateReserve{r}}, tc.want)
		})
	}
}

func TestOnlyOldKeysExpire(t *testing.T) {
	old := []history.OldKey{{Key: "old"}}
	wantLate(t, &history.History{OldKeys: old, ExpiredKeys: []string{"old"}}, "")
	wantLate(t, &history.History{OldKeys: old, ExpiredKeys: []string{"new"}}, "the key is new")
}

func TestImportOfOldKeyMustSucceed(t *testing.T) {
	wantLate(t, &history.History{OldKeys: []history.OldKey{{Refusal: "invalid_request"}}}, "its import failed")
}

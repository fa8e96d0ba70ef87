package clients

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/access"
)

// A campaign cannot wait for a day. So these clients import records that were completed long ago, and retry them while their
// retention ends (spec §3.21).

const (
	day = 24 * time.Hour
	// oldKeyInterval is the time between two imports, so that retentions end during every fault.
	oldKeyInterval = 250 * time.Millisecond
	// retryPause is the longest time between two retries. Some must arrive between the end of a record and its deletion.
	retryPause = 200 * time.Millisecond
)

// oldKeyKinds take turns. The retention of a key ends at endsIn from its import, which can be in the past.
var oldKeyKinds = []struct {
	history.OldKey
	endsIn time.Duration
}{
	{history.OldKey{Retention: day}, time.Second},
	{history.OldKey{Retention: day, OncePer: true}, time.Second},
	{history.OldKey{Retention: day, Declined: true}, time.Second},
	{history.OldKey{Retention: 29 * day}, time.Second},
	{history.OldKey{Retention: day - time.Hour}, time.Second},
	{history.OldKey{Retention: day}, time.Hour},
	{history.OldKey{Retention: day, OncePer: true}, -28 * day},
	{history.OldKey{Retention: day}, -31 * day},
}

// retryLate imports old keys until ctx ends, and retries each of them.
func (c *Clients) retryLate(ctx context.Context, _ int, random *rand.Rand) {
	var callers sync.WaitGroup
	defer callers.Wait()
	for n := 0; ctx.Err() == nil; n++ {
		kind := oldKeyKinds[n%len(oldKeyKinds)]
		l := &lateCaller{Clients: c, key: kind.OldKey, random: rand.New(rand.NewPCG(random.Uint64(), 0))}
		l.key.Key = fmt.Sprintf("%s-old-%d", c.Prefix, n)
		l.key.CompletedAt = time.Now().Add(kind.endsIn - kind.Retention).Truncate(time.Millisecond)
		callers.Go(func() { l.run(ctx) })
		harness.Sleep(ctx, oldKeyInterval)
	}
}

// RepeatOldKeys retries each old key that was refused during the faults, to show that they have not made the cluster forget it.
func (c *Clients) RepeatOldKeys() {
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	random := rand.New(rand.NewPCG(c.Seed, 0))
	for _, k := range c.History.OldKeys {
		if slices.Contains(c.History.ExpiredKeys, k.Key) {
			l := &lateCaller{Clients: c, key: k, random: random}
			l.retry(ctx)
		}
	}
}

// lateCaller sends the calls for one old key.
type lateCaller struct {
	*Clients
	key    history.OldKey
	random *rand.Rand
}

func (l *lateCaller) run(ctx context.Context) {
	if !l.importKey(ctx) {
		return
	}
	result := l.retry(ctx)
	endsSoon := time.Until(l.key.ExpiresAt()) < time.Minute
	for endsSoon && result == history.Replayed {
		harness.Sleep(ctx, upTo(l.random, retryPause))
		result = l.retry(ctx)
	}
	if result == string(onced.CodeKeyExpired) {
		l.reserve(ctx, history.OtherRequest, l.key.Key, object{"fingerprint": "other"})
		l.retry(ctx)
	}
}

// persist posts to random nodes until one decides. It reports false if ctx ends first.
func (l *lateCaller) persist(ctx context.Context, path string, header http.Header, body object) (response, bool) {
	for ctx.Err() == nil {
		try, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		r := l.send(try, http.MethodPost, l.APIs[l.random.IntN(len(l.APIs))]+path, header, body)
		cancel()
		if !r.undecided() {
			return r, true
		}
		harness.Sleep(ctx, upTo(l.random, retryPause))
	}
	return response{}, false
}

// request returns the fields that an import and a reserve of the key's request have in common.
func (l *lateCaller) request() object {
	fields := object{"fingerprint": "f"}
	if l.key.OncePer {
		fields["labels"] = object{"order": l.key.Key}
		fields["once_per"] = object{"label": "order", "name": "ship"}
	}
	return fields
}

// importKey reports whether the cluster has acknowledged the import.
func (l *lateCaller) importKey(ctx context.Context) bool {
	status := http.StatusOK
	if l.key.Declined {
		status = http.StatusPaymentRequired
	}
	item := l.request()
	item["tenant"], item["key"], item["state"] = "default", l.key.Key, "completed"
	item["created_at"], item["expires_at"] = l.key.CompletedAt, l.key.ExpiresAt()
	item["response"] = object{"status": status}
	header := bearer(access.Operator)
	header.Set(wire.ServiceHeader, onced.DefaultService)
	r, isDecided := l.persist(ctx, "/v1/import", header, object{"items": []object{item}})
	if !isDecided {
		return false
	}
	if r.status != http.StatusOK {
		l.key.Refusal = fmt.Sprintf("%d %s", r.status, r.raw)
	}
	l.History.Add(func(h *history.History) { h.OldKeys = append(h.OldKeys, l.key) })
	return l.key.Refusal == ""
}

// retry repeats the key's request, and returns the result. If the request has once_per, another key tries first.
func (l *lateCaller) retry(ctx context.Context) string {
	if l.key.OncePer {
		l.reserve(ctx, history.OtherKey, l.key.Key+"-again", l.request())
	}
	return l.reserve(ctx, history.SameRequest, l.key.Key, l.request())
}

// reserve records the result of a reserve, and completes a reservation. It returns "" if ctx ends before a decision.
func (l *lateCaller) reserve(ctx context.Context, kind history.LateKind, key string, body object) string {
	body["owner"] = fmt.Sprint("late-", l.random.Uint64())
	r, isDecided := l.persist(ctx, "/v1/keys/"+key+"/reserve", bearer(access.Default), body)
	if !isDecided {
		return ""
	}
	late := history.LateReserve{OldKey: l.key, Kind: kind, Result: cmp.Or(r.Code, r.Outcome), Received: time.Now()}
	l.History.Add(func(h *history.History) { h.LateReserves = append(h.LateReserves, late) })
	if late.Result == history.Reserved {
		completion := object{"token": r.Token, "response": object{"status": http.StatusOK}}
		l.persist(ctx, "/v1/keys/"+key+"/complete", bearer(access.Default), completion)
	}
	return late.Result
}

// noteExpired records the key of a request that has failed with key_expired.
func (c *Clients) noteExpired(key string, code onced.Code) {
	if code == onced.CodeKeyExpired {
		c.History.Add(func(h *history.History) { h.ExpiredKeys = append(h.ExpiredKeys, key) })
	}
}

// keyOf returns the key of a request to a node or a gateway, or its path if it has none.
func keyOf(r *http.Request) string {
	if rest, ok := strings.CutPrefix(r.URL.Path, "/v1/keys/"); ok {
		key, _, _ := strings.Cut(rest, "/")
		return key
	}
	return cmp.Or(r.Header.Get(onced.KeyHeader), r.URL.Path)
}

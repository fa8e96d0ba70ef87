package cluster_test

import (
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

func TestLongOutageRefusesOnlyNewKeys(t *testing.T) {
	const timeout = 10 * time.Second
	inVirtualTime(t, func(c *cluster.Config) { c.RequestTimeout = timeout }, func(c *virtualCluster) {
		t, leader := c.t, c.leader()
		n := c.nodes[(leader+1)%3]
		reserve := func(r onced.ReserveRequest) func() error {
			return func() error {
				_, err := n.Reserve(t.Context(), r)
				return err
			}
		}
		set := func(key string, conditions redistable.ValueConditions) func() error {
			return func() error {
				writes := []redistable.ValueWrite{{Key: key, Action: redistable.SetValue, If: conditions}}
				_, err := n.WriteValues(t.Context(), redistable.WriteValuesRequest{Tenant: "t", Scope: "0", Writes: writes})
				return err
			}
		}
		store := func(id onced.ID) func() error {
			return func() error {
				item := admin.Item{ID: id, State: onced.StateCompleted, Response: &onced.Response{Status: 200}, ExpiresAt: onced.InstantOf(time.Now().Add(time.Hour))}
				_, err := n.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{item}})
				return err
			}
		}
		running := onced.ReserveRequest{ID: id("running"), Owner: "o", Lease: time.Minute, Steps: true, Timeout: time.Minute}
		held, err := n.Reserve(t.Context(), running)
		c.must(err)
		c.must(set("locked", redistable.IfAbsent)())
		time.Sleep(time.Second) // The follower applies the entries.
		c.cutOff((leader + 2) % 3)
		c.cutOff(leader)

		time.Sleep(timeout - time.Second)
		var waiting sync.WaitGroup
		await := func(name string, call func() error) {
			waiting.Go(func() {
				if err := call(); err != nil {
					t.Errorf("%s did not wait for the majority: %v", name, err)
				}
			})
		}
		await("a new key within the timeout", reserve(onced.ReserveRequest{ID: id("early")}))

		time.Sleep(3 * time.Second)
		for name, call := range map[string]func() error{
			"a new key":               reserve(onced.ReserveRequest{ID: id("new"), Wait: 30 * time.Second}),
			"a payment without a key": reserve(onced.ReserveRequest{ID: stored.NoteID(stored.KeylessNote, id("new"))}),
			"an import":               store(id("imported")),
			"a new lock":              set("new", redistable.IfAbsent),
		} {
			began := time.Now()
			if err := call(); err == nil || onced.AsProblem(err).Refused != "no_leader" || time.Since(began) > 0 {
				t.Errorf("%s: got %v after %v, want a refusal at once", name, err, time.Since(began))
			}
		}
		await("a repeated reserve", reserve(running))
		await("a step", reserve(onced.ReserveRequest{
			ID:      onced.ID{Tenant: running.Tenant, Scope: onced.StepScope, Key: stored.StepKey(held.StepSeed, "charge")},
			Step:    &onced.Step{Name: "charge", Key: running.Key, Scope: running.Scope, Token: held.Record.Token},
			Timeout: time.Second,
		}))
		await("a holder's redirect", reserve(onced.ReserveRequest{ID: stored.NoteID(stored.RedirectNote, running.ID)}))
		await("a notification", store(stored.NoteID("event", running.ID)))
		await("a repeated lock", set("locked", redistable.IfAbsent))
		await("a result beside its lock", set("result", 0))
		time.Sleep(time.Second)

		c.net.Heal()
		time.Sleep(2 * time.Second)
		c.must(reserve(onced.ReserveRequest{ID: id("new")})())
		waiting.Wait()
	})
}

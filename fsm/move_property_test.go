//go:build exhaustive

package fsm_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/seeds"
)

// movedKey is a client that always sends the same request.
type movedKey struct {
	onced.ReserveRequest
	order string
}

var movedSteps = []string{"stock", "card", "wallet"}

func newMovedKey(rng *rand.Rand, key, scope string) movedKey {
	k := movedKey{order: fmt.Sprint("secret-order-", rng.IntN(2))}
	k.ReserveRequest = onced.ReserveRequest{
		ID: onced.ID{Tenant: "t", Scope: scope, Key: onced.Key(key)}, Fingerprint: "secret-request", Request: "POST /secret", Route: "POST /pay",
		Lease: 10 * time.Second, Timeout: time.Second, Retention: 10 * time.Minute, Tombstone: time.Duration(rng.IntN(2)) * time.Minute,
	}
	k.Subject = &onced.Subject{Labels: map[string]string{"order": k.order}}
	switch rng.IntN(5) {
	case 0:
		k.Subject = nil
	case 1:
		k.Subject.OneAtATime = onced.Guard{Label: "order", Name: "pay"}
	case 2:
		k.Subject, k.Pays = nil, &onced.Payment{Order: []string{k.order}, Proof: rng.IntN(2) == 0}
	default:
		k.Subject.OncePer = onced.Guard{Label: "order", Name: "pay"}
	}
	switch kind := rng.IntN(7); {
	case kind == 0 && k.Pays == nil:
		k.OnLapse = onced.Retry
	case kind == 1:
		k.Lookup = &onced.Lookup{ByAccount: true}
	case kind == 2 || kind == 3:
		k.Steps = true
	case kind == 4:
		k.Steps, k.Operation = true, &onced.Call{Name: "checkout", Account: "secret-account", Input: `"secret"`}
	}
	return k
}

// movedCluster is a table with a clock.
type movedCluster struct {
	t     *testing.T
	table *fsmtest.Table
	now   int64
}

func (c *movedCluster) clone() *movedCluster { return &movedCluster{c.t, c.table.Clone(), c.now} }

func (c *movedCluster) run(cmd *command.Command) fsm.Result {
	c.now++
	results, err := fsm.Apply(c.table, 1, &command.Entry{Version: fsm.Version, StampMs: c.now, Commands: []*command.Command{cmd}})
	if err != nil {
		c.t.Fatal(err)
	}
	return results[0]
}

func (c *movedCluster) row(id onced.ID) *fsm.Row {
	row, _ := c.table.Row(id)
	if row.StateAt(c.now) == onced.StateAbsent {
		return nil
	}
	return row
}

// reserve answers the questions of a reserve: the key was not executed, and the order has the given status.
func (c *movedCluster) reserve(r onced.ReserveRequest, status onced.OrderStatus) (result fsm.Result) {
	for range 3 {
		r.Owner = fmt.Sprint("owner-", c.now, r.OwnerSuffix)
		switch result = c.run(fsm.ReserveCommand(r.WithDefaults())); result.Outcome {
		case fsm.OutcomeAsk:
			c.run(fsm.AnswerCommand(onced.AnswerRequest{ID: r.ID, Token: fsm.QuestionOf(r.ID, result.Row).Token, NotExecuted: true}))
		case fsm.OutcomeAskOrder:
			r.Pays = new(*r.Pays)
			r.Pays.Answer = onced.OrderAnswer{Token: fsm.QuestionOf(r.ID, result.Row).Token, Status: status}
		default:
			return result
		}
	}
	return result
}

func (k movedKey) step(name string, token uint64) onced.ReserveRequest {
	r := onced.ReserveRequest{
		ID:   onced.ID{Tenant: "t", Scope: onced.StepScope, Key: stored.StepKey(stored.StepSeed(k.ID, k.WithDefaults().Fingerprint), name)},
		Step: &onced.Step{Name: name, Scope: k.Scope, Key: k.Key, Token: onced.Token(token)}, Lease: k.Lease, Timeout: k.Timeout,
	}
	switch name {
	case "stock":
		r.OnLapse = onced.Retry
	case "card":
		r.Lookup = &onced.Lookup{ByAccount: true}
	}
	if name != "stock" && k.Operation != nil {
		r.Pays = k.Pays
	}
	return r
}

// act does one random thing that a client, an operator, or time does to a key.
func (c *movedCluster) act(rng *rand.Rand, k movedKey) {
	id, op := k.ID, c.row(k.ID)
	status := []onced.OrderStatus{onced.OrderUnpaid, onced.OrderUnpaid, onced.OrderFailed, onced.OrderPaid}[rng.IntN(4)]
	response := &onced.Response{Status: []int{201, 201, 402}[rng.IntN(3)], Body: fmt.Append(nil, "secret-", c.now)}
	if op == nil || rng.IntN(6) == 0 {
		k.OwnerSuffix = stored.TagMark + strings.Repeat("a", stored.TagLength)
		c.reserve(k.ReserveRequest, status)
		return
	}
	token := op.Token
	if k.Steps && op.IsOpen() && rng.IntN(4) > 0 {
		r := k.step(movedSteps[rng.IntN(len(movedSteps))], token)
		if c.reserve(r, status); c.row(r.ID) == nil {
			return
		}
		id, token = r.ID, c.row(r.ID).Token
	}
	switch t := onced.Token(token); rng.IntN(20) {
	case 0, 1, 2, 3, 4, 5, 6:
		c.run(fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: t, Response: response}))
	case 7:
		c.run(fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: t, Unknown: true, Reason: "secret"}))
	case 8, 9, 10:
		c.run(fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: t}))
	case 11:
		c.run(fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: t, Response: []*onced.Response{nil, response}[rng.IntN(2)]}))
	case 12:
		c.run(fsm.AllowCommand(onced.AllowRequest{ID: id, Token: t}))
	case 13:
		c.run(eraseCommand(k.ID))
	case 14:
		c.run(fsm.ForgetCommand(onced.ForgetRequest{ID: k.ID}, onced.Token(op.Token)))
	case 15:
		c.run(fsm.RenewCommand(onced.RenewRequest{ID: id, Token: t, Checkpoint: fmt.Appendf(nil, `"secret-%d"`, c.now)}))
	case 16:
		c.now += []int64{60_000, 300_000}[rng.IntN(2)]
		c.run(&command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 100}}})
	default:
		c.now += 15_000
	}
}

// export returns the items as they arrive through a file.
func (c *movedCluster) export() (items []admin.Item) {
	for _, id := range c.table.IDs() {
		if row := c.row(id); row != nil {
			item, err := fsm.ExportRow(id, row, c.now)
			if err == nil {
				item, _, err = wire.DecodeLine(wire.EncodeItem(item))
			}
			if err != nil || item.Validate() != nil {
				c.t.Fatalf("exporting %s: %v, %v", wire.EncodeItem(item), err, item.Validate())
			}
			items = append(items, item)
		}
	}
	return items
}

// effects returns what a request runs on a copy of the cluster: its key, or the steps that it tries one after another.
// An operator resumes a named operation.
func (c *movedCluster) effects(k movedKey, status onced.OrderStatus) (ran []string) {
	c = c.clone()
	if op := c.row(k.ID); op != nil && k.Operation != nil {
		c.run(fsm.ResolveCommand(onced.ResolveRequest{ID: k.ID, Token: onced.Token(op.Token), Resume: true}))
	}
	result := c.reserve(k.ReserveRequest, status)
	if result.Outcome != fsm.OutcomeReserved {
		return nil
	}
	if !k.Steps {
		return []string{"the operation"}
	}
	for _, name := range movedSteps {
		if c.clone().reserve(k.step(name, result.Row.Token), status).Outcome == fsm.OutcomeReserved {
			ran = append(ran, name)
		}
	}
	return ran
}

// TestMovedKeysKeepTheirMeaning exports a random history, and imports it into a cluster that is empty, or was restored from an
// earlier point of that history.
func TestMovedKeysKeepTheirMeaning(t *testing.T) {
	for seed := range seeds.All(t, 1000) {
		rng := rand.New(rand.NewPCG(uint64(seed), 0))
		var keys []movedKey
		for i := range 3 { // Steps are exported after the one scope, and before the other.
			keys = append(keys, newMovedKey(rng, fmt.Sprint(i), []string{"", "route"}[rng.IntN(2)]))
		}
		source := &movedCluster{t, fsmtest.NewTable(), 1_800_000_000_000}
		play := func() {
			for range rng.IntN(30) {
				source.act(rng, keys[rng.IntN(len(keys))])
			}
		}
		play()
		backup, earlier := source.table.Clone(), source.export()
		play()
		source.now += 20_000 // The services have stopped.
		target := &movedCluster{t, fsmtest.NewTable(), source.now}
		isRestored := seed%3 > 0
		if isRestored {
			target.table = backup
			backup.PutMeta(backup.Meta().WithGap(routelist.GapRestore))
		}
		fail := func(format string, args ...any) {
			t.Helper()
			for _, items := range [][]admin.Item{earlier, source.export(), target.export()} {
				var lines []byte
				for _, item := range items {
					lines = append(append(lines, '\n'), wire.EncodeItem(item)...)
				}
				t.Logf("%s", lines)
			}
			t.Fatalf("ONCED_SEED=%d, after the keys of the backup, the source, and the target: %s", seed, fmt.Sprintf(format, args...))
		}
		items := source.export()
		for round := range 2 {
			outcomes, _ := fsm.ImportResult(target.run(fsm.ImportCommand(admin.ImportRequest{Items: items})))
			for i, outcome := range outcomes {
				if outcome == admin.ImportConflict || round == 1 && outcome != admin.ImportPresent && outcome != admin.ImportExpired {
					fail("import %d of %s has the outcome %d", round, items[i].Key, outcome)
				}
			}
		}
		if seed%3 == 2 { // The operator has all keys back.
			target.run(fsm.RoutesCommand(&command.ChangeRoutes{EndAllGaps: true}))
		}
		checkMovedRecords(source, target, keys, isRestored, fail)
		if seed%6 == 4 { // An older export must not undo anything.
			target.run(fsm.ImportCommand(admin.ImportRequest{Items: earlier}))
		}
		for _, pause := range []int64{5_000, 200_000, 400_000} {
			source.now, target.now = target.now+pause, target.now+pause
			checkMovedRequests(source, target, keys, fail)
		}
	}
}

// checkMovedRecords verifies that steps stay finished, operations unfinished, and content erased.
func checkMovedRecords(source, target *movedCluster, keys []movedKey, isRestored bool, fail func(string, ...any)) {
	for _, k := range keys {
		op := source.row(k.ID)
		if op == nil || op.StateAt(target.now) == onced.StateAbsent {
			continue
		}
		moved, erased := target.row(k.ID), target.clone()
		if op.Unfinished(source.now) && len(op.StepIDs(k.ID)) > 0 && !moved.Unfinished(target.now) {
			fail("%s is no longer unfinished", k.Key)
		}
		release := fsm.ResolveCommand(onced.ResolveRequest{ID: k.ID, Token: onced.Token(moved.Token)})
		if len(op.StepIDs(k.ID)) > 0 && target.clone().run(release).Outcome == fsm.OutcomeDone {
			fail("%s has steps, but can be released", k.Key)
		}
		if !op.IsErased() {
			erased.run(eraseCommand(k.ID))
		}
		hasAllResults := true
		for _, id := range append(op.StepIDs(k.ID), k.ID) {
			was, is := source.row(id), target.row(id)
			hasAllResults = hasAllResults && (id == k.ID || was != nil && was.Settled())
			if was.StateAt(target.now) == onced.StateCompleted && (is.StateAt(target.now) != onced.StateCompleted || !bytes.Equal(was.Response, is.Response)) {
				fail("%s of %s has lost its result", id.Key, k.Key)
			}
			if row := erased.row(id); row != nil && bytes.Contains(row.Append(nil), []byte("secret")) {
				fail("%s of %s has content after an erasure", id.Key, k.Key)
			}
		}
		if !isRestored && hasAllResults && k.Operation == nil && len(op.StepIDs(k.ID)) > 0 && op.Unfinished(source.now) && k.Subject == nil &&
			!slices.Equal(source.effects(k, onced.OrderUnpaid), target.effects(k, onced.OrderUnpaid)) && k.Pays == nil {
			fail("%s does not resume", k.Key)
		}
	}
}

// checkMovedRequests verifies that the target runs no retry, other request, or new key that the source refuses.
func checkMovedRequests(source, target *movedCluster, keys []movedKey, fail func(string, ...any)) {
	for _, k := range keys {
		otherTag, newKey := k, k
		otherTag.OwnerSuffix, newKey.Key = stored.TagMark+strings.Repeat("b", stored.TagLength), "new"
		probes := []movedKey{k, otherTag, newKey}
		if moved := target.row(k.ID); moved.Unfinished(target.now) && !moved.Imported && source.row(k.ID) == nil {
			probes = probes[2:] // An export cannot say that a restored operation is gone, so only the rules for a gap apply to it.
		}
		for _, probe := range probes {
			for _, status := range []onced.OrderStatus{onced.OrderUnpaid, onced.OrderFailed, onced.OrderPaid} {
				allowed := source.effects(probe, status)
				for _, effect := range target.effects(probe, status) {
					if !slices.Contains(allowed, effect) {
						fail("%s%s, like %s, runs %s if the order is %s; the source runs %q", probe.Key, probe.OwnerSuffix, k.Key, effect, status, allowed)
					}
				}
				if k.Pays == nil {
					break
				}
			}
		}
	}
}

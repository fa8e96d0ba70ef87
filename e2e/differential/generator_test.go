//go:build e2e

package differential

import (
	"fmt"
	"maps"
	"math/rand/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// generator writes one log. It reads the table, so that most commands have real tokens.
//
// A log consists of episodes. Each one uses a few keys, turns some choices off, and makes others frequent. That reaches
// states that need many similar commands in a row, which fixed probabilities almost never produce.
type generator struct {
	*node
	*rand.Rand
	level uint32
	rises bool // the level rises during the log
	now   int64
	sent  []*command.Command
	seen  map[string]int // counts the kinds of commands, the outcomes, and some events

	bias     map[string]int                    // the episode's factor for each choice
	family   int                               // is part of the episode's keys and orders
	keys     []onced.ID                        // of the episode
	requests map[onced.ID]onced.ReserveRequest // what a retry of each key sends
	exported []admin.Item                      // earlier states of the episode's records
}

// runLog generates and applies the log of a seed, and returns the number of its commands.
func runLog(n *node, seed int, seen map[string]int) int {
	g := &generator{
		node: n, Rand: rand.New(rand.NewPCG(uint64(seed), 0)), seen: seen, now: 1_800_000_000_000,
		level: firstLevel(seed), bias: map[string]int{}, requests: map[onced.ID]onced.ReserveRequest{},
	}
	g.rises = g.IntN(2) == 0
	finished := false
	defer func() { // It also runs after a panic.
		if !finished {
			g.t.Logf("ONCED_SEED=%d ONCED_SEEDS=1 repeats this failure at entry %d: %.3000s", seed, g.index, g.entry)
		}
	}()
	g.send(initCluster("c", pick[uint64](g, 0, 1<<40)))
	for len(g.sent) < commandsPerLog {
		g.episode()
	}
	g.invalidEntries()
	if seed%200 == 11 {
		g.tooManyRoutes()
	}
	g.close()
	finished = true
	return len(g.sent)
}

// firstLevel returns the feature level at which a log begins. Odd seeds have the release's level. Even ones count down from
// there, so that a few logs cover the latest levels.
func firstLevel(seed int) uint32 {
	if seed%2 == 1 {
		return releaseLevel
	}
	return uint32(releaseLevel - seed/2%releaseLevel)
}

// themes are biases that rarely come together by chance.
var themes = []map[string]int{
	// Named operations pay their orders after a resume.
	{"named": 3, "pays": 3, "labels": 0, "unfinished": 3, "ask": 3, "crash": 2, "operate": 2, "resume": 3, "import": 0, "erase": 0},
	// Named operations meet gaps and imports.
	{"named": 3, "pays": 1, "unfinished": 1, "gap": 3, "operate": 3, "resume": 2, "export": 3, "wait": 1},
	// Answers about orders settle unknown payments.
	{"named": 0, "steps": 0, "pays": 3, "unknown in ": 2, "paid": 1, "wait": 3, "end": 1, "observe": 1, "import": 0},
	// Guards meet operations with steps.
	{"named": 0, "steps": 3, "labels": 3, "across accounts": 2, "unfinished": 1, "decline": 2},
	// Lookups and late holders settle unknown records.
	{"named": 0, "steps": 0, "pays": 0, "labels": 3, "lookup": 1, "crash": 4, "ask": 3, "observe": 3, "gateway": 2, "routes": 1},
}

func (g *generator) episode() {
	clear(g.bias)
	if g.IntN(2) == 0 {
		maps.Copy(g.bias, pick(g, themes...))
	}
	if g.keys == nil || g.IntN(4) > 0 {
		g.family, g.keys, g.exported = g.family+1, nil, nil
		for i := range pick(g, 1, 2, 2, 3, 6) {
			id := onced.ID{Tenant: either(g, "other tenant", 20, "t1", "t0"), Key: onced.Key(fmt.Sprint("k", g.family, "-", i))}
			id.Scope = either(g, "scope", 6, pick(g, "s", stored.InternalScope), "")
			g.keys = append(g.keys, id)
		}
	}
	g.act(g.IntN(30))
	if g.rises && g.IntN(8) == 0 {
		g.level = min(g.level+pick[uint32](g, 1, 1, 2, 5), releaseLevel)
	}
	if g.IntN(8) == 0 {
		g.restore()
	} else if g.IntN(100) == 0 {
		g.exceedLimit(pick(g, g.keys...))
	}
	g.act(g.IntN(60))
}

// act runs a number of random actions.
func (g *generator) act(count int) {
	actions := []struct {
		name    string
		level   uint32
		percent int
		run     func(onced.ID)
	}{
		{"call", 1, 100, g.call}, {"end", 1, 25, g.end}, {"renew", 1, 8, g.renew}, {"wait", 1, 30, g.wait},
		{"step", fsm.LookupLevel, 15, g.step}, {"ask", fsm.LookupLevel, 25, g.ask}, {"answer", fsm.LookupLevel, 5, g.answer},
		{"operate", 1, 20, g.operate}, {"erase", fsm.SecretsLevel, 4, g.erase}, {"sweep", 1, 8, g.sweep},
		{"export", 1, 15, g.export}, {"import", fsm.ImportLevel, 15, g.importItems}, {"values", 2, 6, g.values},
		{"routes", fsm.RouteLevel, 10, g.changeRoutes}, {"gap", fsm.RouteLevel, 4, g.changeGap},
		{"maintain", 1, 2, g.maintain}, {"resend", 1, 6, g.resend}, {"view", 1, 25, g.view}, {"idle", fsm.OrderLevel, 2, g.retryIdle},
		{"pass on", fsm.NamedLevel, 10, g.passOn}, {"supply", fsm.LookupLevel, 8, g.supplyResult}, {"fail", fsm.OrderLevel, 8, g.failPayment},
		{"start gap", fsm.RouteLevel, 3, g.startGap},
	}
	for count > 0 {
		if a := pick(g, actions...); g.from(a.level, a.name, a.percent) {
			a.run(pick(g, g.keys...))
			count--
		}
	}
}

// interrupt sometimes lets other callers act between two commands of one caller.
func (g *generator) interrupt() {
	if g.chance("interrupt", 4) {
		g.act(1)
	}
}

// chance makes a choice. The episode's bias for the name scales its probability, unless that is 100 percent.
func (g *generator) chance(name string, percent int) bool {
	if _, ok := g.bias[name]; !ok {
		g.bias[name] = pick(g, 0, 0, 1, 1, 3)
	}
	return percent == 100 || g.IntN(100) < percent*g.bias[name]
}

// from is like chance for something that needs a feature level.
func (g *generator) from(level uint32, name string, percent int) bool {
	return g.level >= level && g.chance(name, percent)
}

func pick[T any](g *generator, values ...T) T { return values[g.IntN(len(values))] }

func either[T any](g *generator, name string, percent int, rare, usual T) T {
	if g.chance(name, percent) {
		return rare
	}
	return usual
}

// send applies one entry, and returns the result of its first command.
func (g *generator) send(commands ...*command.Command) fsm.Result {
	g.now += either(g, "slow", 20, pick[int64](g, 1, 100, 500, 1000), 0)
	if g.chance("deadline", 1) {
		commands[0].NotAfterMs = g.now - g.Int64N(2)
	}
	stamp := g.now - either[int64](g, "old stamp", 1, 500, 0)
	results := g.apply(&command.Entry{Version: g.level, StampMs: stamp, LagMs: g.Int64N(3) - 1, Commands: commands})
	for i, c := range commands {
		g.seen[string(c.ProtoReflect().WhichOneof(kinds).Name())]++
		g.seen[results[i].Outcome.String()]++
	}
	g.sent = append(g.sent, commands...)
	return results[0]
}

// resend repeats recent commands in one entry.
func (g *generator) resend(onced.ID) {
	commands := []*command.Command{}
	for range 1 + g.IntN(3) {
		if c := pick(g, g.sent[max(0, len(g.sent)-pick(g, 1, 5, 30)):]...); c.GetExpire() == nil {
			commands = append(commands, c)
		}
	}
	if len(commands) > 0 {
		g.send(commands...)
	}
}

// wait lets time pass, often until a deadline of the record, or a millisecond before or after that.
func (g *generator) wait(id onced.ID) {
	r := g.row(g.orStep(id))
	deadline := pick(g, r.LeaseUntil, r.LeaseUntil, r.Due(), g.table.Meta().InGap(r).GapQuietAt, extra(r).Asked.Until)
	switch {
	case g.chance("long wait", 6):
		g.now += pick[int64](g, 1, 1, 1, 60, 60, 24*60, 24*60, 401*24*60) * 60_000
	case deadline > g.now && deadline < g.now+600_000:
		g.now = deadline + pick[int64](g, -1, 0, 0, 1)
	default: // The odd numbers are the times of attempts, with the allowance for the clock's error.
		g.now += pick[int64](g, 1000, 1110, 2000, 2120, 3130, 5000, 20_000)
	}
}

// orStep returns the key, or one of its steps.
func (g *generator) orStep(id onced.ID) onced.ID {
	return pick(g, append(g.row(id).StepIDs(id), id)...)
}

// related returns the IDs of a key's record, steps, and order.
func (g *generator) related(id onced.ID) []onced.ID {
	ids := append(g.row(id).StepIDs(id), id)
	if s := g.requests[id].WithDefaults().Subject; s.HasOrder() {
		order := fsm.GuardID(id.Tenant, s, s.Pays.Guard()) // fsm.OrderID has other parameters in 1.3.0.
		order.Scope = fsm.OrderScope
		ids = append(ids, order)
	}
	return ids
}

func (g *generator) view(id onced.ID) {
	for _, id := range g.related(id) {
		g.noteViews(id)
	}
}

// token returns its argument, or sometimes a wrong token.
func (g *generator) token(right uint64) onced.Token {
	return onced.Token(max(1, either(g, "wrong token", 3, max(right, 1)-1, right)))
}

func (g *generator) quota() int64 { return either(g, "quota", 4, 1+g.Int64N(10), 0) }

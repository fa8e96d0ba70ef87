//go:build e2e

package differential

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/store"
)

// This file generates the commands of operators and of the cluster itself.

func (g *generator) operate(id onced.ID) {
	id = pick(g, id, g.orStep(id))
	token, force := g.token(g.row(id).Token), g.IntN(2) == 0
	c := fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: token, Response: pick(g, nil, g.response()), Force: force, Who: "w", Reason: "r"})
	switch {
	case g.from(fsm.NamedLevel, "resume", 30):
		c = fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: token, Resume: true})
	case g.from(fsm.GuardLevel, "allow", 25):
		c = fsm.AllowCommand(onced.AllowRequest{ID: id, Token: token})
	case g.chance("forget", 30):
		c = fsm.ForgetCommand(onced.ForgetRequest{ID: id, Force: force}, token)
	}
	if g.level == 1 {
		c.Decision = nil
	}
	g.send(c)
}

func (g *generator) erase(id onced.ID) {
	var e fsm.Erasure
	if g.IntN(4) > 0 {
		e.AddRecord(pick(g, id, pick(g, g.related(id)...)))
	}
	e.AddValue(valueID(id))
	e.AddSession(pick(g, "a", "b"))
	e.AddNote(id, []byte("note"))
	_, err := g.table.ScanDecisions(store.ListQuery{Tenant: id.Tenant, Scope: &id.Scope, Prefix: string(id.Key), Limit: 3}, e.AddDecision)
	must(g.t, err)
	g.send(e.Command("w", pick(g, "", "r")))
}

func (g *generator) sweep(onced.ID) {
	g.send(&command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: pick[uint32](g, 1, 3, 100, 100)}}})
}

// digest returns the digest of a route, and prefers an active one.
func (g *generator) digest() string {
	routes := g.table.Meta().RouteList().Routes
	for range 2 * len(routes) {
		if r := pick(g, routes...); r.Status == routelist.RouteActive || g.IntN(8) == 0 {
			return r.ID
		}
	}
	return pick(g, "", "", "missing")
}

func (g *generator) route() routelist.Route {
	name := either(g, "other route", 15, "POST /b", "POST /a")
	r := routelist.Route{
		Service: either(g, "no service", 15, "", "shop"), Name: name, Match: name, Lookup: g.IntN(2) == 0,
		RetentionMs: pick[int64](g, 10_000, 3_600_000), LeaseMs: 2000, TimeoutMs: pick[int64](g, 1000, 3000), ProbeAfterMs: pick[int64](g, 0, 1000),
		Settings: []routelist.RouteSetting{{Name: "key", Value: pick(g, "a", "b")}},
	}
	if g.chance("guarded route", 30) {
		r.Settings = append(r.Settings, routelist.RouteSetting{Name: routelist.SettingOncePer, Value: pick(g, "a", "b")})
	}
	return r
}

func (g *generator) changeRoutes(onced.ID) {
	claim := routelist.RouteClaim{Route: g.route(), Replaces: pick(g, nil, []string{g.digest()})}
	claim.Purpose = pick(g, routelist.ClaimUse, routelist.ClaimUse, routelist.ClaimStart, routelist.ClaimWait, routelist.ClaimWithdraw)
	c := fsm.ClaimChange([]routelist.RouteClaim{claim})
	c.Claims[0].HasOlderKeys, c.HasLiveKeys = g.IntN(4) == 0, pick(g, nil, []string{g.digest()})
	c.Accept = pick(g, nil, []string{claim.Digest()})
	g.send(fsm.RoutesCommand(c))
}

func (g *generator) changeGap(onced.ID) {
	loss, end := &command.ChangeRoutes{LostKeysOf: fmt.Sprint("n", g.IntN(200))}, &command.ChangeRoutes{EndAllGaps: true}
	g.send(fsm.RoutesCommand(pick(g, loss, loss, loss, end, end, &command.ChangeRoutes{EndGap: []string{g.digest()}})))
	m := g.table.Meta()
	g.note("routes", m.RouteList(), fsm.ExportRoutes(m), m.WithGap(routelist.GapRecover).RoutesAtStart())
}

func initCluster(id string, firstToken uint64) *command.Command {
	return &command.Command{Kind: &command.Command_InitCluster{InitCluster: &command.InitCluster{ClusterId: id, FirstToken: firstToken}}}
}

func verdict(index, history uint64) *command.Command {
	return &command.Command{Kind: &command.Command_ChecksumVerdict{ChecksumVerdict: &command.ChecksumVerdict{MarkIndex: index, History: history}}}
}

func (g *generator) maintain(onced.ID) {
	m := g.table.Meta()
	commands := []*command.Command{
		{Kind: &command.Command_Tick{}}, {Kind: &command.Command_ChecksumMark{}}, verdict(m.MarkIndex, m.MarkHistory), initCluster("c", 7),
	}
	if g.level >= fsm.SecretsLevel {
		digests := []admin.TokenDigest{{pick[byte](g, 1, 2)}}
		token := &admin.APIToken{Digest: digests[0], Name: pick(g, "a", "b"), Tenant: "t0", ExpiresAt: onced.Instant(pick(g, 0, g.now+5000))}
		commands = append(commands, fsm.UseKeyCommand(pick(g, "", "a", "b"), pick(g, "a", "b")),
			fsm.APITokensCommand(pick(g, []admin.APITokenChange{{Create: token}, {Revoke: digests}, {Confirm: digests}}...)))
	}
	g.send(pick(g, commands...))
}

// invalidEntries adds the errors for entries that stop a node.
func (g *generator) invalidEntries() {
	badRoutes := &command.Command{Kind: &command.Command_Import{Import: &command.Import{Routes: []byte{255}}}}
	for _, c := range []*command.Command{{}, initCluster("other", 0), verdict(g.table.Meta().MarkIndex, 1), badRoutes} {
		g.entry = &command.Entry{Version: g.level, Commands: []*command.Command{c}}
		g.note("Apply", all(fsm.Apply(g.table.Begin(), g.index+1, g.entry)))
		data, err := proto.Marshal(g.entry)
		must(g.t, err)
		g.note("DecodeEntry", all(fsm.DecodeEntry(data)), all(fsm.DecodeEntry(append(data, 15<<3, 1))))
	}
	_, malformed := fsm.DecodeEntry([]byte{255})
	_, tooNew := fsm.DecodeEntry([]byte{1 << 3, 127})
	// The text of these errors depends on the build.
	g.note("DecodeEntry", errors.Is(malformed, fsm.ErrCorrupt), errors.Is(tooNew, fsm.ErrUnknownCommand))
	g.note("undefined outcome", fsm.Outcome(0).String())
}

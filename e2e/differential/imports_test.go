//go:build e2e

package differential

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/routelist"
)

// This file generates restores, imports, and the values of the Redis port.

// restore takes a backup, continues, and goes back to the backup with a gap. It often imports what was lost.
func (g *generator) restore() {
	if g.level < fsm.RouteLevel {
		return
	}
	backup, err := g.table.OpenBackup()
	must(g.t, err)
	data, err := io.ReadAll(backup)
	must(g.t, errors.Join(err, backup.Close()))
	g.act(g.IntN(25))
	g.exported = nil
	for _, id := range g.keys {
		g.export(id)
	}
	lost := g.table.Meta()
	must(g.t, g.dir.Restore(bytes.NewReader(data)))
	tx, meta := g.table.Begin(), g.table.Meta().WithGap(routelist.GapRestore)
	meta.LastToken, meta.APITokens = lost.LastToken, meta.APITokens.Suspended()
	tx.PutMeta(meta)
	g.index, g.now = g.index+1, g.now+1
	must(g.t, tx.Commit(g.index, 1))
	if g.act(g.IntN(3)); g.IntN(3) > 0 {
		g.Shuffle(len(g.exported), func(i, j int) { g.exported[i], g.exported[j] = g.exported[j], g.exported[i] })
		g.sendImport(slices.Clone(g.exported), fsm.ExportRoutes(lost))
	}
}

// export remembers a record and its steps for later imports.
func (g *generator) export(id onced.ID) {
	for _, id := range append(g.row(id).StepIDs(id), id) {
		if item, err := fsm.ExportRow(id, g.row(id), g.now); err == nil && item.State != onced.StateAbsent {
			g.exported = append(g.exported, item)
		}
	}
}

func (g *generator) importItems(id onced.ID) {
	if g.chance("import the present", 40) {
		g.export(id)
	}
	if g.chance("import into a gap", 15) && g.level >= fsm.RouteLevel {
		g.now++
		g.changeGap(id)
	}
	if g.chance("import an unused key", 20) {
		g.send(fsm.ForgetCommand(onced.ForgetRequest{ID: id, Force: true}, g.token(g.row(id).Token)))
	}
	var items []admin.Item
	for range 1 + g.IntN(3) {
		items = append(items, g.item(id))
	}
	r := g.route()
	state := routelist.RouteState{Route: r, ID: r.Digest(), Status: routelist.RouteActive, LiveUntil: g.instant()}
	g.sendImport(items, either(g, "import a route", 5, []routelist.RouteState{state}, nil))
}

// sendImport leaves out what the API would refuse.
func (g *generator) sendImport(items []admin.Item, routes []routelist.RouteState) {
	if g.level < fsm.NamedLevel {
		routes = nil
		for i := range items {
			items[i].Operation = nil
		}
	}
	items = slices.DeleteFunc(items, func(i admin.Item) bool { return i.Validate() != nil })
	g.send(fsm.ImportCommand(admin.ImportRequest{Items: items, Routes: routes, MaxKeys: g.quota()}))
}

// instant returns a time near the present, or 0.
func (g *generator) instant() onced.Instant {
	return onced.Instant(pick(g, 0, 0, g.now-5000, g.now, g.now+2000, g.now+60_000))
}

// item returns an exported record or one from another system, often with changes.
func (g *generator) item(id onced.ID) admin.Item {
	r := g.request(id).WithDefaults()
	i := admin.Item{
		ID: id, State: onced.StateUnknown, Fingerprint: pick(g, nil, &r.Fingerprint), Request: g.requestLine(),
		Retention: g.seconds(0, 5, 60), Subject: pick(g, nil, r.Subject),
	}
	if len(g.exported) > 0 && !g.chance("foreign item", 25) {
		i = pick(g, g.exported[max(0, len(g.exported)-pick(g, 1, 4, 20)):]...)
	}
	for range g.IntN(4) {
		switch g.IntN(10) {
		case 0, 1, 2:
			i.State, i.Response, i.Checkpoint, i.Operation = onced.StateCompleted, g.response(), nil, pick(g, nil, i.Operation)
		case 3:
			i.CreatedAt = min(g.instant(), onced.Instant(g.now))
		case 4:
			i.ExpiresAt, i.Tombstone = g.instant(), g.seconds(0, 60)
		case 5:
			i.Attempt++
		case 6:
			i.Erased = i.Erased || g.level >= fsm.SecretsLevel
		case 7:
			i.Subject = g.subject()
		case 8:
			i.Fingerprint = pick(g, nil, new("other"))
		case 9:
			if i.Operation != nil {
				i.Operation = new(*i.Operation)
				i.Operation.Steps = append(slices.Clip(i.Operation.Steps), pick(g, "mail", "ship"))
			}
		}
	}
	return i
}

func (g *generator) tooManyRoutes() {
	routes := make([]routelist.RouteState, routelist.MaxRoutes+1)
	for i := range routes {
		routes[i] = routelist.RouteState{ID: fmt.Sprintf("%05d", i), Status: routelist.RouteActive, LiveUntil: admin.MaxInstant}
	}
	g.sendImport(nil, routes)
}

func valueID(id onced.ID) onced.ID { return onced.ID{Tenant: id.Tenant, Scope: "0", Key: id.Key} }

// values writes or imports a value a few times.
func (g *generator) values(id onced.ID) {
	id = valueID(pick(g, id, onced.ID{Tenant: "t0", Key: "shared"}))
	for range 1 + g.IntN(3) {
		data := pick(g, "a", "b")
		if g.from(fsm.ImportLevel, "import a value", 60) {
			g.sendImport([]admin.Item{{
				ID: id, Value: &data, State: pick(g, onced.StateCompleted, onced.StateUnknown), CreatedAt: g.instant(), ExpiresAt: g.instant(),
				Retention: g.seconds(0, 10), Erased: g.from(fsm.SecretsLevel, "erased value", 20),
			}}, nil)
			continue
		}
		w := redistable.ValueWrite{
			Key: string(id.Key), Action: pick(g, redistable.SetValue, redistable.SetValue, redistable.SetExpiry, redistable.DeleteValue), Data: []byte(data),
			Expiry: pick(g, []redistable.ExpiryTime{{Keep: true}, {AfterMs: 3000}, {AfterMs: 3000, Extend: true}, {At: g.instant()}}...),
			If:     pick(g, 0, redistable.IfAbsent<<g.IntN(10)), EqualKey: string(id.Key), EqualData: []byte("a"), WrittenAt: g.instant(),
			ReturnOld: g.IntN(2) == 0, LeaseMs: pick[int64](g, 0, 1000),
		}
		r := redistable.WriteValuesRequest{Tenant: id.Tenant, Scope: id.Scope, Writes: []redistable.ValueWrite{w}, MaxKeys: g.quota()}
		c := fsm.WriteValuesCommand(r, pick(g, "a", "b"), g.Uint32N(2), g.index)
		c.Decision = pick(g, nil, fsm.ResolveDecision(id, true, "who", "why"))
		g.send(c)
	}
	g.note("ReadValues", all(g.table.ReadValues(redistable.ReadValuesRequest{Tenant: id.Tenant, Scope: id.Scope, Keys: []string{string(id.Key)}})))
	if v, _ := g.table.Begin().Value(id); v != nil {
		g.note("ExportValue", fsm.ExportValue(id, v, g.now+pick[int64](g, 0, 3000)), v.MarkerRow(), all(g.table.SessionsWithValues()))
	}
}

package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/routelist"
)

const (
	routesVersion = 1
	// guardsVersion adds the GuardedUntil and the UnguardedAt of each route. It is used only if one is set, which needs GuardLevel.
	guardsVersion = 2
)

// Append appends the encoding of r to b. r can be nil.
func (r *Routes) Append(b []byte) []byte {
	if r == nil {
		r = &Routes{}
	}
	version := byte(routesVersion)
	if slices.ContainsFunc(r.List, func(s routelist.RouteState) bool { return s.GuardedUntil != 0 || s.UnguardedAt != 0 }) {
		version = guardsVersion
	}
	b = appendList(appendGap(append(b, version), r.Gap), r.Losses, appendBytes)
	return appendList(b, r.List, func(b []byte, s routelist.RouteState) []byte {
		for _, text := range []string{s.ID, s.Service, s.Name, s.Match, string(s.Status)} {
			b = appendBytes(b, text)
		}
		b = appendList(b, s.Settings, func(b []byte, s routelist.RouteSetting) []byte { return appendBytes(appendBytes(b, s.Name), s.Value) })
		b = appendBool(appendBool(appendList(b, s.Replaces, appendBytes), s.Lookup), s.InUse)
		b = appendBool(b, s.SharedLookup)
		b = appendVarints(b, s.RetentionMs, s.LeaseMs, s.TimeoutMs, s.ProbeAfterMs)
		if version == guardsVersion {
			b = appendVarints(b, s.GuardedUntil, s.UnguardedAt)
		}
		return appendGap(appendVarints(b, s.LiveUntil, s.SeenAt, s.RefusedAt, s.AcceptedAt, s.BusyUntil), s.Gap)
	})
}

// DecodeRoutes decodes the result of Routes.Append. It does not retain b.
func DecodeRoutes(b []byte) (*Routes, error) {
	d := &decoder{b: b}
	version := d.byte()
	r := &Routes{Gap: d.gap(), Losses: decodeList(d, d.text)}
	r.List = decodeList(d, func() (s routelist.RouteState) {
		s.ID, s.Service, s.Name, s.Match, s.Status = d.text(), d.text(), d.text(), d.text(), routelist.RouteStatus(d.text())
		s.Settings = decodeList(d, func() routelist.RouteSetting { return routelist.RouteSetting{Name: d.text(), Value: d.text()} })
		s.Replaces, s.Lookup, s.InUse = decodeList(d, d.text), d.byte() != 0, d.byte() != 0
		s.SharedLookup = d.byte() != 0
		s.RetentionMs, s.LeaseMs, s.TimeoutMs, s.ProbeAfterMs = d.varint(), d.varint(), d.varint(), d.varint()
		if version == guardsVersion {
			s.GuardedUntil, s.UnguardedAt = d.instant(), d.instant()
		}
		s.LiveUntil, s.SeenAt, s.RefusedAt, s.AcceptedAt, s.BusyUntil = d.instant(), d.instant(), d.instant(), d.instant(), d.instant()
		s.Gap = d.gap()
		return s
	})
	if err := d.finish("routes", version, min(max(version, routesVersion), guardsVersion)); err != nil {
		return nil, err
	}
	return r, nil
}

func appendGap(b []byte, g routelist.Gap) []byte {
	return appendVarints(appendBytes(b, g.Cause), g.Since, g.QuietAt, g.Until)
}

func (d *decoder) gap() routelist.Gap {
	return routelist.Gap{Cause: routelist.GapCause(d.text()), Since: d.instant(), QuietAt: d.instant(), Until: d.instant()}
}

func (d *decoder) text() string           { return string(d.bytes()) }
func (d *decoder) instant() onced.Instant { return onced.Instant(d.varint()) }

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendVarints[T ~int64](b []byte, values ...T) []byte {
	for _, v := range values {
		b = binary.AppendVarint(b, int64(v))
	}
	return b
}

func appendList[T any](b []byte, list []T, appendOne func([]byte, T) []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, element := range list {
		b = appendOne(b, element)
	}
	return b
}

// decodeList stops at the end of the input, whatever the encoded length says.
func decodeList[T any](d *decoder, decodeOne func() T) (list []T) {
	for n := d.uvarint(); n > 0 && !d.failed; n-- {
		list = append(list, decodeOne())
	}
	return list
}

// RoutesCommand returns the command for a change of the routes.
func RoutesCommand(c *command.ChangeRoutes) *command.Command {
	return &command.Command{Kind: &command.Command_ChangeRoutes{ChangeRoutes: c}}
}

// ClaimChange returns the change for the claims of a gateway.
func ClaimChange(claims []routelist.RouteClaim) *command.ChangeRoutes {
	change := &command.ChangeRoutes{}
	for _, c := range claims {
		m := &command.Claim{
			Service: c.Service, Name: c.Name, Match: c.Match, Purpose: string(c.Purpose), Replaces: c.Replaces, Lookup: c.Lookup, SharedLookup: c.SharedLookup,
			RetentionMs: c.RetentionMs, LeaseMs: c.LeaseMs, TimeoutMs: c.TimeoutMs, ProbeAfterMs: c.ProbeAfterMs,
		}
		for _, s := range c.Settings {
			m.Settings = append(m.Settings, &command.Setting{Name: s.Name, Value: s.Value})
		}
		change.Claims = append(change.Claims, m)
	}
	return change
}

func routeClaim(m *command.Claim) routelist.RouteClaim {
	c := routelist.RouteClaim{Purpose: routelist.ClaimPurpose(m.Purpose), Replaces: m.Replaces, Route: routelist.Route{
		Service: m.Service, Name: m.Name, Match: m.Match, Lookup: m.Lookup, SharedLookup: m.SharedLookup,
		RetentionMs: m.RetentionMs, LeaseMs: m.LeaseMs, TimeoutMs: m.TimeoutMs, ProbeAfterMs: m.ProbeAfterMs,
	}}
	for _, s := range m.Settings {
		c.Settings = append(c.Settings, routelist.RouteSetting{Name: s.Name, Value: s.Value})
	}
	return c
}

package routes

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/usertext"
)

// SecretSearch finds out which reading of a secret's file the live keys were written with. Earlier releases took a byte
// order mark, UTF-16, or a comment for a part of the secret, and their keys are found only with that reading.
type SecretSearch struct {
	File    usertext.Secret
	Records interface {
		List(context.Context, onced.ListRequest) (onced.ListResult, error)
	}

	cursor string // of the next page of records
	found  []byte // what the records suggest; nil until they do
	proven bool   // a record was written with found
}

// Find returns the reading for the routes of s under the name of a service. After an error, the next call continues
// the search.
func (f *SecretSearch) Find(ctx context.Context, s *Settings, service string, l *routelist.RouteList) ([]byte, error) {
	earlier := f.File.Earlier()
	claimed, retired := f.claimed(s, service, l)
	for f.found == nil && !bytes.Equal(claimed, earlier) {
		if err := f.readPage(ctx, s, l); err != nil {
			return nil, err
		}
		if f.cursor == "" {
			break
		}
	}
	switch {
	case f.proven && !retired && bytes.Equal(f.found, earlier):
		// If other gateways have keys of another reading, the cluster leaves the choice to an operator.
		return earlier, nil
	case claimed != nil:
		return claimed, nil
	case f.found != nil:
		return f.found, nil
	}
	return earlier, nil // Gateways of earlier releases may still write the first key.
}

func (f *SecretSearch) readPage(ctx context.Context, s *Settings, l *routelist.RouteList) error {
	page, err := f.Records.List(ctx, onced.ListRequest{AllTenants: true, Limit: onced.MaxListLimit, Cursor: f.cursor})
	if err != nil {
		return err
	}
	f.cursor = page.NextCursor
	readings := f.File.Readings()
	switch i := slices.IndexFunc(readings, func(secret []byte) bool { return s.WroteAny(page.Records, secret) }); {
	case i >= 0:
		f.found, f.proven = readings[i], true
	case f.File.Verbatim == nil, slices.ContainsFunc(page.Records, func(r onced.Record) bool { return !l.Checked || isFromGateway(r) }):
		f.found = f.File.Earlier()
	case f.cursor == "" && l.Checked:
		f.found = f.File.Value
	}
	return nil
}

// claimed returns the reading that the gateways of the service have announced, or nil, and whether an operator has replaced
// the earlier one.
func (f *SecretSearch) claimed(s *Settings, service string, l *routelist.RouteList) (best []byte, retired bool) {
	own, bestRank := routelist.Route{Service: service}, 0
	for n, secret := range f.File.Readings() {
		digest := describeSecret(secret)
		for i := range l.Routes {
			state, rank := &l.Routes[i], 0
			overlaps := func(p *Policy) bool { return p.Overlaps(state.Match) }
			switch {
			case state.Setting(routelist.SettingSecret) != digest || !own.MayShareService(&state.Route):
			case (service == "" || state.Service != service) && !slices.ContainsFunc(s.Policies, overlaps):
			case state.Status == routelist.RouteRetired:
				retired = retired || n == 0
			case state.Status == routelist.RouteActive && state.LiveUntil > l.Now:
				rank = 3
			case l.Running(state) && bytes.Equal(secret, f.File.Value): // Without keys, all gateways agree on this one.
				rank = 2
			case l.Running(state):
				rank = 1
			}
			if rank > bestRank {
				best, bestRank = secret, rank
			}
		}
	}
	return best, retired
}

// isFromGateway reports whether a gateway may have written a record. Middleware stores the path of a request, not its URL.
func isFromGateway(r onced.Record) bool {
	_, target, _ := strings.Cut(r.Request, " ")
	return strings.HasPrefix(target, "http") || r.Request == "" && r.Route != "" && !r.Imported
}

// WroteAny reports whether one of the records names the service that a route has with the given secret.
func (s *Settings) WroteAny(records []onced.Record, secret []byte) bool {
	return slices.ContainsFunc(s.Policies, func(p *Policy) bool {
		services := s.servicesOf(secret, p)
		return slices.ContainsFunc(records, func(r onced.Record) bool { return slices.Contains(services, r.Service) })
	})
}

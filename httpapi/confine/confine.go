// Package confine shows a service its part of the cluster as if that were all of it (spec §3.22).
//
// Each type adds the service's prefix to the names in a call, limits lists to the service, and removes the prefix from the result.
// No type embeds the interface that it wraps, so a new method does not compile until it is confined too.
package confine

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/routelist"
)

// Service is the name of a private service, or onced.DefaultService.
type Service string

// add turns local names into full ones, and replaces any other prefix. It leaves "" as it is, which stands for none or all.
func (s Service) add(names ...*string) {
	for _, name := range names {
		if *name != "" {
			*name = onced.FullTenant(string(s), onced.LocalTenant(*name))
		}
	}
}

// strip turns full names into local ones.
func strip(names ...*string) {
	for _, name := range names {
		*name = onced.LocalTenant(*name)
	}
}

func stripRecord(r *onced.Record) {
	strip(&r.Tenant, &r.RouteDigest)
	if r.Repeats != nil {
		strip(&r.Repeats.Of.Tenant)
	}
}

// local strips a record, and the one in a problem.
func local(r onced.Record, err error) (onced.Record, error) {
	stripRecord(&r)
	return r, localError(err)
}

func localError(err error) error {
	if err != nil && onced.AsProblem(err).Record != nil {
		stripRecord(onced.AsProblem(err).Record)
	}
	return err
}

func localPage(page onced.ListResult, err error) (onced.ListResult, error) {
	for i := range page.Records {
		stripRecord(&page.Records[i])
	}
	return page, err
}

var errOperator = onced.Problemf(onced.CodeForbidden, "this call requires the role operator")

// Keeper implements onced.Keeper.
type Keeper struct {
	Service
	Next onced.Keeper
}

// Reserve implements onced.Keeper. The Caller of a lookup or an operation must already be a full name.
func (k Keeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	k.add(&r.Tenant, &r.RouteDigest)
	result, err := k.Next.Reserve(ctx, r)
	stripRecord(&result.Record)
	if result.Question != nil {
		strip(&result.Question.Tenant)
	}
	return result, localError(err)
}

// Complete implements onced.Keeper.
func (k Keeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	k.add(&r.Tenant)
	return local(k.Next.Complete(ctx, r))
}

// Release implements onced.Keeper.
func (k Keeper) Release(ctx context.Context, r onced.ReleaseRequest) error {
	k.add(&r.Tenant)
	return localError(k.Next.Release(ctx, r))
}

// Renew implements onced.Keeper.
func (k Keeper) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	k.add(&r.Tenant)
	return local(k.Next.Renew(ctx, r))
}

// Get implements onced.Keeper.
func (k Keeper) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	k.add(&r.Tenant)
	return local(k.Next.Get(ctx, r))
}

// List implements onced.Keeper.
func (k Keeper) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	k.add(&r.Tenant)
	r.OfService = string(k.Service)
	return localPage(k.Next.List(ctx, r))
}

// Resolve implements onced.Keeper.
func (Keeper) Resolve(context.Context, onced.ResolveRequest) (onced.Record, error) {
	return onced.Record{}, errOperator
}

// Forget implements onced.Keeper.
func (Keeper) Forget(context.Context, onced.ForgetRequest) error { return errOperator }

// Lookups implements onced.Lookups.
type Lookups struct {
	Service
	Next onced.Lookups
}

// Questions implements onced.Lookups. The Caller must already be a full name.
func (l Lookups) Questions(ctx context.Context, r onced.QuestionsRequest) (onced.QuestionsResult, error) {
	l.add(&r.Tenant)
	result, err := l.Next.Questions(ctx, r)
	for i := range result.Questions {
		strip(&result.Questions[i].Tenant)
	}
	return result, err
}

// Answer implements onced.Lookups.
func (l Lookups) Answer(ctx context.Context, r onced.AnswerRequest) (onced.Record, error) {
	l.add(&r.Tenant)
	return local(l.Next.Answer(ctx, r))
}

// Reader implements the four interfaces in its fields, without the calls of operators.
type Reader struct {
	Service
	Searcher admin.Searcher
	History  admin.History
	Markers  redistable.Markers
	Memory   admin.Memory
}

// Search implements admin.Searcher.
func (v Reader) Search(ctx context.Context, r admin.SearchRequest) (admin.SearchResult, error) {
	v.add(&r.Tenant)
	r.OfService = string(v.Service)
	page, err := v.Searcher.Search(ctx, r)
	page.ListResult, err = localPage(page.ListResult, err)
	return page, err
}

// KeyHistory implements admin.History.
func (v Reader) KeyHistory(ctx context.Context, id onced.ID) (admin.KeyHistory, error) {
	v.add(&id.Tenant)
	history, err := v.History.KeyHistory(ctx, id)
	for i := range history.Steps {
		stripRecord(&history.Steps[i].Record)
	}
	for i := range history.Decisions {
		strip(&history.Decisions[i].Tenant)
	}
	return history, err
}

// ListDecisions implements admin.History.
func (Reader) ListDecisions(context.Context, admin.ListDecisionsRequest) (admin.ListDecisionsResult, error) {
	return admin.ListDecisionsResult{}, errOperator
}

// ListMarkers implements redistable.Markers.
func (v Reader) ListMarkers(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	v.add(&r.Tenant)
	r.OfService = string(v.Service)
	return localPage(v.Markers.ListMarkers(ctx, r))
}

// ResolveMarker implements redistable.Markers.
func (Reader) ResolveMarker(context.Context, redistable.ResolveMarkerRequest) error {
	return errOperator
}

// FindRemembered implements admin.Memory.
func (v Reader) FindRemembered(ctx context.Context, q admin.MemoryQuery) ([]admin.RememberedOperation, error) {
	v.add(&q.Tenant)
	q.OfService = string(v.Service)
	return v.Memory.FindRemembered(ctx, q)
}

// AllowRemembered implements admin.Memory.
func (Reader) AllowRemembered(context.Context, admin.MemoryQuery, string, string) ([]admin.RememberedOperation, error) {
	return nil, errOperator
}

// Routes implements routelist.RouteTable.
type Routes struct {
	Service
	Next routelist.RouteTable
}

// ListRoutes implements routelist.RouteTable.
func (t Routes) ListRoutes(ctx context.Context) (routelist.RouteList, error) {
	return t.local(t.Next.ListRoutes(ctx))
}

// ClaimRoutes implements routelist.RouteTable.
func (t Routes) ClaimRoutes(ctx context.Context, claims []routelist.RouteClaim) (routelist.RouteList, error) {
	full := make([]routelist.RouteClaim, len(claims))
	for i, c := range claims {
		c.Private = onced.ServiceOf(onced.FullTenant(string(t.Service), ""))
		c.Replaces = renamed(c.Replaces, t.Service)
		full[i] = c
	}
	return t.local(t.Next.ClaimRoutes(ctx, full))
}

// renamed returns a copy of the digests with the prefix of a service.
func renamed(digests []string, service Service) (result []string) {
	for _, digest := range digests {
		result = append(result, onced.FullTenant(string(service), onced.LocalTenant(digest)))
	}
	return result
}

func (t Routes) local(l routelist.RouteList, err error) (routelist.RouteList, error) {
	l = l.Of(string(t.Service))
	for i := range l.Routes {
		s := &l.Routes[i]
		s.ID, s.Private, s.Replaces = onced.LocalTenant(s.ID), "", renamed(s.Replaces, "")
	}
	return l, err
}

// AcceptRoutes implements routelist.RouteTable.
func (Routes) AcceptRoutes(context.Context, routelist.AcceptRequest) ([]routelist.Acceptance, error) {
	return nil, errOperator
}

// EndGaps implements routelist.RouteTable.
func (Routes) EndGaps(context.Context, []string, string) error { return errOperator }

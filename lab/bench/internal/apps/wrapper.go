package apps

import (
	"context"

	"github.com/onced/onced/lab/bench/report"
)

// Wrapper is the name of the benchmark that compares onced in Express, in Hono, and around a plain handler.
const Wrapper = "wrapper"

// nodeShops are the applications of that benchmark, with the names of their variants. Express is the reference.
var nodeShops = []struct{ app, bare, protected string }{
	{"express", bare, current},
	{"hono", "bare Hono", "in Hono"},
	{"handler", "bare handler", "wrapper"},
}

// startNodeShops starts each of the nodeShops with and without onced.
func (s *setup) startNodeShops(ctx context.Context) (variants []*variant, err error) {
	if err := s.startCluster(ctx, ""); err != nil {
		return nil, err
	}
	for _, n := range nodeShops {
		without, err := s.startShop(ctx, n.app, unprotected, root())
		if err != nil {
			return nil, err
		}
		with, err := s.startShop(ctx, n.app, byOnced, root())
		if err != nil {
			return nil, err
		}
		variants = append(variants,
			newVariant(n.bare, unprotected, without.addr, without, nil),
			newVariant(n.protected, byOnced, with.addr, with, s.nodePIDs()))
	}
	return variants, nil
}

// addCosts reports one run of the nodeShops: how much CPU time onced costs each of them, also relative to Express.
func addCosts(r *report.Report, title string, samples map[string]*sample) {
	inExpress := samples[current].appCPU() - samples[bare].appCPU()
	for _, n := range nodeShops {
		for _, name := range []string{n.bare, n.protected} {
			r.Add(report.Metric{Name: title + ", application's CPU time", Unit: "µs per request"}, name, samples[name].appCPU())
		}
		added := samples[n.protected].appCPU() - samples[n.bare].appCPU()
		r.Add(report.Metric{Name: title + ", added CPU time", Unit: "µs per request"}, n.protected, added)
		r.Add(report.Metric{Name: title + ", added CPU time ÷ Express"}, n.protected, added/inExpress)
	}
}

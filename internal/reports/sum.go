package reports

import (
	"cmp"
	"slices"
)

// Sum adds up what several nodes have received, and sorts it. A count of 0 remains only for a route that is observing.
func Sum(nodes ...Reported) (sum Reported) {
	observed := map[ObservedCount]uint64{} // the keys have no Count
	unmatched := map[string]uint64{}
	for _, r := range nodes {
		sum.Observing = append(sum.Observing, r.Observing...)
		sum.FailedReloads = append(sum.FailedReloads, r.FailedReloads...)
		sum.Warnings = append(sum.Warnings, r.Warnings...)
		for _, o := range r.Observed {
			key := ObservedCount{Route: o.Route, Result: o.Result}
			observed[key] = plus(observed[key], o.Count)
		}
		for _, u := range r.Unmatched {
			unmatched[u.Request] = plus(unmatched[u.Request], u.Count)
		}
	}
	slices.Sort(sum.Observing)
	slices.Sort(sum.FailedReloads)
	sum.Observing, sum.FailedReloads = slices.Compact(sum.Observing), slices.Compact(sum.FailedReloads)
	slices.SortFunc(sum.Warnings, func(a, b Warning) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Subject, b.Subject))
	})
	sum.Warnings = slices.Compact(sum.Warnings)
	for o, n := range observed {
		if o.Count = n; n > 0 || slices.Contains(sum.Observing, o.Route) {
			sum.Observed = append(sum.Observed, o)
		}
	}
	slices.SortFunc(sum.Observed, func(a, b ObservedCount) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Result, b.Result))
	})
	for request, n := range unmatched {
		if n > 0 {
			sum.Unmatched = append(sum.Unmatched, UnmatchedCount{Request: request, Count: n})
		}
	}
	slices.SortFunc(sum.Unmatched, func(a, b UnmatchedCount) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Request, b.Request))
	})
	return sum
}

package wire

import (
	"cmp"
	"slices"

	"github.com/onced/onced/internal/reports"
)

// DecodeReport decodes the body of a report and checks its limits.
func DecodeReport(data []byte) (r reports.Report, err error) {
	if err := DecodePlainRequest(data, &r); err != nil {
		return r, err
	}
	if r.FailedReload != "" {
		if err := checkCount("failed_reload", r.FailedReload, 0); err != nil {
			return r, err
		}
	}
	for _, o := range r.Observed {
		if err := checkCount("route", o.Route, o.Count); err != nil {
			return r, err
		}
		if announces := o.Count == 0 && o.Result == ""; !announces && !slices.Contains(reports.ObservedResults, o.Result) {
			return r, invalid("the result %.40q is unknown; expected one of %v", o.Result, reports.ObservedResults)
		}
	}
	for _, u := range r.Unmatched {
		if err := checkCount("request", u.Request, u.Count); err != nil {
			return r, err
		}
	}
	for _, w := range r.Warnings {
		if err := cmp.Or(checkCount("kind", w.Kind, 0), checkCount("subject", w.Subject, 0)); err != nil {
			return r, err
		}
	}
	return r, nil
}

func checkCount(field, name string, count uint64) error {
	if name == "" || len(name) > reports.MaxReportNameBytes {
		return invalid("the field %q is %d bytes long; expected 1 to %d", field, len(name), reports.MaxReportNameBytes)
	}
	if count > reports.MaxReportCount {
		return invalid("the count of %.80q is %d; expected at most 2^53-1", name, count)
	}
	return nil
}

package keyscmd

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/incident"
	"github.com/onced/onced/internal/timestamp"
	"github.com/onced/onced/protect"
)

// This file lists the keys that did not run according to a report. The operator will release them, so any doubt keeps a
// key off the list. The list has their fencing tokens, so it does not affect a later attempt.

// remainingKeys returns the records for --remaining. problems is the number of unmatched and ambiguous rows.
func (p *report) remainingKeys(k onced.Keeper, problems int) (remaining []onced.Record, _ error) {
	if p.Remaining == "" {
		return nil, nil
	}
	if problems > 0 {
		return nil, fmt.Errorf("unmatched or ambiguous rows: %d", problems)
	}
	if err := p.checkComplete(k); err != nil {
		return nil, err
	}
	isNarrowed := p.Scope != nil || p.Prefix != "" || p.Step != ""
	for _, r := range p.selected {
		if routeOf(r) != routeOf(p.selected[0]) {
			return nil, errors.New("the keys have several routes; select the report's with --route")
		}
		if routeOf(r) == "" && !isNarrowed {
			return nil, errors.New("the keys have no route; select the report's with --scope or --prefix")
		}
		if p.responses[r.ID] != nil {
			continue
		}
		if doubt := p.doubt(r); doubt != "" {
			p.counts["keys stay unknown, because "+doubt]++
			continue
		}
		remaining = append(remaining, r)
		if r.CreatedAt > p.newest {
			p.counts["warning: remaining keys are newer than all rows; check that the report is not cut off"]++
		}
	}
	p.counts[fmt.Sprintf("keys go to %s; they did not run if the report has every operation from %s to %s",
		p.Remaining, p.start.Time().Format(time.RFC3339), p.end.Time().Format(time.RFC3339))] = len(remaining)
	return remaining, nil
}

// mustList reports whether the report must have a row for a record if its response is a success.
func (p *report) mustList(r onced.Record) bool {
	if len(p.selected) == 0 || r.State != onced.StateCompleted || r.Declined || incident.MayBeOlder(r) {
		return false
	}
	isCovered := p.start <= r.CreatedAt && r.CompletedAt <= p.end
	sameTenant := p.AllTenants || r.Tenant == p.selected[0].Tenant
	return isCovered && sameTenant && routeOf(r) == routeOf(p.selected[0]) && p.selectsName(r)
}

// checkComplete returns an error if the report lacks a success that onced has seen. It then probably lacks others too, because it
// is filtered, cut off, or outdated, or because its statuses were mixed up.
func (p *report) checkComplete(k onced.Keeper) error {
	var missing []onced.ID
	for _, id := range p.unlisted {
		r, err := k.Get(p.app.Ctx, onced.GetRequest{ID: id})
		if err != nil && onced.CodeOf(err) != onced.CodeKeyNotFound {
			return err
		}
		if r.Response != nil && r.Response.Status/100 == 2 {
			missing = append(missing, id)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	if p.Force {
		p.counts["warning: successful keys have no row"] = len(missing)
		return nil
	}
	return fmt.Errorf("the report seems incomplete; successful keys without a row: %d (see %s); "+
		"check the export and --failed, or add --force if none of them has a charge", len(missing), keyCommand("get", missing[0], ""))
}

// doubt returns why an operation may have happened although no row completes it, or "".
func (p *report) doubt(r onced.Record) string {
	limit := protect.MayRunUntil(r)
	operation := r.ID
	if r.Step != nil {
		operation.Scope, operation.Key = r.Step.Scope, r.Step.Key
	}
	switch {
	case p.named[r.ID], p.named[operation]:
		return "their rows have another status; repeat this with a later report"
	case p.ids(r, onced.LabelValue) == nil:
		return "they lack a label of --by"
	case !p.routes[r.Service+r.Route]:
		return "no successful row belongs to their route"
	case r.CreatedAt < p.start, incident.MayBeOlder(r):
		return "they may have run before the report begins"
	case limit == 0 && p.OlderThan <= 0:
		return "they have no time limit; set --older-than to how long they can run"
	case cmp.Or(limit, r.UnknownSince().Add(p.OlderThan)) > p.end:
		return "they may have run after the report ends"
	}
	return ""
}

// readPeriod reads the times of --covers. It takes no durations, which would move when the command is repeated.
func (p *report) readPeriod() error {
	if p.Remaining == "" {
		return nil
	}
	first, last, _ := strings.Cut(p.Covers, ",")
	start, startErr := timestamp.ParseExpiry(first)
	end, endErr := timestamp.ParseExpiry(last)
	if startErr != nil || endErr != nil || start >= end {
		return errors.New("expected two ascending times with their zones, such as 2027-01-31 15:40 UTC")
	}
	saved := time.Now()
	if info, err := os.Stat(p.Report); err == nil && info.ModTime().Before(saved) {
		saved = info.ModTime()
	}
	if end.Time().After(saved) {
		return fmt.Errorf("the report was saved before END, at %s; check the time zone", formatInstant(onced.InstantOf(saved), time.Now()))
	}
	p.start, p.end = start, end
	return nil
}

// removeOldList makes sure that a run that fails leaves no earlier list to release. It removes no other kind of file.
func (c *keysResolve) removeOldList() error {
	info, err := os.Lstat(c.Remaining)
	if err != nil || c.DryRun {
		return nil
	}
	if info.Mode().IsRegular() {
		if _, err := readList(strings.NewReader(""), c.Remaining); err == nil || info.Size() == 0 {
			return os.Remove(c.Remaining)
		}
	}
	return cli.Refuse(fmt.Errorf("--remaining: %s exists, and is not a list of keys", c.Remaining))
}

// writeList writes a file for --from, which refuses one that is cut off.
func writeList(path string, records []onced.Record) error {
	var text bytes.Buffer
	list := recordList{w: &text, json: true}
	_ = list.print(records) // A Buffer does not fail.
	_ = list.end("")
	return os.WriteFile(path, text.Bytes(), 0o600)
}

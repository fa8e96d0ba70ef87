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
func (p *report) remainingKeys(problems int) (remaining []onced.Record, _ error) {
	if p.Remaining == "" {
		return nil, nil
	}
	if problems > 0 {
		return nil, fmt.Errorf("unmatched or ambiguous rows: %d", problems)
	}
	start, end, err := p.period()
	if err != nil {
		return nil, fmt.Errorf("--covers START,END: %w", err)
	}
	for _, r := range p.selected {
		if r.Route != p.selected[0].Route {
			return nil, errors.New("the keys have several routes; select the report's with --route")
		}
		if p.responses[r.ID] != nil {
			continue
		}
		if doubt := p.doubt(r, start, end); doubt != "" {
			p.counts["keys stay unknown, because "+doubt]++
		} else {
			remaining = append(remaining, r)
		}
	}
	p.counts[fmt.Sprintf("keys go to %s; they did not run if the report has every operation from %s to %s",
		p.Remaining, start.Time(), end.Time())] = len(remaining)
	return remaining, nil
}

// doubt returns why an operation may have happened although no row completes it, or "".
func (p *report) doubt(r onced.Record, start, end onced.Instant) string {
	limit := protect.MayRunUntil(r)
	operation := r.ID
	if r.Step != nil {
		operation.Scope, operation.Key = r.Step.Scope, r.Step.Key
	}
	switch {
	case p.named[r.ID], p.named[operation]:
		return "a row that has not failed names them"
	case p.ids(r, onced.LabelValue) == nil:
		return "they lack a label of --match"
	case !p.routes[r.Service+r.Route]:
		return "no successful row belongs to their route"
	case r.CreatedAt < start, incident.MayBeOlder(r):
		return "they may have run before the report begins"
	case limit == 0 && p.OlderThan <= 0:
		return "they have no time limit; set --older-than to how long they can run"
	case cmp.Or(limit, r.UnknownSince().Add(p.OlderThan)) > end:
		return "they may have run after the report ends"
	}
	return ""
}

// period returns the times of --covers. It takes no durations, which would move when the command is repeated.
func (p *report) period() (start, end onced.Instant, _ error) {
	first, last, _ := strings.Cut(p.Covers, ",")
	start, startErr := timestamp.ParseExpiry(first)
	end, endErr := timestamp.ParseExpiry(last)
	if startErr != nil || endErr != nil || start >= end {
		return 0, 0, errors.New("expected two ascending times with their zones, such as 2027-01-31 15:40 UTC")
	}
	saved := time.Now()
	if info, err := os.Stat(p.Report); err == nil && info.ModTime().Before(saved) {
		saved = info.ModTime()
	}
	if end.Time().After(saved) {
		return 0, 0, fmt.Errorf("the report was saved before END, at %s; check the time zone", formatInstant(onced.InstantOf(saved), time.Now()))
	}
	return start, end, nil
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

package keyscmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/usertext"
)

// This file lists the keys that did not run according to a report. The operator will release them, so any doubt keeps a
// key off the list. The list has their fencing tokens, so it does not affect a later attempt.

// unprovenSuffix is added to --remaining for the list of the keys that only the operator's word can release.
const unprovenSuffix = ".unproven"

// findRemaining sorts the selected keys that no row completes. Those that the report should cover go to p.remaining if
// it has the evidence, and otherwise to p.unproven.
func (p *report) findRemaining(k onced.Keeper) error {
	switch {
	case p.Remaining == "":
		return nil
	case p.ambiguous > 0:
		return fmt.Errorf("ambiguous rows: %d", p.ambiguous)
	case p.unmatched > p.Unmatched:
		return fmt.Errorf("unmatched rows: %d; check --by, or add --unmatched=%[1]d if none can belong to an unknown key",
			p.unmatched)
	}
	proof, err := p.findEvidence(k)
	if err != nil {
		return err
	}
	p.isIncomplete = len(proof.missing) > 0
	isNarrowed := p.Scope != nil || p.Prefix != "" || p.Step != ""
	for _, r := range p.selected {
		if routeOf(r) != routeOf(p.selected[0]) {
			return errors.New("the keys have several routes; select the report's with --route")
		}
		if routeOf(r) == "" && !isNarrowed {
			return errors.New("the keys have no route; select the report's with --scope or --prefix")
		}
		if p.responses[r.ID] != nil {
			continue
		}
		if doubt := p.doubt(r); doubt != "" {
			p.counts["keys stay unknown, because "+doubt]++
		} else if doubt := proof.doubt(r.CreatedAt, p.lastRun(r)); doubt != "" {
			p.counts["keys stay unproven, because "+doubt]++
			p.unproven = append(p.unproven, r)
		} else {
			p.remaining = append(p.remaining, r)
		}
	}
	p.counts[fmt.Sprintf("keys go to %s; they did not run if the report has every operation from %s to %s",
		p.Remaining, p.start.Time().Format(time.RFC3339), p.end.Time().Format(time.RFC3339))] = len(p.remaining)
	return nil
}

// doubt returns why an operation may have happened even if the report is as complete as --covers says, or "".
func (p *report) doubt(r onced.Record) string {
	operation := r.ID
	if r.Step != nil {
		operation.Scope, operation.Key = r.Step.Scope, r.Step.Key
	}
	switch {
	case p.named[r.ID], p.named[operation]:
		return "their rows have another status; use a later report, or --payment if each change has a row"
	case p.ids(r, onced.LabelValue) == nil:
		return "they lack a label of --by"
	case len(p.routes) > 0 && !p.routes[r.Service+r.Route]: // After the retention, no row may have a key.
		return "no successful row belongs to their route"
	case r.CreatedAt < p.start, admin.MayBeOlder(r):
		return "they may have run before the report begins"
	case !hasTimeLimit(r) && p.OlderThan <= 0:
		return "they have no time limit; set --older-than to how late a charge can arrive"
	case p.lastRun(r) > p.end:
		return "they may have run after the report ends"
	}
	return ""
}

// hasTimeLimit reports whether someone has promised that an unknown operation has no effect after protect.MayRunUntil.
// Without a gateway, a lookup, or an order, a timeout only limits the handler, whose provider can still charge.
func hasTimeLimit(r onced.Record) bool {
	isPromised := r.Service != "" || r.ProbeAfter > 0 || r.Lookup != nil || r.Subject.HasOrder()
	return isPromised && protect.MayRunUntil(r) != 0
}

// lastRun returns the latest time at which an unknown operation can have had an effect.
func (p *report) lastRun(r onced.Record) onced.Instant {
	return max(protect.MayRunUntil(r), r.UnknownSince().Add(p.OlderThan))
}

// readPeriod reads the times of --covers. It takes no durations, which would move when the command is repeated.
func (p *report) readPeriod() error {
	if p.Remaining == "" {
		return nil
	}
	first, last, _ := strings.Cut(p.Covers, ",")
	start, startErr := usertext.ParseExpiry(first)
	end, endErr := usertext.ParseExpiry(last)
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
func removeOldList(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil
	}
	if info.Mode().IsRegular() {
		if _, err := readList(strings.NewReader(""), path); err == nil || info.Size() == 0 {
			return os.Remove(path)
		}
	}
	return cli.Refuse(fmt.Errorf("--remaining: %s exists, and is not a list of keys", path))
}

// writeLists writes the remaining and the unproven keys, and prints the command that releases the latter.
func (p *report) writeLists() error {
	if err := writeList(p.Remaining, p.remaining); err != nil || len(p.unproven) == 0 {
		return err
	}
	path := p.Remaining + unprovenSuffix
	if err := writeList(path, p.unproven); err != nil {
		return err
	}
	fmt.Fprintf(p.app.Stderr, "\nThe unproven keys may have been charged. Try a complete report of a longer time.\n"+
		"Or make sure that none was charged, and release them:\n"+
		"  onced keys resolve --from=%s --outcome=released --reason='checked by hand'%s\n",
		cli.ShellQuote(path), p.sameKeys)
	return nil
}

// sameKeysFlags returns the flags of a command that another one needs to reach the same keys, except for the secret.
func sameKeysFlags(parsed *kong.Context) (flags string) {
	for _, f := range parsed.Flags() {
		switch f.Name {
		case "nodes", "cluster-id", "ca", "service", "tenant", "all-tenants", "step":
			if cli.OnCommandLine(parsed, f.Name) {
				flags += " " + flagWords(f.Name, f.Target)[0]
			}
		}
	}
	return flags
}

// writeList writes a file for --from, which refuses one that is cut off.
func writeList(path string, records []onced.Record) error {
	var text bytes.Buffer
	list := recordList{w: &text, json: true}
	_ = list.print(records) // A Buffer does not fail.
	_ = list.end("")
	return os.WriteFile(path, text.Bytes(), 0o600)
}

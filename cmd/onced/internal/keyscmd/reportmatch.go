package keyscmd

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/terminal"
)

// This file finds the record that each row of a report means.

// findRecords compares the rows with all records, because a row can belong to a key that is completed or not selected.
func (p *report) findRecords(k cli.KeyClient) error {
	bar, read := terminal.NewBar(p.app.Stderr), 0
	bar.Begin("comparing", "keys")
	defer bar.Finish()
	request := onced.ListRequest{AllTenants: true, Limit: onced.MaxListLimit}
	for more := true; more; more = request.Cursor != "" {
		page, err := listReadable(p.app.Ctx, k, &request)
		if err != nil {
			return err
		}
		p.compare(page.Records)
		request.Cursor = page.NextCursor
		read += len(page.Records)
		bar.Show(0, terminal.Thousands(read)+" keys") // The total is not known.
	}
	return nil
}

// compare adds records to the rows that may mean them, even in another letter case or as a number.
func (p *report) compare(records []onced.Record) {
	for _, r := range records {
		for _, id := range append(p.ids(r, onced.LabelValue), p.ids(r, asNumber)...) {
			id = strings.ToLower(id)
			if p.failedIDs[id] {
				p.declined[r.ID] = true
			}
			for _, row := range p.byID[id] {
				row.records[r.ID] = r
				p.named[r.ID] = true
			}
		}
		if !p.named[r.ID] && p.mustList(r) {
			p.unlisted = append(p.unlisted, r.ID)
		}
	}
}

// ids returns the IDs under which a report can list a record. An ID consists of the cells of --by, each normalized
// by spell. The result is nil if the record lacks a label that --by needs.
func (p *report) ids(r onced.Record, spell func(string) string) (ids []string) {
	values := map[string]string{}
	if r.Subject != nil && r.ErasedAt == 0 {
		maps.Copy(values, r.Subject.Labels)
	}
	values["tenant"] = r.Tenant
	for _, key := range slices.Compact([]string{string(r.Key), plainKey(r)}) {
		values["key"] = key
		var cells []string
		complete := inScope(r, nil)
		for _, column := range p.match.columns() {
			cells = append(cells, spell(fill(p.match[column][0], func(name string) string {
				complete = complete && values[name] != ""
				return values[name]
			})))
		}
		if complete {
			ids = append(ids, strings.Join(cells, "\n"))
		}
	}
	return ids
}

// plainKey returns the ID from which a gateway has derived a key, or else the key.
func plainKey(r onced.Record) string {
	texts, ok := stored.DerivedTexts(r.Key)
	if !ok || !stored.NamesSource(r.Scope) {
		return string(r.Key)
	}
	for i, text := range texts {
		_ = json.Unmarshal([]byte(text), &texts[i]) // Only a string has quotes to remove.
	}
	return strings.Join(texts, " ")
}

// asNumber returns what a spreadsheet makes of a text. It drops padding and outer zeros, and keeps 15 digits.
func asNumber(text string) string {
	text = strings.TrimSpace(text)
	n, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return text
	}
	if digits := strings.TrimLeft(text, "0"); len(digits) > 15 {
		return digits[:15] + strings.Repeat("0", len(digits)-15)
	}
	return strconv.FormatFloat(n, 'f', -1, 64)
}

// assignRows gives the selected records their responses. It counts and prints the unmatched and the ambiguous rows.
func (p *report) assignRows() {
	selected := map[onced.Token]bool{}
	for _, r := range p.selected {
		selected[r.Token] = true
	}
	for _, row := range p.rows {
		if len(row.records) == 0 && !row.Margin {
			p.counts["rows are unmatched"]++
			p.unmatched++
			fmt.Fprintf(p.app.Stderr, "line %d matches no key:%s\n", row.Line, row.describe())
		} else if problem := p.assign(row, selected); problem != "" {
			p.counts["rows are ambiguous"]++
			p.ambiguous++
			fmt.Fprintf(p.app.Stderr, "line %d: %.80q %s\n", row.Line, row.id, problem)
		}
	}
	p.happened = slices.DeleteFunc(slices.Clone(p.selected), func(r onced.Record) bool { return p.responses[r.ID] == nil })
	p.counts["keys will be completed; check that your service has recorded their operations"] = len(p.happened)
}

// assign gives the response of a row to its record, or returns what is wrong with the row.
func (p *report) assign(row *reportRow, selected map[onced.Token]bool) string {
	if row.response == nil {
		return ""
	}
	for _, r := range row.records {
		p.routes[r.Service+r.Route] = true
		if !selected[r.Token] {
			p.counts["keys of successful rows are not selected, and stay "+r.State.String()]++
			continue
		}
		for _, other := range row.records {
			if p.competes(r, other) {
				return "is ambiguous; add a --by, or first settle this key: " + keyCommand("get", r.ID, "")
			}
		}
		if !slices.Contains(p.ids(r, onced.LabelValue), row.id) {
			return fmt.Sprintf("is spelled differently in the key %q", r.Key)
		}
		if earlier, ok := p.responses[r.ID]; ok && !earlier.Equal(row.response) {
			p.responses[r.ID] = nil
			return "has succeeded twice; exclude refunds with another --succeeded, or keep the row that retries should receive"
		}
		p.responses[r.ID] = row.response
	}
	return ""
}

// competes reports whether a successful row that fits the selected record r can belong to the other record instead.
func (p *report) competes(r, other onced.Record) bool {
	switch {
	case other.ID == r.ID, other.Declined:
		return false
	case other.Key == r.Key: // With --scope, the operator has said which operation the report is about.
		return inScope(other, p.Scope)
	}
	// Another route can ship or refund the same order. If it pays that order too, the two share a guard.
	sharesGuard := slices.ContainsFunc(r.Subject.Guards(), func(g onced.Guard) bool {
		return slices.Contains(other.Subject.Guards(), g)
	})
	anyRoute := p.Route == "" && p.Group == (groupFlag{})
	return sharesGuard || anyRoute || other.Route == r.Route
}

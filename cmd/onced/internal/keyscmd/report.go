package keyscmd

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/importer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/terminal"
)

// This file runs onced keys resolve --report. It reads the rows, finds their records,
// completes those, and lists the keys that did not run (remaining.go). It never releases a key.

// reportFlags describe one file, so they do not come from the environment.
type reportFlags struct {
	Report    string   `group:"Report" env:"-" and:"report" placeholder:"FILE" help:"Complete the keys in this CSV or JSON Lines file. The response can contain {COLUMN}."`
	By        []string `group:"Report" env:"-" and:"report" sep:"none" placeholder:"COLUMN=TEXT" help:"What a column contains: {key}, a label such as {order}, or a text such as {tenant}:{key}."`
	Succeeded []string `group:"Report" env:"-" and:"report" sep:"none" placeholder:"COLUMN=VALUE" help:"Rows whose operation happened, or 'all'."`
	Failed    []string `group:"Report" env:"-" sep:"none" placeholder:"COLUMN=VALUE" help:"Rows that show no operation, such as final declines and fees."`
	Payment   string   `group:"Report" env:"-" placeholder:"COLUMN" help:"Column with the provider's ID of a payment, if each change of it has a row. In the status column, --failed must then name only refusals, and no fees."`
	Remaining string   `group:"Report" env:"-" and:"list" placeholder:"FILE" help:"Write the keys that did not run, for --from."`
	Covers    string   `group:"Report" env:"-" and:"list" placeholder:"START,END" help:"Times between which the report is complete."`
	Unmatched int      `group:"Report" env:"-" placeholder:"N" help:"Accept up to N rows that match no key."`
}

// report is one run of the command.
type report struct {
	*keysResolve
	app *cli.App

	match, succeeded, failed columnValues
	start, end               onced.Instant // of --covers

	rows      []*reportRow
	byID      map[string]*candidates // by the ID of the rows, in lowercase
	selected  []onced.Record
	named     map[onced.ID]bool // the records that a row may mean, unless that row has failed
	routes    map[string]bool   // the service and the route of the records that the successful rows name
	failedIDs map[string]bool   // of the rows that have failed, in lowercase
	declined  map[onced.ID]bool // the records that such a row may mean
	unlisted  []onced.ID        // the completed records that lack a row, see mustList

	isIncomplete                  bool // The report lacks a success. A script must notice that.
	unmatched, ambiguous          int  // rows
	happened, remaining, unproven []onced.Record
	counts                        map[string]int // of rows and keys, by their line in the summary
}

func (c *keysResolve) newReport(a *cli.App, selected []onced.Record) *report {
	c.responses = map[onced.ID]*onced.Response{}
	return &report{
		keysResolve: c, app: a, selected: selected,
		byID: map[string]*candidates{}, named: map[onced.ID]bool{}, routes: map[string]bool{}, counts: map[string]int{},
		failedIDs: map[string]bool{}, declined: map[onced.ID]bool{},
	}
}

// maxExamples limits the responses that the command prints.
const maxExamples = 10

// checkReport checks the flags, and removes the lists of an earlier run.
func (c *keysResolve) checkReport(parsed *kong.Context) error {
	files := 0
	for _, p := range parsed.Path {
		if p.Flag != nil && p.Flag.Name == "report" {
			files++
		}
	}
	if files > 1 { // Only the last one would count.
		return cli.Refuse(errors.New("--report: join the files into one, with one header"))
	}
	if c.By == nil && c.Failed == nil && c.Payment == "" && c.Remaining == "" && c.Unmatched == 0 {
		return nil
	}
	if c.Report == "" || c.Outcome != "completed" || c.Key != nil || c.From != "" || c.Value != nil {
		return cli.Refuse(errors.New("a report needs --report FILE and --outcome completed, without KEY, --from, or --value"))
	}
	if c.Remaining == "" || c.DryRun {
		return nil
	}
	c.sameKeys = sameKeysFlags(parsed)
	return errors.Join(removeOldList(c.Remaining), removeOldList(c.Remaining+unprovenSuffix))
}

// resolveReport completes those of the selected records that have succeeded according to the report.
func (c *keysResolve) resolveReport(a *cli.App, k cli.KeyClient, request onced.ResolveRequest, selected []onced.Record) error {
	p := c.newReport(a, selected)
	if err := p.readPeriod(); err != nil {
		return cli.Refuse(fmt.Errorf("--covers START,END: %w", err))
	}
	if err := p.readRows(request.Response); err != nil {
		return cli.Refuse(fmt.Errorf("%s: %w", c.Report, err))
	}
	if err := p.findRecords(k); err != nil {
		return err
	}
	p.assignRows()
	if err := p.findRemaining(k); err != nil {
		return cli.Refuse(fmt.Errorf("--remaining: %w; nothing was changed", err))
	}
	p.rows, p.byID, p.selected = nil, nil, nil // The table of the keys needs their memory.
	ask := cli.ConfirmFlags{DryRun: c.DryRun, Yes: c.Yes}
	if ok, err := ask.Confirm(a, &c.ClusterFlags, p.describe(), "complete the keys"); !ok {
		return err
	}
	if err := c.settle(a.Ctx, a, k, request, p.happened); err != nil || c.Remaining == "" {
		return err
	}
	if err := p.writeLists(); err != nil || !p.isIncomplete {
		return err
	}
	return errors.New("the report seems incomplete, so --remaining lists no key")
}

// describe names the keys that will be completed, and adds a sample of their responses and the counts.
func (p *report) describe() string {
	w := new(strings.Builder)
	_ = (&recordList{w: w}).printOperations(p.happened, "") // A Builder does not fail.
	fmt.Fprintln(w, "\nSample of the responses:")
	for _, r := range p.happened[:min(len(p.happened), maxExamples)] {
		response := p.responses[r.ID]
		fmt.Fprintf(w, "  %s  %d  %.200s\n", cli.Printable(string(r.Key)), response.Status, cli.Printable(string(response.Body)))
	}
	return w.String() + "\n" + p.summary()
}

func (p *report) summary() string {
	w := new(strings.Builder)
	for _, line := range slices.Sorted(maps.Keys(p.counts)) {
		fmt.Fprintf(w, "%7d  %s\n", p.counts[line], line)
	}
	return w.String()
}

// This part decides what each row of a report says, and builds its response.

// reportRow is a row whose operation has succeeded, or may have.
type reportRow struct {
	*candidates
	line     int
	isMargin bool            // see importer.ReportRow
	cells    string          // the result of describeRow
	id       string          // the cells of --by
	response *onced.Response // nil unless it has succeeded
}

// candidates has the records that the rows with one ID may mean. These rows share it.
type candidates struct {
	records []candidate

	// The first successful row sets the other fields.
	hasSuccess bool
	chosen     []*candidate // the selected ones
	ambiguity  string       // why no row can tell its record, or ""
}

// candidate is what the command keeps of a record. A whole one is three times as large.
type candidate struct {
	onced.ID
	token                  onced.Token
	state                  onced.State
	declined               bool
	isDated                bool // its times are those of its operation, and it is comparable
	createdAt, completedAt onced.Instant
	service, route         string
	guards                 []onced.Guard
	ids                    []string // as they are spelled in the record
}

// describeRow returns the cells that the command has read, so that the operator can recognize the payment.
func describeRow(row importer.ReportRow) (text string) {
	for _, column := range slices.Sorted(maps.Keys(row.Cells)) {
		text += fmt.Sprintf(" %s=%.80q", column, row.Cells[column])
	}
	return text
}

// columnValues contains the values of a repeated flag of the form COLUMN=VALUE.
type columnValues map[string][]string

func (v columnValues) columns() []string { return slices.Sorted(maps.Keys(v)) }

// fitting returns how many of the columns have one of their values.
func (v columnValues) fitting(row importer.ReportRow) (n int) {
	for column := range v {
		if v.fits(row, column) {
			n++
		}
	}
	return n
}

func (v columnValues) fits(row importer.ReportRow, column string) bool {
	return slices.ContainsFunc(v[column], func(value string) bool { return strings.EqualFold(value, row.Cells[column]) })
}

// cells returns what a row has in the columns, each in a line.
func (v columnValues) cells(row importer.ReportRow) string {
	var cells []string
	for _, column := range v.columns() {
		cells = append(cells, onced.LabelValue(row.Cells[column]))
	}
	return strings.Join(cells, "\n")
}

// readRows reads the columns that the flags and the response name.
func (p *report) readRows(template *onced.Response) (err error) {
	var columns []string
	parse := func(flags []string) columnValues {
		values := columnValues{}
		for _, text := range flags {
			column, value, ok := strings.Cut(text, "=")
			if !ok {
				err = fmt.Errorf("%q is not of the form COLUMN=VALUE", text)
			}
			columns = append(columns, column)
			values[column] = append(values[column], value)
		}
		return values
	}
	p.match, p.failed = parse(p.By), parse(p.Failed)
	if !slices.Equal(p.Succeeded, []string{"all"}) {
		p.succeeded = parse(p.Succeeded)
	}
	if err != nil {
		return err
	}
	var needed []string
	_, _ = fillResponse(template, func(column string) string { // This only collects the columns.
		needed = append(needed, column)
		return ""
	})
	file, err := importer.OpenFile(p.app.Ctx, p.Report, p.app.Stdin)
	if err != nil {
		return err
	}
	defer file.Close()
	columns = append(columns, needed...)
	if p.Payment != "" {
		columns = append(columns, p.Payment)
	}
	slices.Sort(columns)
	rows, err := file.ReadReport(slices.Compact(columns))
	if err != nil {
		return err
	}
	return p.addRows(p.finalRows(rows), template, needed)
}

// addRows keeps the rows that have not failed. needed has the columns of the template.
func (p *report) addRows(rows []importer.ReportRow, template *onced.Response, needed []string) (err error) {
	for _, source := range rows {
		row := &reportRow{line: source.Line, cells: describeRow(source), id: p.match.cells(source)}
		succeeded := p.succeeded != nil && p.succeeded.fitting(source) == len(p.succeeded)
		failed := p.failed.fitting(source) > 0
		id := strings.ToLower(row.id)
		row.isMargin = source.Margin && !succeeded
		succeeded = succeeded || p.succeeded == nil // --succeeded all
		switch {
		case row.isMargin:
			p.counts["rows are titles or totals"]++
		case succeeded && failed:
			return fmt.Errorf("line %d fits both --succeeded and --failed", row.line)
		case failed:
			p.counts["rows have failed"]++
			p.failedIDs[id] = true
			continue
		case succeeded && slices.ContainsFunc(needed, func(column string) bool { return source.Cells[column] == "" }):
			return fmt.Errorf("line %d lacks one of %q for its response", row.line, needed)
		case succeeded:
			p.counts["rows have succeeded"]++
			row.response, err = fillResponse(template, func(column string) string { return source.Cells[column] })
			if err != nil {
				return fmt.Errorf("line %d: %w", row.line, err)
			}
		default:
			p.counts[fmt.Sprintf("rows with %.40q fit neither --succeeded nor --failed", strings.ReplaceAll(p.succeeded.cells(source), "\n", ", "))]++
		}
		row.candidates = cmp.Or(p.byID[id], new(candidates))
		p.byID[id] = row.candidates
		p.rows = append(p.rows, row)
	}
	if p.counts["rows have succeeded"] == 0 {
		return fmt.Errorf("no row fits --succeeded; the file has these:\n%.300s", cmp.Or(p.summary(), "none"))
	}
	return nil
}

var (
	placeholder         = regexp.MustCompile(`\{[^{}"\s][^{}"]*\}`)
	stringOrPlaceholder = regexp.MustCompile(`"(\\.|[^"\\])*"|` + placeholder.String())
)

// fill replaces each {NAME} in a text.
func fill(text string, value func(string) string) string {
	return placeholder.ReplaceAllStringFunc(text, func(name string) string { return value(name[1 : len(name)-1]) })
}

// fillResponse returns the response for a row. In a JSON body, a cell is escaped inside of a string, and must be one
// JSON value elsewhere.
func fillResponse(template *onced.Response, cell func(string) string) (_ *onced.Response, err error) {
	response, headers := *template, http.Header{}
	response.Headers = slices.Clone(template.Headers)
	for i, h := range template.Headers {
		response.Headers[i].Value = fill(h.Value, cell)
		headers.Add(h.Name, h.Value)
	}
	body := string(template.Body)
	if !coding.IsJSON(headers) {
		response.Body = []byte(fill(body, cell))
		return &response, nil
	}
	response.Body = []byte(stringOrPlaceholder.ReplaceAllStringFunc(body, func(part string) string {
		return fill(part, func(column string) string {
			text := cell(column)
			if part[0] == '"' {
				quoted, _ := jsontext.AppendQuote(nil, text) // The reader has refused invalid UTF-8.
				return string(quoted[1 : len(quoted)-1])
			}
			if !json.Valid([]byte(text)) {
				err = fmt.Errorf("%.40q is not JSON; put %s in quotes, or set another Content-Type", text, part)
			}
			return text
		})
	}))
	return &response, err
}

// sampleBody returns a body that is valid JSON if it will be once a report has filled it.
func (c *keysResolve) sampleBody(body []byte) []byte {
	if c.Report == "" {
		return body
	}
	return placeholder.ReplaceAll(body, []byte("null"))
}

// This part finds the record that each row of a report means.

// findRecords compares the rows with all records, because a row can belong to a key that is completed or not selected.
func (p *report) findRecords(k cli.KeyClient) error {
	bar, read := terminal.NewBar(p.app.Stderr), 0
	bar.Begin("comparing", "keys")
	defer bar.Finish()
	return eachPage(p.app.Ctx, k, onced.ListRequest{AllTenants: true}, func(records []onced.Record) error {
		p.compare(records)
		read += len(records)
		bar.Show(0, terminal.Thousands(read)+" keys") // The total is not known.
		return nil
	})
}

// compare adds records to the rows that may mean them, even in another letter case or as a number.
func (p *report) compare(records []onced.Record) {
	for _, r := range records {
		spelled := p.ids(r, onced.LabelValue)
		for _, id := range slices.Concat(spelled, p.ids(r, asNumber)) {
			id = strings.ToLower(id)
			if p.failedIDs[id] {
				p.declined[r.ID] = true
			}
			c := p.byID[id]
			if c == nil {
				continue
			}
			if n := len(c.records); n == 0 || c.records[n-1].ID != r.ID { // A record can have the same ID twice.
				c.records = append(c.records, candidate{
					ID: r.ID, token: r.Token, state: r.State, declined: r.Declined,
					createdAt: r.CreatedAt, completedAt: r.CompletedAt, service: r.Service, route: r.Route,
					guards: slices.Clone(r.Subject.Guards()), ids: spelled,
					// If a lookup or an operator has completed the key, its operation can be older than the record.
					isDated: p.isComparable(r) && r.Attempts == nil,
				})
			}
			p.named[r.ID] = true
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
	values["tenant"] = onced.LocalTenant(r.Tenant)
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
		if len(row.records) == 0 && !row.isMargin {
			p.counts["rows are unmatched"]++
			p.unmatched++
			fmt.Fprintf(p.app.Stderr, "line %d matches no key:%s\n", row.line, row.cells)
		} else if problem := p.assign(row, selected); problem != "" {
			p.counts["rows are ambiguous"]++
			p.ambiguous++
			fmt.Fprintf(p.app.Stderr, "line %d: %.80q %s\n", row.line, row.id, problem)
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
	if !row.hasSuccess {
		row.hasSuccess = true
		row.ambiguity = p.choose(row.candidates, selected)
	}
	if row.ambiguity != "" {
		return row.ambiguity
	}
	for _, r := range row.chosen {
		if !slices.Contains(r.ids, row.id) {
			return fmt.Sprintf("is spelled differently in the key %q", r.Key)
		}
		if earlier, ok := p.responses[r.ID]; ok && !earlier.Equal(row.response) {
			p.responses[r.ID] = nil
			return "has succeeded twice; exclude refunds with another --succeeded, set --payment, or keep the row that retries should receive"
		}
		p.responses[r.ID] = row.response
	}
	return ""
}

// choose sets c.chosen to the selected candidates of a successful row. If the row is ambiguous, it returns the reason.
func (p *report) choose(c *candidates, selected map[onced.Token]bool) string {
	for i, r := range c.records {
		p.routes[r.service+r.route] = true
		switch {
		case !selected[r.token]:
			p.counts["keys of successful rows are not selected, and stay "+r.state.String()]++
		case slices.ContainsFunc(c.records, func(other candidate) bool { return p.competes(r, other) }):
			return "is ambiguous; add a --by, or first settle this key: " + keyCommand("get", r.ID, "")
		default:
			c.chosen = append(c.chosen, &c.records[i])
		}
	}
	return ""
}

// competes reports whether a successful row that fits the selected record r can belong to the other record instead.
func (p *report) competes(r, other candidate) bool {
	switch {
	case other.ID == r.ID, other.declined:
		return false
	case other.Key == r.Key: // With --scope, the operator has said which operation the report is about.
		return inScope(onced.Record{ID: other.ID}, p.Scope)
	}
	// Another route can ship or refund the same order. If it pays that order too, the two share a guard.
	sharesGuard := slices.ContainsFunc(r.guards, func(g onced.Guard) bool { return slices.Contains(other.guards, g) })
	anyRoute := p.Route == "" && p.Group == (groupFlag{})
	return sharesGuard || anyRoute || other.route == r.route
}

// This part finds out for which time a report proves that an operation without a row did not run. That time lies between
// two successes that the report has, because an export can lack its oldest or newest rows, whatever --covers says. A report
// that lacks a success proves nothing, because it is filtered or cut off.

// never is later than every other time.
const never = onced.Instant(math.MaxInt64)

// evidence is what the successes that onced has seen say about a report.
type evidence struct {
	start   onced.Instant // when the report's first success had ended, or never
	end     onced.Instant // when its last success began, or 0
	missing []onced.ID    // successes that it lacks
}

// doubt returns why the report does not prove that an operation did not run between two times, or "".
func (e evidence) doubt(began, ended onced.Instant) string {
	switch {
	case len(e.missing) > 0:
		return "the report seems incomplete"
	case began < e.start:
		return "the report has no success from before they began"
	case ended > e.end:
		return "the report has no success that began after they could last run"
	}
	return ""
}

// datedRow is a successful row with one of its records. The operation of the row happened between began and ended.
type datedRow struct {
	id           onced.ID
	began, ended onced.Instant
}

// isComparable reports whether a record is a completed operation of the same kind as the selected ones.
func (p *report) isComparable(r onced.Record) bool {
	if len(p.selected) == 0 || r.State != onced.StateCompleted || r.Declined || admin.MayBeOlder(r) {
		return false
	}
	return routeOf(r) == routeOf(p.selected[0]) && p.selectsName(r)
}

// mustList reports whether the report must have a row for a record if its response is a success.
func (p *report) mustList(r onced.Record) bool {
	if !p.isComparable(r) {
		return false
	}
	isCovered := p.start <= r.CreatedAt && r.CompletedAt <= p.end
	sameTenant := p.AllTenants || r.Tenant == p.selected[0].Tenant
	return isCovered && sameTenant
}

// datedRows returns the successful rows whose time is known.
func (p *report) datedRows() (dated []datedRow) {
	seen := map[*candidates]bool{}
	for _, row := range p.rows {
		if row.response == nil || seen[row.candidates] {
			continue
		}
		seen[row.candidates] = true
		// A row that names an order can belong to any key of that order.
		began, ended := never, onced.Instant(0)
		for _, r := range row.records {
			began = min(began, r.createdAt)
			ended = max(ended, cmp.Or(r.completedAt, never))
		}
		for _, r := range row.records {
			if r.isDated {
				dated = append(dated, datedRow{r.ID, began, ended})
			}
		}
	}
	return dated
}

// findEvidence compares the report with the stored responses.
func (p *report) findEvidence(k onced.Keeper) (e evidence, err error) {
	// successOf returns the status of a record if it is a 2xx or 3xx and no decline, and otherwise 0.
	successOf := func(id onced.ID) int {
		if err != nil {
			return 0
		}
		r, getErr := k.Get(p.app.Ctx, onced.GetRequest{ID: id})
		if onced.CodeOf(getErr) != onced.CodeKeyNotFound {
			err = getErr
		}
		decline := onced.Header{Name: onced.OutcomeHeader, Value: onced.OutcomeDeclined}
		if r.Response == nil || r.Response.Status >= 400 || slices.Contains(r.Response.Headers, decline) {
			return 0
		}
		return r.Response.Status
	}
	isSuccess := func(row datedRow) bool { return successOf(row.id) != 0 }

	e.start = never
	rows := p.datedRows()
	slices.SortFunc(rows, func(a, b datedRow) int { return cmp.Compare(a.ended, b.ended) })
	if i := slices.IndexFunc(rows, isSuccess); i >= 0 {
		e.start = rows[i].ended
	}
	slices.SortFunc(rows, func(a, b datedRow) int { return cmp.Compare(b.began, a.began) })
	if i := slices.IndexFunc(rows, isSuccess); i >= 0 {
		e.end = rows[i].began
	}

	for _, id := range p.unlisted {
		switch status := successOf(id); {
		case status == 0:
		case status >= 300 && p.declined[id]: // A form also redirects after a decline.
		case p.declined[id] && !p.Force: // With swapped statuses, the command would complete declined payments.
			return e, fmt.Errorf("a successful key has only failed rows; check --succeeded and --failed, "+
				"or add --force if it has no charge (see %s)", keyCommand("get", id, ""))
		default:
			e.missing = append(e.missing, id)
		}
	}
	if len(e.missing) > 0 {
		p.counts["successful keys have no row; export all rows, or add --force if none has a charge. See "+
			keyCommand("get", e.missing[0], "")] = len(e.missing)
	}
	if p.Force {
		e.missing = nil
	}
	return e, err
}

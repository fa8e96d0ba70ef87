package keyscmd

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/importer"
	"github.com/onced/onced/internal/coding"
)

// This file decides what each row of a report says, and builds its response.

// reportRow is a row whose operation has succeeded, or may have.
type reportRow struct {
	importer.ReportRow
	id       string                    // the cells of --by
	response *onced.Response           // nil unless it has succeeded
	records  map[onced.ID]onced.Record // that it may mean
}

// describe returns the cells that the command has read, so that the operator can recognize the payment.
func (row *reportRow) describe() (text string) {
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
	for column, values := range v {
		if slices.ContainsFunc(values, func(value string) bool { return strings.EqualFold(value, row.Cells[column]) }) {
			n++
		}
	}
	return n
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
	slices.Sort(columns)
	rows, err := file.ReadReport(slices.Compact(columns))
	if err != nil {
		return err
	}
	return p.addRows(rows, template, needed)
}

// addRows keeps the rows that have not failed. needed has the columns of the template.
func (p *report) addRows(rows []importer.ReportRow, template *onced.Response, needed []string) (err error) {
	for _, source := range rows {
		row := &reportRow{ReportRow: source, id: p.match.cells(source), records: map[onced.ID]onced.Record{}}
		succeeded := p.succeeded != nil && p.succeeded.fitting(source) == len(p.succeeded)
		failed := p.failed.fitting(source) > 0
		id := strings.ToLower(row.id)
		row.Margin = row.Margin && !succeeded
		succeeded = succeeded || p.succeeded == nil // --succeeded all
		switch {
		case row.Margin:
			p.counts["rows are titles or totals"]++
		case succeeded && failed:
			return fmt.Errorf("line %d fits both --succeeded and --failed", row.Line)
		case failed:
			p.counts["rows have failed"]++
			p.failedIDs[id] = true
			continue
		case succeeded && slices.ContainsFunc(needed, func(column string) bool { return row.Cells[column] == "" }):
			return fmt.Errorf("line %d lacks one of %q for its response", row.Line, needed)
		case succeeded:
			p.counts["rows have succeeded"]++
			row.response, err = fillResponse(template, func(column string) string { return row.Cells[column] })
			if err != nil {
				return fmt.Errorf("line %d: %w", row.Line, err)
			}
		default:
			p.counts[fmt.Sprintf("rows with %.40q fit neither --succeeded nor --failed", strings.ReplaceAll(p.succeeded.cells(source), "\n", ", "))]++
		}
		p.rows = append(p.rows, row)
		p.byID[id] = append(p.byID[id], row)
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

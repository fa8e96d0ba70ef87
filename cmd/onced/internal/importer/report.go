package importer

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// This file reads a provider's report for onced keys resolve. The operator names the columns, so all others are ignored.

// ReportRow is a row of a provider's report.
type ReportRow struct {
	Line  int
	Cells map[string]string // by the names that the caller has requested
	// Margin means that the row seems to be a title or the totals. It can still be an operation, as in a spreadsheet
	// that was sorted together with its header.
	Margin bool
}

// ReadReport returns the given columns of a file in CSV or JSON Lines. The column a.b is the field b of the object a.
func (f *File) ReadReport(columns []string) ([]ReportRow, error) {
	r := reportReader{File: f, columns: columns}
	if err := r.read(); err != io.EOF {
		return nil, err
	}
	for _, row := range r.rows {
		for _, text := range row.Cells {
			isDamaged := !utf8.ValidString(text) || mangledID.MatchString(text)
			if isDamaged && !row.Margin {
				return nil, fmt.Errorf("line %d: %.40q is not UTF-8, or a spreadsheet has changed it", row.Line, text)
			}
		}
	}
	return r.rows, nil
}

// reportReader collects rows. Its read methods return io.EOF if they succeed.
type reportReader struct {
	*File
	columns []string
	rows    []ReportRow
}

// read finds the format. The header of a CSV file is the first line that has all columns.
func (r *reportReader) read() error {
	var above [][]string
	missing := r.columns // in the line that is most like the header
	for {
		line, err := r.readLine(maxStoredBytes)
		if err == io.EOF {
			return fmt.Errorf("found no header with the columns %q", missing)
		}
		if err := cmp.Or(err, checkPacked(line)); err != nil {
			return err
		}
		if startOfJSON.Match(content(line)) {
			return r.readJSON(content(line))
		}
		separator, names := splitHeader(line)
		for i := range names {
			names[i] = columnName(names[i])
		}
		absent := slices.DeleteFunc(slices.Clone(r.columns), func(column string) bool {
			return indexOf(names, column) >= 0
		})
		if len(absent) == 0 {
			return r.readCSV(CSV{separator: separator, names: names}, above)
		}
		if len(absent) < len(missing) {
			missing = absent
		}
		above = append(above, names)
	}
}

func indexOf(names []string, column string) int {
	return slices.IndexFunc(names, func(name string) bool { return fold(name) == fold(column) })
}

var (
	startOfJSON = regexp.MustCompile(`^(\{|\[\s*(\{|$))`)
	// marginText matches the totals and a comment, but not the order #1001 or the customer Total Fitness.
	marginText = regexp.MustCompile(`(?i)^((grand |sub)?totals?|sum|summe|gesamt)(:| \(|$)|^(#|//) `)
	// payPalTotals matches the types of PayPal's footers and counts.
	payPalTotals = regexp.MustCompile(`^(SF|SC|RF|RC|FF)$`)
)

// readCSV reads the rows below the header, and those above it.
func (r *reportReader) readCSV(header CSV, above [][]string) error {
	places := map[string]int{}
	for _, column := range r.columns {
		places[column] = indexOf(header.names, column)
		if indexOf(header.names[places[column]+1:], column) >= 0 {
			return fmt.Errorf("two columns have the name %q", column)
		}
	}
	add := func(line int, texts []string, margin bool) {
		cells := map[string]string{}
		for column, i := range places {
			if i < len(texts) {
				cells[column] = texts[i]
			}
		}
		r.rows = append(r.rows, ReportRow{line, cells, margin})
	}
	for i, texts := range above {
		add(i+1, texts, true)
	}
	for {
		record, err := r.readRecord(header.separator)
		if err != nil {
			return err
		}
		record.comment = false // An order can begin with #.
		if !header.isRow(record) {
			continue
		}
		var texts []string
		for _, f := range record.fields {
			texts = append(texts, strings.TrimSpace(string(f.value)))
		}
		isWhole := len(texts) == len(header.names)
		margin := marginText.MatchString(cmp.Or(texts...))
		switch {
		case !payPalTotals.MatchString(texts[0]):
		case header.names[0] == "CH": // This is PayPal's header, so the numbers cannot be references.
			texts, margin = nil, true
		case !isWhole: // A whole row can be a payment, such as one from the state SC.
			margin = true
		}
		fits := margin || isWhole
		if !fits || record.err != nil {
			return fmt.Errorf("line %d does not have the header's %d fields, or has a stray quote", record.line, len(header.names))
		}
		add(record.line, texts, margin)
	}
}

// readJSON reads the given first line and the following ones.
func (r *reportReader) readJSON(line []byte) error {
	lines, missing := JSONL{File: r.File, begun: true}, slices.Clone(r.columns)
	err := checkFirstLine(line)
	for ; err == nil; line, err = lines.nextLine() {
		if !jsontext.Value(line).IsValid() {
			return fmt.Errorf("line %d is not valid JSON", r.number)
		}
		cells := map[string]string{}
		r.addFields(cells, "", line)
		missing = slices.DeleteFunc(missing, func(column string) bool { return cells[column] != "" })
		r.rows = append(r.rows, ReportRow{Line: r.number, Cells: cells})
	}
	if err == io.EOF && len(missing) > 0 {
		return fmt.Errorf("no line has the fields %q", missing)
	}
	return err
}

// addFields adds the requested fields of an object. null is empty, and numbers keep all their digits.
func (r *reportReader) addFields(cells map[string]string, prefix string, object []byte) {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(object, &fields) // Other values have no fields.
	for name, value := range fields {
		name = prefix + name
		if slices.Contains(r.columns, name) {
			var text string
			if json.Unmarshal(value, &text) != nil {
				text = string(value)
			}
			cells[name] = strings.TrimSpace(text)
		}
		if slices.ContainsFunc(r.columns, func(column string) bool { return strings.HasPrefix(column, name+".") }) {
			r.addFields(cells, name+".", value)
		}
	}
}

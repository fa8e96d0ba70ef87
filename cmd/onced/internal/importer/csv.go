package importer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// CSV is the Source for a table in the form that psql writes with \copy … CSV HEADER.
type CSV struct {
	*File
	Table

	separator byte
	names     []string // of the columns; "" for one without a name
	meanings  []string // see readColumns
	padded    bool     // the header has spaces around its separators
}

const (
	separators = ",;\t|"
	copyAdvice = `write the file with \copy … TO 'FILE' CSV HEADER`
)

// separatorLine matches the line that tells Excel the separator.
var separatorLine = regexp.MustCompile(`(?i)^"?sep=`)

// Read implements Source.
func (c *CSV) Read(_ context.Context, position string, handle func(Page) error) error {
	if err := c.readHeader(); err != nil {
		return err
	}
	return c.readPages(position, handle, func() (func() Entry, error) {
		r, err := c.readRecord(c.separator)
		for err == nil && !c.isRow(r) {
			r, err = c.readRecord(c.separator)
		}
		return func() Entry {
			values, err := c.row(r)
			if err != nil {
				return Entry{Name: lineName(r.line), Err: err}
			}
			return c.entry(lineName(r.line), values)
		}, err
	})
}

// readHeader finds the separator and the columns. Its errors do not quote a row, which can contain credentials.
func (c *CSV) readHeader() error {
	var line []byte
	for len(bytes.Trim(content(line), separators)) == 0 || separatorLine.Match(content(line)) { // The header shows the separator too.
		var err error
		switch line, err = c.readLine(maxStoredBytes); {
		case err == io.EOF:
			return errors.New("the file is empty; " + copyAdvice)
		case err == errTooLong:
			return fmt.Errorf("line %d is longer than the limit of %s; %s", c.number+1, maxStoredBytes, copyAdvice)
		case err != nil:
			return err
		}
	}
	switch err := checkPacked(line); {
	case err != nil:
		return err
	case content(line)[0] == '{' || content(line)[0] == '[':
		return errors.New("the file is JSON; import it with onced import jsonl")
	case !isHeader(line) && bytes.Contains(line, []byte("\t")):
		return fmt.Errorf("line %d is not a header, and the file seems to be in PostgreSQL's text format; %s", c.number, copyAdvice)
	case !isHeader(line):
		return fmt.Errorf("line %d is not a header with the columns key and response; remove any title above the header, or %s", c.number, copyAdvice)
	}
	var names []string
	c.separator, names = splitHeader(line)
	for _, text := range names {
		c.names, c.padded = append(c.names, columnName(text)), c.padded || strings.Trim(text, " ") != text
	}
	for _, known := range []string{"key", "response"} {
		if !slices.ContainsFunc(c.names, func(name string) bool { return knownColumn(name) == known }) {
			return fmt.Errorf("line %d: the header has no column %s; expected at least key and response, so rename the columns that have them", c.number, known)
		}
	}
	var err error
	if c.meanings, err = c.readColumns(c.names, "rename it or leave it out"); err != nil {
		return fmt.Errorf("line %d: %w", c.number, err)
	}
	return nil
}

// splitHeader splits a line at the first kind of separator that it has outside of quotes.
func splitHeader(line []byte) (separator byte, names []string) {
	text := strings.TrimPrefix(strings.TrimRight(string(line), "\r\n"), mark)
	start, quoted := 0, false
	for i := 0; i < len(text) && len(names) < maxFields-1; i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case !quoted && strings.IndexByte(separators, c) >= 0 && (names == nil || c == separator):
			separator, names, start = c, append(names, text[start:i]), i+1
		}
	}
	return cmp.Or(separator, ','), append(names, text[start:])
}

// isHeader reports whether a line names a known column.
func isHeader(line []byte) bool {
	_, names := splitHeader(line)
	return slices.ContainsFunc(names, func(name string) bool { return knownColumn(columnName(name)) != "" })
}

// columnName returns a field of the header without quotes and padding.
func columnName(text string) string { return strings.TrimSpace(strings.ReplaceAll(text, `"`, "")) }

// isRow reports whether a record is neither empty, nor a comment, nor the header of another file that was appended.
func (c *CSV) isRow(r record) bool {
	return !r.empty() && (!r.comment || len(r.fields) == len(c.names)) &&
		!slices.EqualFunc(r.fields, c.names, func(f field, name string) bool { return fold(columnName(string(f.value))) == fold(name) })
}

func (c *CSV) row(r record) (row, error) {
	if r.err != nil {
		return nil, r.err
	}
	if len(r.fields) != len(c.names) {
		return nil, fmt.Errorf("the row has %d fields, but the header has %d; %s", len(r.fields), len(c.names), copyAdvice)
	}
	c.unpad(r.fields[1:])
	values := row{}
	for i, f := range r.fields {
		if c.names[i] == "" && len(f.value) > 0 {
			return nil, fmt.Errorf("field %d has a value, but no name in the header; name the column or leave it out", i+1)
		}
		column := c.meanings[i]
		if column == "" {
			continue
		}
		name := strings.TrimPrefix(column, labelPrefix)
		if decoded, ok := decodeBytea(f.value); ok && column != "response" {
			return nil, fmt.Errorf(`%s begins with \x, so it can be a text or a bytea; use onced import postgres, which knows its type`, name)
		} else if ok {
			values[column] = decoded
		} else if err := c.checkField(column, f); err != nil {
			return nil, fmt.Errorf("%s %w", name, err)
		} else if f.quoted || len(f.value) > 0 {
			values[column] = f.value
		}
	}
	return values, nil
}

// unpad removes one space from each field that follows a separator, if all without quotes have one. Any further space
// belongs to the value. So can a single one, unless the header is padded too.
func (c *CSV) unpad(fields []field) {
	var padded []*field
	for i, f := range fields {
		if f.quoted || len(f.value) == 0 {
			continue
		}
		if f.value[0] != ' ' {
			return
		}
		padded = append(padded, &fields[i])
	}
	if c.padded || len(padded) > 1 {
		for _, f := range padded {
			f.value = f.value[1:]
		}
	}
}

var (
	// mangledID matches what spreadsheets make of an ID that consists of digits.
	mangledID = regexp.MustCompile(`^ *(\d([.,]\d+)?[eE]\+\d+|=".*") *$`)
	// floatID matches what data frames make of it.
	floatID = regexp.MustCompile(`^\d+\.0+$`)
	// groupedID matches it with separators between thousands.
	groupedID = regexp.MustCompile(`^ *[1-9]\d{0,2}([,.'’\p{Zs}]\d{3})+ *$`)
)

// checkField returns an error if a field may not be what the table had. The error continues a sentence about the column.
func (c *CSV) checkField(column string, f field) error {
	const literally = "if it is the real value, put it in quotes, as FORCE_QUOTE * does"
	text, isLabel := string(f.value), strings.HasPrefix(column, labelPrefix)
	isID := column == "key" || column == "account" || isLabel
	switch {
	case !utf8.Valid(f.value):
		return errors.New("is not valid UTF-8; save the file as UTF-8, and write binary data as bytea")
	case isID && (mangledID.MatchString(text) || floatID.MatchString(text) && !f.quoted):
		return fmt.Errorf("is %.40q, so a spreadsheet or a script has changed a number, and other rows may have lost digits too; %s, and do not edit it",
			text, copyAdvice)
	case isLabel && groupedID.MatchString(text) && (!f.quoted || strings.IndexByte(text, c.separator) >= 0):
		return fmt.Errorf("is %.40q, so a spreadsheet may have grouped the digits of a number; %s, and do not edit it; "+
			"if it is the real value, put it in quotes, and use a separator that it does not contain", text, copyAdvice)
	case f.quoted:
		return nil
	case text == `\N`, strings.HasPrefix(text, `\\x`), strings.Contains(text, `"`), c.separator == '\t' && strings.Contains(text, `\`):
		return errors.New("has a backslash or a quote outside of quotes, as in PostgreSQL's text format; " + copyAdvice + "; " + literally)
	case text == "NULL", text == "null" && column != "response":
		return fmt.Errorf("is %s, which could be a text or a missing value; leave a missing value empty; %s", text, literally)
	case c.padded && column == "response" && strings.Trim(text, " ") != text:
		return errors.New("begins or ends with a space, which could be padding, as in the header; " + literally)
	}
	return nil
}

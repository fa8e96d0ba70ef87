package importer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/onced/onced"
)

// CSV is the Source for a table in the form that psql writes with \copy … CSV HEADER.
type CSV struct {
	*File
	Table Table

	separator byte
	columns   []string // "" for one without a name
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
			item, err := c.item(r)
			return Entry{Name: lineName(r.line), Item: item, Err: err}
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
		name := columnName(text)
		if err := checkName(name, c.columns, "rename it or leave it out"); err != nil && name != "" {
			return fmt.Errorf("line %d: %w", c.number, err)
		}
		c.columns, c.padded = append(c.columns, name), c.padded || strings.Trim(text, " ") != text
	}
	for _, name := range []string{"key", "response"} {
		if !slices.Contains(c.columns, name) {
			return fmt.Errorf("line %d: the header has no column %s; expected at least key and response", c.number, name)
		}
	}
	return nil
}

// splitHeader splits a line at the first kind of separator in it. No known column has one in its name.
func splitHeader(line []byte) (separator byte, names []string) {
	text := strings.TrimPrefix(strings.TrimRight(string(line), "\r\n"), mark)
	separator = ','
	if i := strings.IndexAny(text, separators); i >= 0 {
		separator = text[i]
	}
	return separator, strings.SplitN(text, string(separator), maxFields)
}

// isHeader reports whether a line names a known column.
func isHeader(line []byte) bool {
	_, names := splitHeader(line)
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(knownColumns, columnName(name)) })
}

var betweenWords = strings.NewReplacer(" ", "", "_", "", "-", "")

// columnName returns the known column for a text such as "Created At", or else the text without quotes.
func columnName(text string) string {
	text = strings.TrimSpace(strings.Trim(strings.TrimSpace(text), `"`))
	for _, name := range knownColumns {
		if len(text) <= 2*len(name) && strings.EqualFold(betweenWords.Replace(text), betweenWords.Replace(name)) {
			return name
		}
	}
	return text
}

// isRow reports whether a record is neither empty, nor a comment, nor the header of another file that was appended.
func (c *CSV) isRow(r record) bool {
	return !r.empty() && (!r.comment || len(r.fields) == len(c.columns)) &&
		!slices.EqualFunc(r.fields, c.columns, func(f field, column string) bool { return columnName(string(f.value)) == column })
}

func (c *CSV) item(r record) (onced.Item, error) {
	if r.err != nil {
		return onced.Item{}, r.err
	}
	if len(r.fields) != len(c.columns) {
		return onced.Item{}, fmt.Errorf("the row has %d fields, but the header has %d; %s", len(r.fields), len(c.columns), copyAdvice)
	}
	values := row{}
	for i, f := range r.fields {
		column := c.columns[i]
		if column == "" && len(f.value) > 0 {
			return onced.Item{}, fmt.Errorf("field %d has a value, but no name in the header; name the column or leave it out", i+1)
		}
		if decoded, ok := decodeBytea(f.value); ok && column != "response" {
			return onced.Item{}, fmt.Errorf(`%s begins with \x, so it can be a text or a bytea; use onced import postgres, which knows its type`, column)
		} else if ok {
			values[column] = decoded
		} else if err := c.checkField(column, f); err != nil {
			return onced.Item{}, fmt.Errorf("%s %w", column, err)
		} else if f.quoted || len(f.value) > 0 {
			values[column] = f.value
		}
	}
	return c.Table.item(values)
}

var (
	// mangledID matches what spreadsheets make of an ID that consists of digits.
	mangledID = regexp.MustCompile(`^ *(\d([.,]\d+)?[eE]\+\d+|=".*") *$`)
	// floatID matches what data frames make of it.
	floatID = regexp.MustCompile(`^\d+\.0+$`)
)

// checkField returns an error if a field may not be what the table had. The error continues a sentence about the column.
func (c *CSV) checkField(column string, f field) error {
	const literally = "if it is the real value, put it in quotes, as FORCE_QUOTE * does"
	text, isID := string(f.value), column == "key" || column == "account"
	switch {
	case !utf8.Valid(f.value):
		return errors.New("is not valid UTF-8; save the file as UTF-8, and write binary data as bytea")
	case isID && (mangledID.MatchString(text) || floatID.MatchString(text) && !f.quoted):
		return fmt.Errorf("is %.40q, so a spreadsheet or a script has changed a number, and other rows may have lost digits too; %s, and do not edit it",
			text, copyAdvice)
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

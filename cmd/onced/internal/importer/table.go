package importer

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/usertext"
)

// Table converts the rows of a table, from PostgreSQL or from CSV.
type Table struct {
	Target Target
	Format Format

	ignored []string // columns
}

// row contains the values of a row by the meaning of their column. A value is nil if it is NULL.
type row map[string][]byte

// text returns a value without the padding of the type char(n).
func (r row) text(column string) string { return strings.TrimRight(string(r[column]), " ") }

func (r row) instant(column string, parse func(string) (onced.Instant, error)) (onced.Instant, error) {
	if strings.TrimSpace(r.text(column)) == "" {
		return 0, nil
	}
	at, err := parse(r.text(column))
	if err != nil {
		return 0, fmt.Errorf("%s: %w", column, err)
	}
	return at, nil
}

// decodeBytea returns the bytes of a value in the form \x7b7d. It returns false for any other text.
func decodeBytea(text []byte) ([]byte, bool) {
	if len(text) < 2 || string(text[:2]) != `\x` {
		return nil, false
	}
	decoded, err := hex.AppendDecode([]byte{}, text[2:])
	return decoded, err == nil
}

// entry converts a row. The item keeps the bytes of the response.
func (t *Table) entry(name string, r row) Entry {
	e := Entry{Name: name}
	e.Err = t.convert(&e, r)
	return e
}

func (t *Table) convert(e *Entry, r row) (err error) {
	request := Request{Account: r.text("account"), Method: r.text("method"), Path: r.text("path"), Scope: r.text("scope"), Key: r.text("key")}
	e.Item, err = t.Format.item(r["status"], r["headers"], r["response"])
	if err = cmp.Or(t.Target.place(e, request, r), err); err != nil { // A skipped entry does not have to be readable.
		return err
	}
	for column := range r {
		if label, ok := strings.CutPrefix(column, labelPrefix); ok {
			if err := admin.CheckStoredText("label "+label, strings.TrimSpace(r.text(column))); err != nil {
				return err
			}
		}
	}
	if e.Item.CreatedAt, err = r.instant("created_at", usertext.ParseEventTime); err != nil {
		return err
	}
	e.Item.ExpiresAt, err = r.instant("expires_at", usertext.ParseExpiry)
	if e.Item.ExpiresAt == usertext.Never && t.Target.Retention != 0 {
		e.Item.ExpiresAt = 0
	}
	return err
}

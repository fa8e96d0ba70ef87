package importer

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/timestamp"
)

// Table converts the rows of a table, from PostgreSQL or from CSV.
type Table struct {
	Target Target
	Format Format
}

var knownColumns = []string{"key", "response", "status", "created_at", "expires_at", "account", "method", "path", "scope"}

// checkName returns an error if the import cannot use a column that follows others. fix says how to rename or remove one.
func checkName(name string, others []string, fix string) error {
	switch {
	case !slices.Contains(knownColumns, name):
		return fmt.Errorf("the column %.80q is unknown and could contain the account or the status; %s; the known columns are %s",
			name, fix, strings.Join(knownColumns, ", "))
	case slices.Contains(others, name):
		return fmt.Errorf("there are two columns with the name %s; %s", name, fix)
	}
	return nil
}

// row contains the values of a row by the name of their column. A value is nil if it is NULL.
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

// item converts a row. The item keeps the bytes of the response.
func (t Table) item(r row) (onced.Item, error) {
	request := Request{Account: r.text("account"), Method: r.text("method"), Path: r.text("path"), Scope: r.text("scope"), Key: r.text("key")}
	item, err := t.Format.item(r["status"], r["response"])
	if err = cmp.Or(t.Target.place(&item, request), err); err != nil { // A skipped entry does not have to be readable.
		return item, err
	}
	if item.CreatedAt, err = r.instant("created_at", timestamp.ParseEvent); err != nil {
		return item, err
	}
	item.ExpiresAt, err = r.instant("expires_at", timestamp.ParseExpiry)
	if item.ExpiresAt == timestamp.Never && t.Target.Retention != 0 {
		item.ExpiresAt = 0
	}
	return item, err
}

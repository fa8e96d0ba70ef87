package importer

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/onced/onced"
)

// Postgres is the Source for the rows of a query. It reads them from one snapshot in the order of their keys. A position
// is the last key of a page.
type Postgres struct {
	Query  string
	Target Target
	Format Format

	db      *sql.DB
	version string
}

// TableQuery returns the query for all rows of a table, whose name can include the schema.
func TableQuery(table string) string {
	parts := strings.Split(table, ".")
	for i := range parts {
		parts[i] = pq.QuoteIdentifier(parts[i])
	}
	return "SELECT * FROM " + strings.Join(parts, ".")
}

// Open connects to the server.
func (p *Postgres) Open(ctx context.Context, url string) error {
	u, err := parseURL(url, "postgres", "postgresql")
	if err != nil {
		return err
	}
	connector, err := pq.NewConnector(url)
	if err != nil {
		return fmt.Errorf("the URL of the source is invalid: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, sourceTimeout)
	defer cancel()
	p.db = sql.OpenDB(connector)
	const identity = "SELECT concat_ws(' ', $1::text, inet_server_addr(), inet_server_port(), current_database(), current_user, current_schemas(false))"
	if err := p.db.QueryRowContext(ctx, identity, u.Host).Scan(&p.version); err != nil {
		p.db.Close()
		if errors.Is(err, pq.ErrSSLNotSupported) {
			err = errors.New("the server does not use TLS; to connect without it, add ?sslmode=disable to the URL")
		}
		return fmt.Errorf("connecting to PostgreSQL: %w", err)
	}
	return nil
}

// Version implements Source.
func (p *Postgres) Version() string { return p.version }

// Close implements Source.
func (p *Postgres) Close() error { return p.db.Close() }

func postgresError(err error) error {
	const undefinedColumn = "42703"
	if e, ok := errors.AsType[*pq.Error](err); ok { // Its text has a position in a query that the user did not write.
		if err = errors.New(e.Message); e.Code == undefinedColumn {
			err = fmt.Errorf("%w; expected the columns key and response, which --query can rename with AS", err)
		}
	}
	return fmt.Errorf("reading from PostgreSQL: %w", err)
}

// Read implements Source.
func (p *Postgres) Read(ctx context.Context, position string, handle func(Page) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the transaction without reading the remaining rows
	rows, total, err := p.query(ctx, position)
	if err != nil {
		return postgresError(err)
	}
	columns, err := rows.ColumnTypes()
	if err != nil {
		return postgresError(err)
	}
	values, targets := row{}, make([]any, len(columns))
	var key []byte
	targets[0] = &key
	for i, column := range columns[1:] {
		name := column.Name()
		if err := checkColumn(name, column.DatabaseTypeName()); err != nil {
			return err
		}
		if values[name] != nil {
			return fmt.Errorf("the query has two columns with the name %s; select only one of them", name)
		}
		values[name] = new([]byte)
		targets[i+1] = values[name]
	}
	var page Page
	for done := 0; rows.Next(); done++ {
		if err := rows.Scan(targets...); err != nil {
			return postgresError(err)
		}
		// Accounts can have the same key. Their rows must be in one page, because a resume starts after that key.
		if page.full() && page.Next != "" && page.Next != string(key) {
			page.Done = float64(done) / float64(total)
			if err := handle(page); err != nil {
				return err
			}
			page = Page{}
		}
		item, err := p.item(values)
		page.add(Entry{Name: strconv.Quote(values.text("key")), Item: item, Err: err})
		page.Next = string(key)
	}
	if err := rows.Err(); err != nil {
		return postgresError(err)
	}
	page.Next, page.Done = "", 1
	return handle(page)
}

var knownColumns = []string{"key", "response", "status", "created_at", "expires_at", "account", "method", "path", "scope"}

// checkColumn returns an error if the import could misread a column. The types of extensions have no typeName.
func checkColumn(name, typeName string) error {
	switch {
	case !slices.Contains(knownColumns, name):
		return fmt.Errorf("the column %q is unknown and could contain the account or the status; use --query to rename it with AS or to leave it out; "+
			"the known columns are %s", name, strings.Join(knownColumns, ", "))
	case (name == "key" || name == "account") && (typeName == "UUID" || typeName == ""):
		return fmt.Errorf("the column %[1]s has a type such as uuid or citext that ignores case, but onced does not; "+
			"use --query to select the text that clients send, such as %[1]s::text or upper(%[1]s::text) AS %[1]s", name)
	case name == "expires_at" && (typeName == "TIMESTAMP" || typeName == "DATE"):
		return errors.New("the column expires_at has no time zone; use --query to add the one that the application uses, " +
			"as in expires_at::timestamp AT TIME ZONE 'America/New_York' AS expires_at")
	}
	return nil
}

// query returns the rows after a position, and their number. It adds the position of each row as the first column.
func (p *Postgres) query(ctx context.Context, position string) (rows *sql.Rows, total int, err error) {
	tx, err := p.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true})
	if err != nil {
		return nil, 0, err
	}
	// With this setting, a policy that would hide rows from the user causes an error.
	if _, err := tx.ExecContext(ctx, "SET LOCAL row_security = off"); err != nil {
		return nil, 0, err
	}
	const key = `key::text COLLATE "C"`
	from := " FROM (" + strings.TrimRight(p.Query, "; \n") + "\n) AS source WHERE $1 = '' OR " + key + " > $1"
	// The second count verifies that the column exists. Without it, every row would be unknown.
	if err := tx.QueryRowContext(ctx, "SELECT count(*), count(response)"+from, position).Scan(&total, new(int)); err != nil {
		return nil, 0, err
	}
	rows, err = tx.QueryContext(ctx, "SELECT "+key+", *"+from+" ORDER BY 1 NULLS FIRST", position)
	return rows, total, err
}

func (p *Postgres) item(r row) (onced.Item, error) {
	request := Request{Account: r.text("account"), Method: r.text("method"), Path: r.text("path"), Scope: r.text("scope"), Key: r.text("key")}
	item, err := p.Format.item(r.bytes("status"), r.bytes("response"))
	if err = cmp.Or(p.Target.place(&item, request), err); err != nil { // A skipped entry does not have to be readable.
		return item, err
	}
	if item.CreatedAt, err = r.instant("created_at"); err != nil {
		return item, err
	}
	item.ExpiresAt, err = r.instant("expires_at")
	return item, err
}

// row contains the values of a row by the name of their column.
type row map[string]*[]byte

// bytes returns nil if the value is NULL or the column does not exist.
func (r row) bytes(column string) []byte {
	if r[column] == nil {
		return nil
	}
	return *r[column]
}

// text returns a value without the padding of the type char(n).
func (r row) text(column string) string { return strings.TrimRight(string(r.bytes(column)), " ") }

func (r row) instant(column string) (onced.Instant, error) {
	if r.bytes(column) == nil {
		return 0, nil
	}
	t, err := time.Parse(time.RFC3339, r.text(column))
	if err != nil {
		return 0, fmt.Errorf("%s is %.40q; expected a timestamp", column, r.text(column))
	}
	return onced.InstantOf(t), nil
}

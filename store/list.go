package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/stored"
)

// These limits keep the memory of all scans independent of the table's size, and of the number of callers.
const (
	pageBytes  = 1 << 20 // A page ends once it has read this much, even if few of the rows match.
	maxReaders = 4       // that read a page at the same time, and that have a turn
)

// ListQuery selects records.
type ListQuery struct {
	Tenant string // "" for all tenants
	// Service selects the tenants for which stored.InService is true. A page never names another one, not even in Next.
	Service string
	Scope   *string  // nil for all scopes
	Prefix  string   // of the key
	Exact   bool     // Prefix is the whole key
	After   onced.ID // the Next of the previous page; an empty Tenant for the first page
	Open    bool     // only records that are not settled (running or unknown); this does not read the others
	// Unconfirmed selects only unconfirmed orders. It reads the other records only while the index may lack older ones.
	Unconfirmed bool
	// LabelValue selects the records from the index of labels, which can also have other values; "" for all records.
	LabelValue string
	Account    string // only tenants for whose local name onced.IsTenantOf is true; "" for all
	// IsAccounts narrows Account down. It gets only the tenants that pass that filter; nil for all of them.
	IsAccounts func(tenant string) bool
	// Markers selects markers (values that have a lease) instead of records. Scope, Prefix, and After are those of values.
	Markers bool
	MatchID func(onced.ID) bool // reports whether to read a record; nil for all
	// NextKey returns the key of an ID if its record is to be read. Otherwise, it returns a larger key of the same scope at
	// which to continue, or false to continue with the next scope. It is nil for all records.
	NextKey func(onced.ID) (onced.Key, bool)
	// Match reports whether to include a record; nil for all. It must not change the row or call methods of the Table.
	Match func(*fsm.Row) bool
	Limit int // the maximum number of records in the page
	Work  int // the maximum number of records and scopes to read; 0 for 10,000

	services []string // the result of Table.Services
}

// Services returns the names of the services that a query for a service covers. The service "" stands for all.
func (t *Table) Services(service string) []string {
	if service != "" {
		return []string{service}
	}
	return append([]string{onced.DefaultService}, t.Meta().APITokens.PrivateServices()...)
}

// ListRow is a record of the table.
type ListRow struct {
	ID  onced.ID
	Row *fsm.Row
}

// ListPage is one page of records, ordered by tenant, scope, and key.
type ListPage struct {
	Rows []ListRow
	Next onced.ID // the After of the next page, if More is set; otherwise zero
	More bool     // there may be more records, even if this page is empty
	Read int      // the bytes of the rows that were read, including those that do not match
}

// TakeTurn waits until few other callers hold pages in memory, and returns the function that ends the turn. A call
// that reads only one page and converts it immediately needs none, so that payments rarely wait for long lists.
func (t *Table) TakeTurn(ctx context.Context) (end func(), _ error) {
	select {
	case t.turns <- struct{}{}:
		return func() { <-t.turns }, nil
	case <-ctx.Done():
		return nil, errors.New("this node is busy with other lists")
	}
}

// List returns the first page of records that match a query. They are all from the same point in time.
// Only More says whether the page is the last one.
func (t *Table) List(q ListQuery) (ListPage, error) {
	t.pageReads <- struct{}{}
	defer func() { <-t.pageReads }()
	if q.Work <= 0 {
		q.Work = 10_000
	}
	q.services = t.Services(q.Service)
	var page ListPage
	err := t.use(func(d *db) (err error) {
		page, err = d.list(q)
		return err
	})
	if err != nil {
		return ListPage{}, fmt.Errorf("listing records: %w", err)
	}
	return page, nil
}

// ListAll calls fn with all records that match a query, whose Limit it ignores. If fn returns an error, ListAll stops
// and returns it. If the table changes during the call, the records are not all from the same point in time. fn may call
// methods of the Table.
func (t *Table) ListAll(q ListQuery, fn func(ListRow) error) error {
	q.Limit = 512
	for {
		page, err := t.List(q)
		if err != nil {
			return err
		}
		for _, row := range page.Rows {
			if err := fn(row); err != nil {
				return err
			}
		}
		if !page.More {
			return nil
		}
		q.After = page.Next
	}
}

func (d *db) list(q ListQuery) (page ListPage, err error) {
	s := d.NewSnapshot()
	defer func() { err = errors.Join(err, s.Close()) }()
	space := string(spaceRow)
	switch {
	case q.Markers:
		space = string(spaceMarker)
	case q.LabelValue != "":
		space = string(appendLabelPrefix(nil, q.LabelValue))
	case q.Open:
		space = string(spaceOpen)
	case q.Unconfirmed && keepsAll(s):
		space = string(spaceKept)
	}
	lower, upper := q.bounds(space)
	iter, err := s.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return page, err
	}
	defer func() { err = errors.Join(err, iter.Close()) }()

	page.Next = q.After
	ok := iter.First()
	for work := 0; ok; work++ {
		id, err := decodeValueID(iter.Key()[len(space):])
		if err != nil {
			return page, err
		}
		if stored.InService(id.Tenant, q.Service) { // Another service is skipped in one step.
			if len(page.Rows) >= q.Limit || work >= q.Work || page.Read >= pageBytes {
				page.More = true
				return page, nil
			}
			page.Next = id // even if it does not match, so that each page makes progress
		}
		if next := q.skip(space, id); next != nil {
			ok = iter.SeekGE(next)
			continue
		}
		if q.MatchID != nil && !q.MatchID(id) {
			ok = iter.Next()
			continue
		}
		row, err := q.read(s, iter, id)
		if err != nil {
			return page, err
		}
		if row != nil {
			page.Read += row.Size() + len(row.Response)
		}
		selected := row != nil && (!q.Unconfirmed || row.IsUnconfirmed())
		if selected && (q.Match == nil || q.Match(row)) {
			page.Rows = append(page.Rows, ListRow{id, row})
		}
		ok = iter.Next()
	}
	page.Next = onced.ID{}
	return page, iter.Error()
}

func (q ListQuery) matchesAccount(tenant string) bool {
	if q.Account == "" {
		return true
	}
	return onced.IsTenantOf(onced.LocalTenant(tenant), q.Account) && (q.IsAccounts == nil || q.IsAccounts(tenant))
}

func (q ListQuery) matchesKey(key string) bool {
	if q.Exact {
		return key == q.Prefix
	}
	return strings.HasPrefix(key, q.Prefix)
}

// bounds returns the range of keys that can match; upper is exclusive. space is what precedes the ID in each key.
func (q ListQuery) bounds(space string) (lower, upper []byte) {
	prefix := space + q.Tenant
	lower, upper = []byte(prefix+"\x00"), []byte(prefix+"\x01")
	switch {
	case q.Tenant == "":
		if len(q.services) == 1 {
			prefix += onced.FullTenant(q.services[0], onced.TenantPrefix(q.Account))
		}
		lower, upper = []byte(prefix), []byte(prefix+"\xff")
	case q.Scope != nil:
		prefix += "\x00" + *q.Scope
		lower, upper = []byte(prefix+"\x00"+q.Prefix), []byte(prefix+"\x01")
	}
	if q.After.Tenant != "" {
		next := append(appendID([]byte(space), q.After), 0) // the smallest key after it
		if string(next) > string(lower) {
			lower = next
		}
	}
	return lower, upper
}

// skip returns where to continue after a record with another service, account, or scope, or a key that does not match: at a later
// key in the same scope, or at a later scope. It returns nil for a record that is not skipped.
func (q ListQuery) skip(space string, id onced.ID) []byte {
	switch isForeign := !stored.InService(id.Tenant, q.Service); {
	case isForeign && onced.ServiceOf(id.Tenant) != "":
		return []byte(space + onced.ServiceOf(id.Tenant) + "/\xff")
	case isForeign:
		return []byte(space + id.Tenant + "\x01")
	case !q.matchesAccount(id.Tenant):
		return []byte(space + q.nextTenant(id.Tenant))
	}
	next, inScope := id.Key, q.Scope == nil || id.Scope == *q.Scope
	switch {
	case !inScope:
	case !q.matchesKey(string(id.Key)):
		next, inScope = onced.Key(q.Prefix), string(id.Key) < q.Prefix
	case q.NextKey != nil:
		next, inScope = q.NextKey(id)
	}
	switch {
	case !inScope:
		return []byte(space + id.Tenant + "\x00" + id.Scope + "\x01")
	case next == id.Key:
		return nil
	}
	id.Key = next
	return appendID([]byte(space), id)
}

// nextTenant returns where the tenants of the account can continue after one that belongs to another account.
func (q ListQuery) nextTenant(after string) string {
	next := "\xff"
	for _, service := range q.services {
		hashed := onced.FullTenant(service, onced.TenantPrefix(q.Account)+"@")
		if strings.HasPrefix(after, hashed) {
			return after + "\x01"
		}
		for _, start := range []string{hashed, onced.FullTenant(service, q.Account)} {
			if after < start {
				next = min(next, start)
			}
		}
	}
	return next
}

// read returns the row at the iterator's position, which may be in an index. The result is nil for a marker that has
// expired.
func (q ListQuery) read(s *pebble.Snapshot, iter *pebble.Iterator, id onced.ID) (*fsm.Row, error) {
	switch {
	case q.Markers:
		return readMarker(s, id)
	case q.LabelValue != "" || q.Unconfirmed:
		return readRow(direct{s}, id)
	case q.Open:
		return readOpenRow(s, id)
	}
	v, err := iter.ValueAndErr()
	if err != nil {
		return nil, err
	}
	return followRow(direct{s}, id, v)
}

// This part keeps the index of labels. It has only their values, so that a search needs no name. Readers compare the row,
// so a short digest is enough.
//
// The rows of guards follow the entries for their value. Lists and exports then need not read them, and Pebble finds the place
// of both keys with one search.

const (
	labelPrefixBytes = 1 + fsm.LabelPrefixBytes
	guardMark        = 0xff // no tenant begins with it
)

// appendLabelPrefix appends what precedes the IDs of the rows with a value.
func appendLabelPrefix(b []byte, value string) []byte {
	prefix := fsm.LabelPrefix(value)
	return append(append(b, spaceLabel), prefix[:]...)
}

// rowKey returns the key of the row of a record or a guard.
func rowKey(b []byte, id onced.ID) []byte {
	if id.Scope != fsm.GuardScope || len(id.Key) < fsm.LabelPrefixBytes {
		return idKey(b, spaceRow, id)
	}
	b = append(append(append(b, spaceLabel), id.Key[:fsm.LabelPrefixBytes]...), guardMark)
	return append(append(append(b, id.Tenant...), 0), id.Key[fsm.LabelPrefixBytes:]...)
}

func isGuardKey(key []byte) bool {
	return key[0] == spaceLabel && len(key) > labelPrefixBytes && key[labelPrefixBytes] == guardMark
}

// putGuard writes the row of a guard, which is never open or due.
func (w *batchWriter) putGuard(r *txRow) {
	switch {
	case r.row != nil:
		w.val = r.row.Append(w.val[:0])
		w.set(rowKey(w.key[:0], r.id), w.val)
	case r.old != nil:
		w.delete(rowKey(w.key[:0], r.id))
	}
}

// putLabels updates the index for a row. The deletions come first, so a value that stays is written again.
func (w *batchWriter) putLabels(id onced.ID, was, is *onced.Subject) {
	if was != is {
		// Each entry is set only once, so that Pebble can drop its deletion together with it.
		w.addLabels(pebble.InternalKeyKindSingleDelete, id, was)
		w.addLabels(pebble.InternalKeyKindSet, id, is)
	}
}

// addLabels adds one write for each entry of a subject, which can be nil.
func (w *batchWriter) addLabels(kind pebble.InternalKeyKind, id onced.ID, s *onced.Subject) {
	if s == nil {
		return
	}
	prefixes := make([][fsm.LabelPrefixBytes]byte, 0, onced.MaxLabels)
	for _, name := range s.LabelNames() {
		if prefix := fsm.LabelPrefix(s.Labels[name]); !slices.Contains(prefixes, prefix) {
			prefixes = append(prefixes, prefix)
			w.add(kind, appendID(append(append(w.key[:0], spaceLabel), prefix[:]...), id), nil)
		}
	}
}

const (
	scanStep     = 4096 // the keys that one iterator reads; it keeps old files and memtables alive
	maxScanPause = 10 * time.Millisecond
)

// scan calls use with each key that is in a space for the whole time, and possibly with others.
func (d *db) scan(space byte, use func(key, value []byte) error) error {
	return d.scanRange([]byte{space}, spaceEnd(space), use)
}

// scanRange is like scan for the keys from one up to, but not including, another.
func (d *db) scanRange(from, end []byte, use func(key, value []byte) error) error {
	for d.mover.ctx.Err() == nil {
		began := time.Now()
		bounds, n := &pebble.IterOptions{LowerBound: from, UpperBound: end}, 0
		from = nil
		err := each(d, bounds, func(key, value []byte) error {
			if n++; n > scanStep {
				from = bytes.Clone(key)
				return errEnough
			}
			return use(key, value)
		})
		if err != nil || from == nil {
			return err
		}
		// Leave half of the time to requests. While all processors are busy, Go looks at the network only every 10 ms.
		pause(d.mover.ctx, min(time.Since(began), maxScanPause))
	}
	return ErrClosed
}

package importer

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/admin"
)

// Source contains the entries to import.
type Source interface {
	// Version returns a text that changes when earlier positions become invalid.
	Version() string
	// Read calls handle with each page after a position, which is "" at the start. It stops at the first error.
	Read(ctx context.Context, position string, handle func(Page) error) error
	Close() error
}

// Page is a part of a source. It can be empty.
type Page struct {
	Entries []Entry
	Next    string  // the position after the page; "" on the last page, and where an import cannot resume
	Done    float64 // the part of the source that has been read, from 0 to 1

	size int // of the items, in bytes
}

// Entry is a Redis key, a row, or a line.
type Entry struct {
	Name string // identifies the entry in messages
	Item admin.Item
	Err  error // why the entry has no item

	Unguarded []Unguarded // the routes whose guards should count the item, but cannot

	secondScope string // where a retry can also look for the key, or ""
	isCopy      bool   // for the second scope of another entry, so it is counted only if it fails
}

// withCopy returns the entry, and a copy for its second scope if it has one.
func (e Entry) withCopy() []Entry {
	if e.secondScope == "" {
		return []Entry{e}
	}
	second := e
	second.Item.Scope, second.isCopy = e.secondScope, true
	return []Entry{e, second}
}

// batchBytes limits the items in a page and in a call, so that other writes do not wait long behind an import.
const batchBytes = 256 << 10

// maxStoredBytes limits a Redis value, a row, or a record of CSV. It is enough for the largest body in hexadecimal.
const maxStoredBytes = 2*config.MaxBodyBytes + 4<<20

// add appends an entry. It keeps only the error of an invalid one, whose size has no limit.
func (p *Page) add(e Entry) {
	if e.Err == nil {
		e.Err = validate(e.Item)
	}
	if e.Err != nil {
		e.Item = admin.Item{}
		p.size += len(e.Name) + len(e.Err.Error())
	}
	p.Entries = append(p.Entries, e)
	p.size += e.Item.Size()
}

func validate(item admin.Item) error {
	if size := config.Bytes(item.BodySize()); size > config.MaxBodyBytes {
		return fmt.Errorf("it has %d bytes; no node accepts more than %s", item.BodySize(), config.MaxBodyBytes)
	}
	return item.Validate()
}

// quoteName returns the name of an entry that is identified by its key.
func quoteName(key string) string { return fmt.Sprintf("%.400q", key) }

func (p *Page) full() bool { return len(p.Entries) >= admin.MaxImportItems || p.size >= batchBytes }

// parseURL parses the URL of a source. Its error does not contain the URL, because that can contain a password.
func parseURL(text string, schemes ...string) (*url.URL, error) {
	u, err := url.Parse(text)
	// After a / in a password, the parts of the password would be the port and the path, which errors contain.
	if err != nil || !slices.Contains(schemes, u.Scheme) || u.Opaque != "" || strings.Contains(u.EscapedPath()+u.RawQuery+u.Fragment, "@") {
		return nil, fmt.Errorf("the URL of the source is missing or invalid: expected %s://USER:PASSWORD@HOST:PORT/DATABASE, "+
			"with special characters percent-encoded", schemes[0])
	}
	return u, nil
}

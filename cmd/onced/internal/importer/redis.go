package importer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/marker"
)

// Redis is the Source for the strings in a database of Redis. Its positions are cursors of SCAN, which returns every key
// that exists during the whole import at least once.
type Redis struct {
	Match   string // selects the keys, as in SCAN
	Pattern *Pattern
	Target  Target
	Format  Format
	// PortTenant is set to copy the keys unchanged to this tenant's values at the Redis port, instead of to Target.
	PortTenant string
	Markers    marker.List // of the Redis port, in addition to those of Format and of known libraries

	conn     redis.Conn
	database string
	info     string // the reply to INFO; "" if the user cannot run it
}

const sourceTimeout = 30 * time.Second

// Open connects to the server.
func (r *Redis) Open(ctx context.Context, url string) error {
	u, err := parseURL(url, "redis", "rediss")
	if err != nil {
		return err
	}
	if u.RawQuery != "" || u.Fragment != "" { // The client would ignore them.
		return errors.New("the URL of the source cannot have parameters; put the database in the path, as in redis://HOST:6379/3, and use rediss:// for TLS")
	}
	r.database = cmp.Or(strings.TrimLeft(u.Path, "/0"), "0")
	r.conn, err = redis.DialURLContext(ctx, url, redis.DialReadTimeout(sourceTimeout), redis.DialWriteTimeout(sourceTimeout))
	if err != nil {
		return fmt.Errorf("connecting to Redis at %s: %w", u.Host, err)
	}
	r.info, _ = redis.String(r.conn.Do("INFO")) // Read reports a connection that does not work.
	return nil
}

// Warning returns why the server may not have all keys, or "".
func (r *Redis) Warning() string {
	switch {
	case strings.Contains(r.info, "\ncluster_enabled:1"):
		return "this server has only a part of the keys of its Redis Cluster; import from each primary"
	case strings.Contains(r.info, "\nrole:slave"):
		return "this server is a replica and can lack the latest keys; use the primary for the last import"
	}
	return ""
}

// Size returns the number of keys in the database, including those that do not match.
func (r *Redis) Size() (int, error) { return redis.Int(r.conn.Do("DBSIZE")) }

var runID = regexp.MustCompile(`\nrun_id:\w+`)

// Version implements Source. The order of SCAN is different in each process of Redis, so an import cannot resume unless
// the process is known to be the same.
func (r *Redis) Version() string {
	return cmp.Or(runID.FindString(r.info), rand.Text()) + "/" + r.database
}

// Close implements Source.
func (r *Redis) Close() error { return r.conn.Close() }

// Read implements Source.
func (r *Redis) Read(ctx context.Context, position string, handle func(Page) error) error {
	defer context.AfterFunc(ctx, func() { r.conn.Close() })()
	for {
		page, err := r.scan(cmp.Or(position, "0"))
		if err != nil {
			return fmt.Errorf("reading from Redis: %w", err)
		}
		if err := handle(page); err != nil || page.Next == "" {
			return err
		}
		position = page.Next
	}
}

func (r *Redis) scan(position string) (Page, error) {
	const count = onced.MaxImportItems * 9 / 10 // Redis returns a few more.
	reply, err := redis.Values(r.conn.Do("SCAN", position, "MATCH", r.Match, "COUNT", count))
	if err != nil {
		return Page{}, err
	}
	var cursor uint64
	var keys []string
	if _, err := redis.Scan(reply, &cursor, &keys); err != nil {
		return Page{}, err
	}
	page := Page{Done: 1}
	if cursor != 0 { // The cursor is a counter with its bits in reverse order.
		page.Next, page.Done = strconv.FormatUint(cursor, 10), float64(bits.Reverse64(cursor))/math.MaxUint64
	}
	if len(keys) > 0 {
		page.Entries, err = r.get(keys)
	}
	return page, err
}

// The replies to PTTL that are not durations.
const (
	neverExpires = -1
	noSuchKey    = -2
)

// get returns an entry for each key that still exists.
func (r *Redis) get(keys []string) (entries []Entry, err error) {
	for _, key := range keys { // In this order, a result never gets the short lifetime of the marker that it replaced.
		if err := errors.Join(r.conn.Send("GET", key), r.conn.Send("PTTL", key)); err != nil {
			return nil, err
		}
	}
	replies, err := redis.Values(r.conn.Do(""))
	if err != nil {
		return nil, err
	}
	for i, key := range keys {
		value, valueErr := redis.Bytes(replies[2*i], nil)
		ms, ttlErr := redis.Int64(replies[2*i+1], nil)
		if valueErr == redis.ErrNil || ms == noSuchKey {
			continue
		}
		var ttl time.Duration
		if ms != neverExpires {
			ttl = time.Duration(min(max(ms, 1), math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
		}
		e := Entry{Name: r.name(key), Err: cmp.Or(valueErr, ttlErr)}
		if e.Err == nil {
			e.Item, e.Err = r.item(key, value, ttl)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// name returns the name of a key for messages, without credentials.
func (r *Redis) name(key string) string {
	if !r.Target.secretAccounts() {
		return strconv.Quote(key)
	}
	if request, err := r.Pattern.parse(key); err == nil {
		return strconv.Quote(request.Key)
	}
	return "a key that may contain credentials"
}

// item converts a key. ttl is 0 if it does not expire.
func (r *Redis) item(key string, value []byte, ttl time.Duration) (onced.Item, error) {
	if r.PortTenant != "" {
		id := onced.ID{Tenant: r.PortTenant, Scope: r.database, Key: onced.Key(key)}
		item := onced.Item{ID: id, State: onced.StateCompleted, Value: new(string(value)), Retention: ttl}
		if _, ok := r.Markers.Find(value); ok || r.Format.isMarker(*item.Value) || marker.IsOfLibrary(key, value) {
			item.State = onced.StateUnknown
		}
		return item, nil
	}
	request, err := r.Pattern.parse(key)
	if err != nil {
		return onced.Item{}, err
	}
	item, err := r.Format.item(nil, value)
	err = cmp.Or(r.Target.place(&item, request), err) // A skipped entry does not have to be readable.
	if item.State == onced.StateCompleted && ttl != 0 {
		item.Retention = ttl
	}
	return item, err
}

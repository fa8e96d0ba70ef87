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
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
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
	Markers    redistable.MarkerList // of the Redis port, in addition to those of Format and of known libraries
	TLS        RedisTLS

	conn     redis.Conn
	database string
	info     string // the reply to INFO; "" if the user cannot run it
}

const sourceTimeout = 30 * time.Second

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

// KeyOutside returns a key of the database that does not begin with a prefix, or "" if there is none.
func (r *Redis) KeyOutside(prefix string) (string, error) {
	for cursor := uint64(0); ; {
		var names []string
		reply, err := redis.Values(r.conn.Do("SCAN", cursor, "COUNT", 10_000))
		if err == nil {
			_, err = redis.Scan(reply, &cursor, &names)
		}
		if i := slices.IndexFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) }); i >= 0 {
			return names[i], nil
		}
		if err != nil || cursor == 0 {
			return "", err
		}
	}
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
	resumed, _ := strconv.ParseUint(position, 10, 64) // 0 at the start
	done := scannedPart(resumed)
	for {
		keys, cursor, err := r.scan(cmp.Or(position, "0"))
		if err != nil {
			return fmt.Errorf("reading from Redis: %w", err)
		}
		before, scanned := done, max(len(keys), 1)
		done = 1
		if position = ""; cursor != 0 {
			position, done = strconv.FormatUint(cursor, 10), scannedPart(cursor)
		}
		for more := true; more; more = len(keys) > 0 {
			var page Page
			if keys, err = r.fill(&page, keys); err != nil {
				return fmt.Errorf("reading from Redis: %w", err)
			}
			page.Done = done - (done-before)*float64(len(keys))/float64(scanned) // Large values take several pages.
			if len(keys) == 0 {
				page.Next = position
			}
			if err := handle(page); err != nil {
				return err
			}
		}
		if cursor == 0 {
			return nil
		}
	}
}

// scannedPart returns the part of the keys before a cursor, which is a counter with its bits in reverse order.
func scannedPart(cursor uint64) float64 { return float64(bits.Reverse64(cursor)) / math.MaxUint64 }

// sizedKey is a key with the length of its value.
type sizedKey struct {
	name string
	size config.Bytes
}

// scan returns the next keys, and the cursor after them.
func (r *Redis) scan(position string) (keys []sizedKey, cursor uint64, err error) {
	const count = admin.MaxImportItems * 9 / 10 // Redis returns a few more.
	reply, err := redis.Values(r.conn.Do("SCAN", position, "MATCH", r.Match, "COUNT", count))
	if err != nil {
		return nil, 0, err
	}
	var names []string
	if _, err := redis.Scan(reply, &cursor, &names); err != nil || len(names) == 0 {
		return nil, cursor, err
	}
	for _, name := range names {
		if err := r.conn.Send("STRLEN", name); err != nil {
			return nil, 0, err
		}
	}
	sizes, err := redis.Values(r.conn.Do(""))
	for i, reply := range sizes {
		size, ok := reply.(int64)
		if !ok { // The key has another type, which GET reports, or the user may not run STRLEN.
			size = batchBytes / 16
		}
		keys = append(keys, sizedKey{names[i], config.Bytes(size)})
	}
	return keys, cursor, err
}

// fill adds as many keys to a page as fit, and returns the others.
func (r *Redis) fill(page *Page, keys []sizedKey) (rest []sizedKey, err error) {
	var names []string
	for total := config.Bytes(0); len(keys) > 0 && total < batchBytes; keys = keys[1:] {
		key := keys[0]
		if key.size <= maxStoredBytes {
			names, total = append(names, key.name), total+key.size
			continue
		}
		err := r.convert(&Entry{}, key.name, nil, 0)
		if !errors.Is(err, errSkipped) {
			err = fmt.Errorf("the value has %d bytes; the limit is %s", key.size, maxStoredBytes)
		}
		page.add(Entry{Name: r.name(key.name), Err: err})
	}
	if len(names) == 0 {
		return keys, nil
	}
	return keys, r.get(page, names)
}

// The replies to PTTL that are not durations.
const (
	neverExpires = -1
	noSuchKey    = -2
)

// get adds an entry for each key that still exists.
func (r *Redis) get(page *Page, keys []string) error {
	for _, key := range keys { // In this order, a result never gets the short lifetime of the marker that it replaced.
		if err := errors.Join(r.conn.Send("GET", key), r.conn.Send("PTTL", key)); err != nil {
			return err
		}
	}
	replies, err := redis.Values(r.conn.Do(""))
	if err != nil {
		return err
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
			e.Err = r.convert(&e, key, value, ttl)
		}
		page.add(e)
	}
	return nil
}

// name returns the name of a key for messages, without credentials.
func (r *Redis) name(key string) string {
	if !r.Target.secretAccounts() {
		return quoteName(key)
	}
	if request, err := r.Pattern.parse(key); err == nil {
		return quoteName(request.Key)
	}
	return "a key that may contain credentials"
}

// convert fills the entry of a key. ttl is 0 if it does not expire.
func (r *Redis) convert(e *Entry, key string, value []byte, ttl time.Duration) error {
	item := &e.Item
	if r.PortTenant != "" {
		id := onced.ID{Tenant: r.PortTenant, Scope: r.database, Key: onced.Key(key)}
		*item = admin.Item{ID: id, State: onced.StateCompleted, Value: new(string(value)), Retention: ttl}
		if _, ok := r.Markers.Find(value); ok || r.Format.isMarker(*item.Value) || redistable.IsOfLibrary(key, value) {
			item.State = onced.StateUnknown
		}
		return nil
	}
	request, err := r.Pattern.parse(key)
	if err != nil {
		return err
	}
	*item, err = r.Format.item(nil, nil, value)
	err = cmp.Or(r.Target.place(e, request, nil), err) // A skipped entry does not have to be readable.
	if item.State == onced.StateCompleted && ttl != 0 {
		item.Retention = ttl
	}
	return err
}

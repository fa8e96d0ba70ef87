package redisapi

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/redistable"
)

// maxReplyBytes is the size from which replies are sent before the batch is finished.
const maxReplyBytes = 64 << 10

// conn serves one client. Only interrupt, isGone, and Close are called from other goroutines.
type conn struct {
	net.Conn
	server *Server
	id     int64
	parser parser
	out    replies
	err    error // why the connection ends

	readAt time.Time // when the current input was read
	muted  bool      // the client is gone and gets no more replies, but its remaining commands run

	received, sent intake.Hold // the memory of a large command, and of large replies

	endlessLocks map[string][]byte // their values by key; see noteLocks

	interrupted atomic.Bool
	limited     int // the command that has a time limit; see parser.unfinished

	login    *login // nil if the client has not sent credentials
	tenant   string // "" until the client has authenticated
	database string // the scope of the values
	name     string

	transactionEnd time.Time // when the connection ends after a refused MULTI; zero outside of a transaction

	current *command // that is being executed; nil if it is not supported
	batch
}

// batch contains commands that run as one request. They all write, or all read. The parser's buffer limits its size.
type batch struct {
	commands []batched
	writes   []redistable.ValueWrite
	keys     []string
	noData   bool // the reads need no data
}

type batched struct {
	refusal    error // of a write that was taken out of the batch
	command    *command
	count      int // of its writes or keys
	writeReply writeReply
	readReply  readReply
}

type (
	writeReply func(r *replies, results []redistable.ValueResult)
	readReply  func(r *replies, values []*redistable.Value, now onced.Instant)
)

func newConn(s *Server, accepted net.Conn) *conn {
	c := &conn{Conn: accepted, server: s, id: s.ids.Add(1), database: "0", readAt: time.Now()}
	c.received.Budget, c.sent.Budget = &s.Memory.Requests, &s.Memory.Replies
	c.endlessLocks = map[string][]byte{}
	if !s.AuthRequired {
		c.tenant = DefaultUser
	}
	c.parser = parser{
		r: bufio.NewReaderSize(c, inputBufferBytes), await: c.awaitCommand, anonymous: s.AuthRequired,
		maxBytes: s.MaxValueBytes + maxKeysBytes,
		watch:    func(read func() error) error { return c.received.Watch(read, c.SetReadDeadline) },
	}
	return c
}

// serve runs the client's commands until the connection ends.
func (c *conn) serve() {
	defer c.Close()
	defer c.received.Release()
	defer c.sent.Release()
	if m := c.server.Metrics; m != nil {
		m.RedisConnections(1)
		defer m.RedisConnections(-1)
	}
	defer func() {
		if p := recover(); p != nil { // must not end the process
			c.server.Logger.Error("panic while serving a Redis client", "panic", p, "stack", string(debug.Stack()))
		}
	}()
	for c.err == nil {
		args, err := c.parser.next()
		if reply, skipped := err.(replyError); skipped {
			err = c.refuseSkipped(args, reply)
		} else if err == nil && len(args) > 0 {
			err = c.execute(args)
		}
		if err != nil {
			c.fail(err)
		}
		if c.received.Bytes() > 0 { // The batch has its arguments.
			c.run()
			c.received.Release()
		}
	}
	c.send()
	c.linger()
	c.server.Logger.Debug("closed a Redis connection", "client", c.RemoteAddr(), "reason", c.err)
}

// linger lets the client read the last reply. If the client is still sending, Close alone could discard it.
func (c *conn) linger() {
	if w, ok := c.Conn.(interface{ CloseWrite() error }); ok && w.CloseWrite() == nil {
		c.SetReadDeadline(time.Now().Add(lingerTime))
		io.Copy(io.Discard, c.Conn)
	}
}

// fail replies to a command that has failed. If the error is not a replyError, it ends the connection.
func (c *conn) fail(err error) {
	var reply replyError
	if errors.As(err, &reply) {
		c.reply().error(string(reply))
		return
	}
	var invalid protocolError
	code := "ERR "
	partial := c.parser.unfinished != 0 && !c.interrupted.Load()
	switch {
	case errors.As(err, &invalid):
	case partial && errors.Is(err, io.EOF):
		invalid = "the command is incomplete"
	case err == intake.ErrNoMemory:
		code, invalid = "TRYAGAIN ", "the command has stalled, and the server is receiving too many large values"
	case partial && errors.Is(err, os.ErrDeadlineExceeded):
		code, invalid = "TRYAGAIN ", "the command did not arrive in time" // Redis would wait, so ERR could go unnoticed.
	default:
		c.end(err)
		return
	}
	c.reply().error(code + invalid.Error())
	c.end(invalid)
}

// end stops serving the client after the replies so far.
func (c *conn) end(reason error) {
	if c.err == nil {
		c.err = reason
	}
}

// interrupt ends the connection after the commands that have arrived.
func (c *conn) interrupt() {
	c.interrupted.Store(true)
	c.SetReadDeadline(time.Unix(1, 0))
}

// Read implements io.Reader for the parser. Before it waits for the client, it runs the batch and sends the replies.
func (c *conn) Read(p []byte) (int, error) {
	c.run()
	c.send()
	if c.err != nil {
		return 0, c.err
	}
	c.limitTime()
	if c.interrupted.Load() { // Otherwise, interrupt may have come before limitTime.
		return 0, net.ErrClosed
	}
	// If the client is gone, its remaining input has also waited during the pause, so readAt must not advance.
	gone := c.isGone(c.readAt)
	n, err := c.Conn.Read(p)
	if !gone {
		c.readAt = time.Now()
	}
	return n, err
}

// isGone reports whether the client has hung up, and input that was read at the given time may have waited during a pause.
func (c *conn) isGone(readAt time.Time) bool { return c.server.paused(readAt) && intake.HungUp(c.Conn) }

// limitTime sets a time limit if the client has not authenticated, or is in the middle of a command or a transaction.
func (c *conn) limitTime() {
	if c.inTransaction() && c.tenant != "" {
		c.limited = -2 // differs from all other values
		c.SetReadDeadline(c.transactionEnd)
		return
	}
	current := c.parser.unfinished
	if c.tenant == "" {
		current = -1
	}
	if current == c.limited {
		return
	}
	c.limited = current
	var deadline time.Time
	if current != 0 {
		deadline = time.Now().Add(readTimeout)
	}
	c.SetReadDeadline(deadline)
}

// send sends the replies.
func (c *conn) send() {
	if c.muted {
		c.out.buf = nil
	}
	if len(c.out.buf) == 0 {
		return
	}
	c.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err := c.sent.Write(c.Conn, c.out.buf, c.SetWriteDeadline); err != nil {
		c.muted = c.isGone(c.readAt) // Its input can still contain results.
		if !c.muted {
			c.end(err)
		}
	}
	if c.out.buf = c.out.buf[:0]; cap(c.out.buf) > maxReplyBytes {
		c.out.buf = nil
	}
}

// reply returns the replies for a command that is not part of the batch.
func (c *conn) reply() *replies {
	if c.run(); c.err != nil {
		return &replies{} // The replies of earlier commands are missing, so this one must not be sent.
	}
	return &c.out
}

// write adds a command to the batch.
func (c *conn) write(reply writeReply, writes ...redistable.ValueWrite) error {
	for i := range writes {
		w := &writes[i]
		if len(w.Data) > c.server.MaxValueBytes {
			return unsupportedf(reasonSize, "the value has %d bytes; expected at most %d", len(w.Data), c.server.MaxValueBytes)
		}
		if marker, ok := c.server.markers.Find(w.Data); ok {
			w.LeaseMs = marker.Lease.Milliseconds()
		}
		if c.server.Admit != nil && intake.Locks(*w) {
			if err := c.server.Admit(c.tenant); err != nil {
				return replyError("TRYAGAIN " + onced.AsProblem(err).Detail)
			}
		}
	}
	if len(c.keys) > 0 || len(c.writes)+len(writes) > redistable.MaxValueWrites {
		c.run()
	}
	if writes[0].ReturnOld {
		// A write cannot be repeated, so it waits for the memory that its reply is expected to need.
		if size := c.sent.Budget.Expected(c.valueID(writes[0].Key)); size > 0 {
			c.run()
			c.sent.Tenant = c.tenant
			if err := c.sent.Await(c.server.ctx, intake.Patience, size); err != nil {
				return replyError(c.failure(err))
			}
		}
	}
	c.sent.Budget.Expect(c.valueID(writes[0].Key), 2*len(writes[0].Data))
	c.writes = append(c.writes, writes...)
	c.commands = append(c.commands, batched{command: c.current, count: len(writes), writeReply: reply})
	if writes[0].ReturnOld { // The size of the results is unknown.
		c.run()
	}
	return nil
}

// read adds a command to the batch.
func (c *conn) read(reply readReply, keys ...[]byte) error { return c.addRead(false, reply, keys) }

// readState is like read, but the values have no data.
func (c *conn) readState(reply readReply, keys ...[]byte) error { return c.addRead(true, reply, keys) }

func (c *conn) addRead(noData bool, reply readReply, keys [][]byte) error {
	if len(c.writes) > 0 || c.noData != noData || len(c.keys)+len(keys) > c.server.maxBatchReads {
		c.run()
	}
	c.noData = noData
	for _, key := range keys {
		c.keys = append(c.keys, string(key))
	}
	c.commands = append(c.commands, batched{command: c.current, count: len(keys), readReply: reply})
	return nil
}

// run executes the batch and encodes its replies.
func (c *conn) run() {
	if len(c.commands) == 0 || c.err != nil {
		return
	}
	var results []redistable.ValueResult
	var read redistable.ReadValuesResult
	var err error
	if len(c.writes) > 0 {
		results, err = c.writeValues()
	} else {
		read, err = c.readValues()
	}
	c.auditReads(results, read.Values)
	batchFailure := c.failure(err)
	for _, command := range c.commands {
		failure := batchFailure
		switch n := command.count; {
		case c.err != nil:
			return
		case command.refusal != nil:
			failure = c.failure(command.refusal)
		case err != nil:
		case command.readReply != nil && slices.ContainsFunc(read.Values[:n], isErased):
			failure, read.Values = erasedReply, read.Values[n:]
		case command.readReply != nil:
			command.readReply(&c.out, read.Values[:n], read.Now)
			read.Values = read.Values[n:]
		case results[0].Erased: // Only commands with one write need a value.
			failure, results = erasedReply, results[n:]
		case results[0].OverQuota: // Only commands with one write can create a key.
			failure = fmt.Sprintf("OOM the tenant has reached its quota of %d keys", c.server.MaxKeys)
			results = results[n:]
		default:
			command.writeReply(&c.out, results[:n])
			results = results[n:]
		}
		if failure != "" {
			c.out.error(failure)
		}
		c.count(command.command, failure)
		if len(c.out.buf) > maxReplyBytes {
			c.send()
		}
	}
	c.batch = batch{commands: reuse(c.commands), writes: reuse(c.writes), keys: reuse(c.keys)}
	if c.sent.Bytes() > 0 {
		c.send()
		c.sent.Release()
	}
}

// readValues executes the reads of the batch, and counts the memory for their replies. Their size is remembered under the first key.
func (c *conn) readValues() (redistable.ReadValuesResult, error) {
	r := redistable.ReadValuesRequest{Tenant: c.tenant, Scope: c.database, Keys: c.keys, NoData: c.noData}
	if c.noData {
		return c.server.Values.ReadValues(c.server.ctx, r)
	}
	c.sent.Tenant = c.tenant
	first := c.valueID(c.keys[0])
	return c.sent.Load(c.server.ctx, intake.Patience, first, func() (redistable.ReadValuesResult, int, error) {
		read, err := c.server.Values.ReadValues(c.server.ctx, r)
		size := 0
		for _, v := range read.Values {
			if v != nil {
				size += 2 * len(v.Data) // The reply is a copy.
			}
		}
		return read, size, err
	})
}

func (c *conn) valueID(key string) onced.ID {
	return onced.ID{Tenant: c.tenant, Scope: c.database, Key: onced.Key(key)}
}

// awaitCommand is parser.await. Only the first large argument waits, because clients could otherwise wait for each
// other.
func (c *conn) awaitCommand(n int) error {
	held := c.received.Bytes()
	if held == 0 {
		c.received.Tenant = c.tenant
		const options = intake.Small // They can follow the value.
		if c.received.Await(c.server.ctx, intake.UploadPatience, int64(n)+options) == nil {
			return nil
		}
	} else if int64(n) <= held || c.received.TryAdd(int64(n)-held) {
		return nil
	}
	c.received.Release()
	return errBusy
}

// erasedReply is the error for a command that needs an erased value. A null would make the application run its operation again.
const erasedReply = "ERASED an operator has erased the value of a key; the key still exists, and the command changed nothing"

// isErased reports whether a read has failed to return the data of a value. v can be nil.
func isErased(v *redistable.Value) bool { return v != nil && v.Erased }

// failure returns the reply for an error of the batch. If the outcome is unknown, it ends the connection instead.
func (c *conn) failure(err error) string {
	switch onced.CodeOf(err) {
	case "":
		return ""
	case onced.CodeUnavailable:
		if p := onced.AsProblem(err); p.Refused == onced.RefusedDisk || p.Refused == onced.RefusedTablesDiffer {
			// After TRYAGAIN, ioredis would resend until an operator has acted, and then lock keys for callers that have given up.
			return "OOM " + p.Detail
		}
		return "TRYAGAIN " + onced.AsProblem(err).Detail
	case onced.CodeInvalidRequest:
		refused := unsupported{reason: reasonSize, detail: onced.AsProblem(err).Detail}
		for _, command := range c.commands {
			c.report([]byte(command.command.name), refused)
		}
		return refused.Error()
	}
	c.server.Logger.Warn("closing a Redis connection: the outcome of a command is unknown", "tenant", c.tenant, "error", err)
	c.end(err)
	for _, command := range c.commands {
		c.count(command.command, "unknown")
	}
	return ""
}

// count adds a command to the metrics. failure is its error reply, or "". The first word is a label.
func (c *conn) count(cmd *command, failure string) {
	if c.server.Metrics == nil {
		return
	}
	name, outcome := "other", "ok"
	if cmd != nil {
		name = cmd.name
	}
	if failure != "" {
		outcome, _, _ = strings.Cut(failure, " ")
	}
	c.server.Metrics.RedisCommand(name, outcome)
}

// reuse returns an empty slice with the memory of s, unless it is large.
func reuse[T any](s []T) []T {
	if cap(s) > 64 {
		return nil
	}
	clear(s)
	return s[:0]
}

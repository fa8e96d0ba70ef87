package redisapi

import (
	"bytes"
	"math"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
)

func get(c *conn, args [][]byte) error {
	return c.read(func(r *replies, values []*redistable.Value, _ onced.Instant) { r.value(values[0]) }, args[1])
}

func mget(c *conn, args [][]byte) error {
	return c.read(func(r *replies, values []*redistable.Value, _ onced.Instant) {
		r.array(len(values))
		for _, v := range values {
			r.value(v)
		}
	}, args[1:]...)
}

func (r *replies) value(v *redistable.Value) {
	if v == nil {
		r.null()
	} else {
		r.bulk(v.Data)
	}
}

func exists(c *conn, args [][]byte) error {
	return c.readState(func(r *replies, values []*redistable.Value, _ onced.Instant) {
		n := 0
		for _, v := range values {
			if v != nil {
				n++
			}
		}
		r.int(int64(n))
	}, args[1:]...)
}

func ttl(c *conn, args [][]byte) error {
	return c.readState(func(r *replies, values []*redistable.Value, now onced.Instant) {
		ms := timeLeft(values[0], now)
		if ms > 0 {
			ms = (ms + 500) / 1000
		}
		r.int(ms)
	}, args[1])
}

func pttl(c *conn, args [][]byte) error {
	return c.readState(func(r *replies, values []*redistable.Value, now onced.Instant) { r.int(timeLeft(values[0], now)) }, args[1])
}

// set handles SET key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT time | PXAT time | KEEPTTL].
func set(c *conn, args [][]byte) error {
	w := setValue(args[1], args[2])
	reply := okReply
	var unit string // the option for the expiration
	var when []byte // its argument
	for i := 3; i < len(args); i++ {
		switch option := strings.ToLower(string(args[i])); option {
		case "nx":
			w.If |= redistable.IfAbsent
		case "xx":
			w.If |= redistable.IfPresent
		case "get":
			w.ReturnOld, reply = true, oldReply
		case "keepttl":
			w.Expiry.Keep = true
		case "ex", "px", "exat", "pxat":
			if i++; i == len(args) || unit != "" && unit != option {
				return errSyntax
			}
			unit, when = option, args[i]
		case "ifeq", "ifne", "ifdeq", "ifdne": // of later versions of Redis
			return unsupportedf(reasonOption, "the option %s of SET is not supported. Use a script that compares the value", args[i])
		default:
			return errSyntax
		}
	}
	if w.If == redistable.IfAbsent|redistable.IfPresent || w.Expiry.Keep && unit != "" {
		return errSyntax
	}
	if unit != "" {
		duration := time.Millisecond
		if unit[0] == 'e' {
			duration = time.Second
		}
		var err error
		if strings.HasSuffix(unit, "at") {
			var ms int64
			ms, err = positiveTime("set", duration, when)
			w.Expiry.At = onced.Instant(ms)
		} else {
			w.Expiry, err = newExpiry("set", duration, when)
		}
		if err != nil {
			return err
		}
	}
	return c.write(reply, w)
}

func setNX(c *conn, args [][]byte) error {
	w := setValue(args[1], args[2])
	w.If = redistable.IfAbsent
	return c.write(appliedReply, w)
}

// setEx handles SETEX key seconds value, and PSETEX with milliseconds.
func setEx(c *conn, args [][]byte) (err error) {
	w := setValue(args[1], args[3])
	name, unit := commandUnit(args[0])
	if w.Expiry, err = newExpiry(name, unit, args[2]); err != nil {
		return err
	}
	return c.write(okReply, w)
}

// setValue returns a write that has its own copy of the value, because the parser reuses its memory.
func setValue(key, value []byte) redistable.ValueWrite {
	return redistable.ValueWrite{Key: string(key), Action: redistable.SetValue, Data: bytes.Clone(value)}
}

func getDel(c *conn, args [][]byte) error {
	return c.write(oldReply, redistable.ValueWrite{Key: string(args[1]), Action: redistable.DeleteValue, ReturnOld: true})
}

func del(c *conn, args [][]byte) error {
	writes := make([]redistable.ValueWrite, len(args)-1)
	for i, key := range args[1:] {
		writes[i] = redistable.ValueWrite{Key: string(key), Action: redistable.DeleteValue}
	}
	return c.write(func(r *replies, results []redistable.ValueResult) {
		n := 0
		for _, result := range results {
			if result.Existed {
				n++
			}
		}
		r.int(int64(n))
	}, writes...)
}

// expire handles EXPIRE key seconds [NX | XX] [GT | LT], and PEXPIRE with milliseconds.
func expire(c *conn, args [][]byte) error {
	w := redistable.ValueWrite{Key: string(args[1]), Action: redistable.SetExpiry}
	for _, arg := range args[3:] {
		switch strings.ToLower(string(arg)) {
		case "nx":
			w.If |= redistable.IfNeverExpires
		case "xx":
			w.If |= redistable.IfExpires
		case "gt":
			w.If |= redistable.IfLater
		case "lt":
			w.If |= redistable.IfEarlier
		default:
			return replyError("ERR Unsupported option " + string(arg))
		}
	}
	if w.If&redistable.IfNeverExpires != 0 && w.If&(redistable.IfExpires|redistable.IfLater|redistable.IfEarlier) != 0 {
		return replyError("ERR NX and XX, GT or LT options at the same time are not compatible")
	}
	if w.If&redistable.IfLater != 0 && w.If&redistable.IfEarlier != 0 {
		return replyError("ERR GT and LT options at the same time are not compatible")
	}
	name, unit := commandUnit(args[0])
	var err error
	if w.Expiry, err = changedExpiry(name, unit, args[2]); err != nil {
		return err
	}
	return c.write(appliedReply, w)
}

func persist(c *conn, args [][]byte) error {
	return c.write(appliedReply, redistable.ValueWrite{Key: string(args[1]), Action: redistable.SetExpiry, If: redistable.IfExpires})
}

// commandUnit returns a command's name in lower case, and the unit of its expiration. Names with a P use milliseconds.
func commandUnit(arg []byte) (name string, unit time.Duration) {
	name = strings.ToLower(string(arg))
	if name[0] == 'p' {
		return name, time.Millisecond
	}
	return name, time.Second
}

// newExpiry parses the expiration of a new value.
func newExpiry(command string, unit time.Duration, arg []byte) (redistable.ExpiryTime, error) {
	ms, err := positiveTime(command, unit, arg)
	if err == nil {
		err = checkDuration(command, ms)
	}
	return redistable.ExpiryTime{AfterMs: ms}, err
}

func positiveTime(command string, unit time.Duration, arg []byte) (int64, error) {
	ms, err := parseTime(command, unit, arg)
	if err == nil && ms <= 0 {
		err = invalidTime(command)
	}
	return ms, err
}

// checkDuration returns an error if the end of a duration would not be a valid time.
func checkDuration(command string, ms int64) error {
	if ms > math.MaxInt64-time.Now().UnixMilli() {
		return invalidTime(command)
	}
	return nil
}

// changedExpiry parses the new expiration of an existing value. If it has passed, the command deletes the value.
func changedExpiry(command string, unit time.Duration, arg []byte) (redistable.ExpiryTime, error) {
	ms, err := parseTime(command, unit, arg)
	if err == nil {
		err = checkDuration(command, ms)
	}
	if ms == 0 {
		ms = -1 // 0 would mean never
	}
	return redistable.ExpiryTime{AfterMs: ms}, err
}

// parseTime returns a number of seconds or milliseconds in milliseconds.
func parseTime(command string, unit time.Duration, arg []byte) (int64, error) {
	n, ok := parseInt(arg)
	if !ok {
		return 0, errNotInteger
	}
	scale := unit.Milliseconds()
	if n > math.MaxInt64/scale || n < math.MinInt64/scale {
		return 0, invalidTime(command)
	}
	return n * scale, nil
}

func invalidTime(command string) error {
	return replyError("ERR invalid expire time in '" + command + "' command")
}

func appliedReply(r *replies, results []redistable.ValueResult) { r.bool(results[0].Applied) }

func okReply(r *replies, results []redistable.ValueResult) {
	if results[0].Applied {
		r.status("OK")
	} else {
		r.null()
	}
}

func oldReply(r *replies, results []redistable.ValueResult) {
	if results[0].Existed {
		r.bulk(results[0].Old)
	} else {
		r.null()
	}
}

// timeLeft returns the milliseconds until a value expires, -1 if it never does, or -2 if there is no value.
func timeLeft(v *redistable.Value, now onced.Instant) int64 {
	switch {
	case v == nil:
		return -2
	case v.ExpiresAt == 0:
		return -1
	}
	return int64(v.ExpiresAt - now)
}

package redisapi

import (
	"bytes"
	"crypto/sha1"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
)

// knownScript is a Lua script that libraries for locks and idempotency send. There is no Lua interpreter, because each of
// these scripts does the same as one conditional write:
//
//   - It writes the last key.
//   - If the condition compares values, the first key must have the value ARGV1.
//   - If it sets a value, the value and its expiration are the last two arguments.
//   - If it changes only the expiration, that is ARGV2. If ARGV3 exists and is 0, the time is added to the current one.
type knownScript struct {
	text      string // as returned by normalize
	keys      int
	args      int
	action    onced.ValueAction
	condition onced.ValueConditions
	unit      time.Duration // of the expiration; 0 = none
	reply     writeReply
}

var knownScripts = []knownScript{
	// Lock, extend, and release, as in most libraries
	{`return set(KEYS1 ARGV1 "nx" "px" ARGV2)`,
		1, 2, onced.SetValue, onced.IfAbsent, time.Millisecond, okReply},
	{`if get(KEYS1) == ARGV1 then return expire(KEYS1 ARGV2) else return 0 end`,
		1, 2, onced.SetExpiry, onced.IfEqual, time.Second, appliedReply},
	{`if get(KEYS1) == ARGV1 then return pexpire(KEYS1 ARGV2) else return 0 end`,
		1, 2, onced.SetExpiry, onced.IfEqual, time.Millisecond, appliedReply},
	{`if get(KEYS1) == ARGV1 then return del(KEYS1) else return 0 end`,
		1, 1, onced.DeleteValue, onced.IfEqual, 0, appliedReply},

	// Laravel's Cache::add
	{`return exists(KEYS1) < 1 and setex(KEYS1 ARGV2 ARGV1)`,
		1, 2, onced.SetValue, onced.IfAbsent, time.Second, okReply},

	// Redlock 5, which can lock several keys
	{`for i key in ipairs ( KEYS ) do if exists(key) == 1 then return 0 end end ` +
		`for i key in ipairs ( KEYS ) do set(key ARGV1 "px" ARGV2) end return # KEYS`,
		1, 2, onced.SetValue, onced.IfAbsent, time.Millisecond, appliedReply},
	{`for i key in ipairs ( KEYS ) do if get(key) ~= ARGV1 then return 0 end end ` +
		`for i key in ipairs ( KEYS ) do set(key ARGV1 "px" ARGV2) end return # KEYS`,
		1, 2, onced.SetValue, onced.IfEqual, time.Millisecond, appliedReply},
	{`local count = 0 for i key in ipairs ( KEYS ) do if get(key) == ARGV1 then ` +
		`del(key) count = count + 1 end else return count end`,
		1, 1, onced.DeleteValue, onced.IfEqual, 0, appliedReply},

	// redsync
	{`if get(KEYS1) == ARGV1 then return pexpire(KEYS1 ARGV2) ` +
		`elseif set(KEYS1 ARGV1 "px" ARGV2 "nx") then return 1 else return 0 end`,
		1, 2, onced.SetValue, onced.IfEqualOrAbsent, time.Millisecond, appliedReply},
	{`if get(KEYS1) == ARGV1 then return del(KEYS1) elseif get(KEYS1) == false then return -1 else return 0 end`,
		1, 1, onced.DeleteValue, onced.IfEqual, 0, func(r *replies, results []onced.ValueResult) {
			if results[0].Existed {
				appliedReply(r, results)
			} else {
				r.int(-1)
			}
		}},

	// RedLock.net
	{`if ( get(KEYS1) == false ) then return set(KEYS1 ARGV1 "px" ARGV2) and 1 or 0 ` +
		`elseif ( get(KEYS1) == ARGV1 ) then return pexpire(KEYS1 ARGV2) else return -1 end`,
		1, 2, onced.SetValue, onced.IfEqualOrAbsent, time.Millisecond, func(r *replies, results []onced.ValueResult) {
			if results[0].Applied {
				r.int(1)
			} else {
				r.int(-1)
			}
		}},

	// redis-py
	{`if not get(KEYS1) or get(KEYS1) ~= ARGV1 then return 0 end pexpire(KEYS1 ARGV2) return 1`,
		1, 2, onced.SetExpiry, onced.IfEqual, time.Millisecond, appliedReply},
	{`if not get(KEYS1) or get(KEYS1) ~= ARGV1 then return 0 end del(KEYS1) return 1`,
		1, 1, onced.DeleteValue, onced.IfEqual, 0, appliedReply},
	{`if not get(KEYS1) or get(KEYS1) ~= ARGV1 then return 0 end local expiration = pttl(KEYS1) ` +
		`if not expiration then expiration = 0 end if expiration < 0 then return 0 end ` +
		`local newttl = ARGV2 if ARGV3 == "0" then newttl = ARGV2 + expiration end pexpire(KEYS1 newttl) return 1`,
		1, 3, onced.SetExpiry, onced.IfEqual | onced.IfExpires, time.Millisecond, appliedReply},
	{redisPyReacquire, 1, 2, onced.SetExpiry, onced.IfEqual, time.Millisecond, appliedReply},
	{redisPyExtend, 1, 3, onced.SetExpiry, onced.IfEqual | onced.IfExpires, time.Millisecond, appliedReply},

	// idempo
	{`if get(KEYS1) == ARGV1 then set(KEYS2 ARGV2 "px" ARGV3) return "ok" else return "lock_lost" end`,
		2, 3, onced.SetValue, onced.IfEqual, time.Millisecond, lockReply},
	{`if get(KEYS1) == ARGV1 then del(KEYS1) return "ok" else return "lock_lost" end`,
		1, 1, onced.DeleteValue, onced.IfEqual, 0, lockReply},
}

// These scripts of newer versions of redis-py leave a lock unchanged if its new duration is not positive.
const (
	redisPyReacquire = `if not get(KEYS1) or get(KEYS1) ~= ARGV1 then return 0 end ` +
		`if tonumber ( ARGV2 ) > 0 then pexpire(KEYS1 ARGV2) else return 1 end`
	redisPyExtend = `if not get(KEYS1) or get(KEYS1) ~= ARGV1 then return 0 end local expiration = pttl(KEYS1) ` +
		`if not expiration then expiration = 0 end if expiration < 0 then return 0 end ` +
		`local newttl = ARGV2 if ARGV3 == "0" then newttl = ARGV2 + expiration end ` +
		`if tonumber ( newttl ) < = 0 then return 1 end pexpire(KEYS1 newttl) return 1`
)

func lockReply(r *replies, results []onced.ValueResult) {
	if results[0].Applied {
		r.string("ok")
	} else {
		r.string("lock_lost")
	}
}

// write returns the write of a script with the given arguments.
func (s *knownScript) write(keys, args [][]byte) (onced.ValueWrite, error) {
	if len(keys) != s.keys || len(args) < s.args {
		return onced.ValueWrite{}, replyErrorf(
			"ERR the script got %d keys and %d arguments; this port supports it with %d and %d", len(keys), len(args), s.keys, s.args)
	}
	if err := checkKeys(keys); err != nil {
		return onced.ValueWrite{}, err
	}
	w := onced.ValueWrite{
		Key: string(keys[s.keys-1]), Action: s.action,
		If: s.condition, EqualKey: string(keys[0]), EqualData: bytes.Clone(args[0]),
	}
	if s.unit == 0 {
		return w, nil
	}
	var err error
	if s.action == onced.SetValue {
		w.Data = bytes.Clone(args[s.args-2])
		w.Expiry, err = newExpiry("set", s.unit, args[s.args-1])
	} else {
		w.Expiry, err = changedExpiry("expire", s.unit, args[1])
		w.Expiry.Extend = s.args == 3 && string(args[2]) == "0"
	}
	if err == nil && w.Expiry.AfterMs < 0 && (s.text == redisPyReacquire || s.text == redisPyExtend) {
		if w.Expiry.Extend && string(args[1]) != "0" { // The result would depend on the remaining time.
			return w, replyError("ERR this port cannot extend a lock by a negative time")
		}
		w.Expiry = onced.ExpiryTime{Keep: true}
	}
	return w, err
}

// normalize returns a script without comments and white space, and with the shorter notation of knownScripts. Scripts
// that differ only in their style have the same result.
func normalize(text string) string {
	var tokens []string
	for _, token := range luaToken.FindAllString(text, -1) {
		switch {
		case strings.HasPrefix(token, "--"):
			continue
		case len(token) > 1 && token[0] == '\'':
			token = `"` + token[1:len(token)-1] + `"`
		}
		tokens = append(tokens, token)
	}
	s := strings.Join(tokens, " ")
	s = strings.TrimPrefix(s, "redis . replicate_commands ( ) ")
	s = luaArray.ReplaceAllString(s, "$1$2")
	s = luaCall.ReplaceAllStringFunc(s, func(call string) string {
		m := luaCall.FindStringSubmatch(call)
		return strings.ToLower(m[1]) + "(" + luaString.ReplaceAllStringFunc(m[2], strings.ToLower) + ")"
	})
	if local := luaLocal.FindStringSubmatch(s); local != nil { // The scripts read a value only before they write.
		s = regexp.MustCompile(`\b`+local[1]+`\b`).ReplaceAllString(s[len(local[0]):], local[2])
	}
	return luaReturn.ReplaceAllString(s, "else return $1 end")
}

var (
	luaToken  = regexp.MustCompile(`--.*|"[^"\\\n]*"|'[^'"\\\n]*'|-?\w+|[=~]=|[^\s,;]`)
	luaArray  = regexp.MustCompile(`(KEYS|ARGV) \[ (\d) \]`)
	luaCall   = regexp.MustCompile(`redis \. p?call \( "(\w+)" ([^()]*) \)`)
	luaString = regexp.MustCompile(`"\w+"`)
	luaLocal  = regexp.MustCompile(`^local (\w+) = (get\(KEYS1\)) `)
	luaReturn = regexp.MustCompile(`end return (\S+)$`)
)

// scripts contains the known scripts that clients of this server have sent, by the SHA-1 hash of their text. Clients
// send the text again if another server does not know the hash.
type scripts struct {
	mu     sync.Mutex
	byHash map[string]*knownScript
}

// maxScripts limits the memory for scripts that differ only in their style.
const maxScripts = 1000

// load returns a script and its hash.
func (s *scripts) load(text []byte) (string, *knownScript, error) {
	sum := sha1.Sum(text)
	hash := hex.EncodeToString(sum[:])
	if known := s.find(hash); known != nil {
		return hash, known, nil
	}
	normalized := normalize(string(text))
	i := slices.IndexFunc(knownScripts, func(k knownScript) bool { return k.text == normalized })
	if i < 0 || bytes.Contains(text, []byte("--[")) { // normalize does not know comments with several lines
		return "", nil, errUnknownScript
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byHash == nil || len(s.byHash) == maxScripts {
		s.byHash = map[string]*knownScript{}
	}
	s.byHash[hash] = &knownScripts[i]
	return hash, &knownScripts[i], nil
}

// find returns the script with a hash, or nil.
func (s *scripts) find(hash string) *knownScript {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byHash[strings.ToLower(hash)]
}

const errUnknownScript = replyError("ERR unknown script. This port of onced does not run Lua. It supports only the " +
	"scripts with which common libraries take, extend, and release locks")

// eval handles EVAL script number-of-keys [key ...] [argument ...], and EVALSHA with the script's hash.
func eval(c *conn, args [][]byte) error {
	count, ok := parseInt(args[2])
	switch {
	case !ok:
		return errNotInteger
	case count > int64(len(args)-3):
		return replyError("ERR Number of keys can't be greater than number of args")
	case count < 0:
		return replyError("ERR Number of keys can't be negative")
	}
	var known *knownScript
	if strings.EqualFold(string(args[0]), "evalsha") {
		if known = c.server.scripts.find(string(args[1])); known == nil {
			return replyError("NOSCRIPT No matching script. Please use EVAL.")
		}
	} else {
		var err error
		if _, known, err = c.server.scripts.load(args[1]); err != nil {
			return err
		}
	}
	w, err := known.write(args[3:3+count], args[3+count:])
	if err != nil {
		return err
	}
	return c.write(known.reply, w)
}

func script(c *conn, args [][]byte) error {
	sub := strings.ToLower(string(args[1]))
	switch {
	case sub == "load" && len(args) == 3:
		hash, _, err := c.server.scripts.load(args[2])
		if err != nil {
			return err
		}
		c.reply().string(hash)
	case sub == "exists" && len(args) > 2:
		r := c.reply()
		r.array(len(args) - 2)
		for _, hash := range args[2:] {
			r.bool(c.server.scripts.find(string(hash)) != nil)
		}
	case sub == "load" || sub == "exists":
		return wrongNumber("script|" + sub)
	default:
		return refuseSubcommand(args)
	}
	return nil
}

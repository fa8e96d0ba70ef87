package redisapi

import (
	"crypto/sha1"
	"encoding/hex"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/redisapi/internal/script"
)

// scripts contains the known scripts that clients of this server have sent, by the SHA-1 hash of their text. Clients
// send the text again if another server does not know the hash.
type scripts struct {
	mu     sync.Mutex
	byHash map[string]*script.Script
}

// maxScripts limits the memory for scripts that differ only in their style.
const maxScripts = 1000

// load returns a script and its hash.
func (s *scripts) load(text []byte) (string, *script.Script, error) {
	sum := sha1.Sum(text)
	hash := hex.EncodeToString(sum[:])
	if known := s.find(hash); known != nil {
		return hash, known, nil
	}
	known, err := script.Recognize(string(text))
	if err != nil {
		return "", nil, unsupportedf(reasonScript, "unknown script: %s. This port of onced does not run Lua. "+
			"It recognizes only scripts that take, extend, or release a lock", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byHash == nil || len(s.byHash) == maxScripts {
		s.byHash = map[string]*script.Script{}
	}
	s.byHash[hash] = known
	return hash, known, nil
}

// find returns the script with a hash, or nil.
func (s *scripts) find(hash string) *script.Script {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byHash[strings.ToLower(hash)]
}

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
	var known *script.Script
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
	return c.runScript(known, args[3:3+count], args[3+count:])
}

func (c *conn) runScript(known *script.Script, keys, args [][]byte) error {
	if err := checkKeys(keys); err != nil {
		return err
	}
	call, err := known.Bind(keys, args, scriptTime)
	if err != nil {
		return unsupportedf(reasonArguments, "%s", err)
	}
	if call.TimeError != nil {
		return c.read(func(r *replies, values []*onced.Value, _ onced.Instant) {
			r.scriptReply(call.ReplyToRead(values[0]))
		}, []byte(call.Write.EqualKey))
	}
	return c.write(func(r *replies, results []onced.ValueResult) { r.scriptReply(call.ReplyToWrite(results[0])) }, call.Write)
}

// scriptTime implements script.ParseTime.
func scriptTime(action onced.ValueAction, unit time.Duration, amount []byte) (onced.ExpiryTime, error) {
	if action == onced.SetValue {
		return newExpiry("set", unit, amount)
	}
	return changedExpiry("expire", unit, amount)
}

func (r *replies) scriptReply(reply script.Reply) {
	switch reply := reply.(type) {
	case int64:
		r.int(reply)
	case []byte:
		r.bulk(reply)
	case script.OK:
		r.status("OK")
	case error:
		r.error(reply.Error())
	default:
		r.null()
	}
}

// manageScripts handles SCRIPT LOAD and SCRIPT EXISTS.
func manageScripts(c *conn, args [][]byte) error {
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

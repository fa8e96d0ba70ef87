package redisapi

import (
	"crypto/sha1"
	"encoding/hex"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/redisapi/internal/script"
)

// scripts contains the known scripts that clients of this server have sent, by the SHA-1 hash of their text. Clients
// send the text again if another server does not know the hash.
type scripts struct {
	mu     sync.Mutex
	byHash map[string]*knownScript
}

// maxScripts limits the memory for scripts that differ only in their style.
const maxScripts = 1000

// knownScript is a script that the port runs as a conditional write.
type knownScript struct {
	*script.Script
	scriptName
}

// scriptName identifies a script for operators.
type scriptName struct{ hash, beginning string }

// load returns the script with a text.
func (s *scripts) load(text string) (*knownScript, error) {
	sum := sha1.Sum([]byte(text))
	hash := hex.EncodeToString(sum[:])
	if known := s.find(hash); known != nil {
		return known, nil
	}
	name := scriptName{hash, script.Beginning(text)}
	recognized, err := script.Recognize(text)
	if err != nil {
		return nil, unsupported{reason: reasonScript, script: name, detail: "unknown script: " + err.Error() +
			". This port of onced does not run Lua. It recognizes only scripts with one write that takes (SET NX PX), extends, or releases a lock"}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byHash == nil || len(s.byHash) == maxScripts {
		s.byHash = map[string]*knownScript{}
	}
	s.byHash[hash] = &knownScript{recognized, name}
	return s.byHash[hash], nil
}

// find returns the script with a hash, or nil.
func (s *scripts) find(hash string) *knownScript {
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
	var known *knownScript
	if strings.EqualFold(string(args[0]), "evalsha") {
		if known = c.server.scripts.find(string(args[1])); known == nil {
			return replyError("NOSCRIPT No matching script. Please use EVAL.")
		}
	} else {
		var err error
		if known, err = c.server.scripts.load(string(args[1])); err != nil {
			return err
		}
	}
	return c.runScript(known, args[3:3+count], args[3+count:])
}

func (c *conn) runScript(known *knownScript, keys, args [][]byte) error {
	if err := checkKeys(keys); err != nil {
		return err
	}
	call, err := known.Bind(keys, args, scriptTime)
	if err != nil {
		return unsupported{reason: reasonArguments, script: known.scriptName, detail: err.Error()}
	}
	if call.TimeError != nil {
		return c.read(func(r *replies, values []*redistable.Value, _ onced.Instant) {
			r.scriptReply(call.ReplyToRead(values[0]))
		}, []byte(call.Write.EqualKey))
	}
	return c.write(func(r *replies, results []redistable.ValueResult) { r.scriptReply(call.ReplyToWrite(results[0])) }, call.Write)
}

// scriptTime implements script.ParseTime.
func scriptTime(action redistable.ValueAction, unit time.Duration, amount []byte) (redistable.ExpiryTime, error) {
	if action == redistable.SetValue {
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
		known, err := c.server.scripts.load(string(args[2]))
		if err != nil {
			return err
		}
		c.reply().string(known.hash)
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

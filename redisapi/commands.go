package redisapi

import (
	"fmt"

	"github.com/onced/onced/internal/redistable"
)

// command describes a command in the same way as the reply to COMMAND.
type command struct {
	name     string // in lower case
	arity    int    // the number of arguments, including the name; -n = at least n
	access   string // "readonly" or "write" if the command uses values
	firstKey int    // the position of the first key; 0 = none
	lastKey  int    // -1 = the last argument
	run      func(c *conn, args [][]byte) error
}

// commands contains the supported commands by name.
var commands = map[string]*command{}

// The handlers use commands, so this cannot be its initial value.
func init() {
	for _, c := range []command{
		{"auth", -2, "", 0, 0, auth},
		{"client", -2, "", 0, 0, client},
		{"command", -1, "", 0, 0, describeCommands},
		{"del", -2, "write", 1, -1, del},
		{"echo", 2, "", 0, 0, echo},
		{"eval", -3, "write", 0, 0, eval},
		{"evalsha", -3, "write", 0, 0, eval},
		{"exists", -2, "readonly", 1, -1, exists},
		{"expire", -3, "write", 1, 1, expire},
		{"get", 2, "readonly", 1, 1, get},
		{"getdel", 2, "write", 1, 1, getDel},
		{"hello", -1, "", 0, 0, hello},
		{"info", -1, "", 0, 0, info},
		{"mget", -2, "readonly", 1, -1, mget},
		{"persist", 2, "write", 1, 1, persist},
		{"pexpire", -3, "write", 1, 1, expire},
		{"ping", -1, "", 0, 0, ping},
		{"psetex", 4, "write", 1, 1, setEx},
		{"pttl", 2, "readonly", 1, 1, pttl},
		{"quit", -1, "", 0, 0, quit},
		{"script", -2, "", 0, 0, manageScripts},
		{"select", 2, "", 0, 0, selectDatabase},
		{"set", -3, "write", 1, 1, set},
		{"setex", 4, "write", 1, 1, setEx},
		{"setnx", 3, "write", 1, 1, setNX},
		{"ttl", 2, "readonly", 1, 1, ttl},
		{"unlink", -2, "write", 1, -1, del},
	} {
		commands[c.name] = &c
	}
}

// find returns the command with a name in any case, or nil if it is not supported.
func find(name []byte) *command {
	var lower [16]byte // has room for the longest name
	if len(name) > len(lower) {
		return nil
	}
	for i, b := range name {
		if 'A' <= b && b <= 'Z' {
			b += 'a' - 'A'
		}
		lower[i] = b
	}
	return commands[string(lower[:len(name)])]
}

// keys returns the keys among the arguments.
func (c *command) keys(args [][]byte) [][]byte {
	switch {
	case c.firstKey == 0:
		return nil
	case c.lastKey == -1:
		return args[c.firstKey:]
	}
	return args[c.firstKey : c.lastKey+1]
}

// execute runs a command, or adds it to the batch. The caller sends the error to the client.
func (c *conn) execute(args [][]byte) error {
	c.current = find(args[0])
	err := c.dispatch(c.current, args)
	if err != nil {
		c.count(c.current, err.Error())
		c.report(args[0], err)
	} else if c.current.access == "" { // run counts the others
		c.count(c.current, "")
	}
	return err
}

func (c *conn) dispatch(cmd *command, args [][]byte) error {
	if cmd == nil || c.inTransaction() && cmd.name != "quit" {
		return c.refuse(args)
	}
	if len(args) < -cmd.arity || cmd.arity > 0 && len(args) != cmd.arity {
		return wrongNumber(cmd.name)
	}
	if cmd.name != "auth" && cmd.name != "hello" && cmd.name != "quit" {
		if err := c.checkLogin(); err != nil {
			return err
		}
	}
	if err := checkKeys(cmd.keys(args)); err != nil {
		return err
	}
	return cmd.run(c, args)
}

func checkKeys(keys [][]byte) error {
	if len(keys) > redistable.MaxValueWrites {
		return unsupportedf(reasonSize, "the command has %d keys; expected at most %d", len(keys), redistable.MaxValueWrites)
	}
	for _, key := range keys {
		if len(key) > redistable.MaxValueKeyBytes {
			return unsupportedf(reasonSize, "the key has %d bytes; expected at most %d", len(key), redistable.MaxValueKeyBytes)
		}
	}
	return nil
}

// replyError is an error that is sent to the client. Its first word is a code for programs, such as ERR.
type replyError string

func (e replyError) Error() string { return string(e) }

func replyErrorf(format string, args ...any) error { return replyError(fmt.Sprintf(format, args...)) }

const (
	errSyntax     = replyError("ERR syntax error")
	errNotInteger = replyError("ERR value is not an integer or out of range")
)

func wrongNumber(command string) error {
	return replyErrorf("ERR wrong number of arguments for '%s' command", command)
}

package redisapi

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// codeUnsupported begins the reply to a command that Redis would run, but this port does not. The code must not be ERR,
// which phpredis returns as false, like a missing key. It throws an exception for a code that it does not know.
const codeUnsupported = "UNSUPPORTED"

const purpose = "This port of onced stores idempotency keys and locks, with commands such as SET, GET, and DEL. " +
	"Use a Redis server for caches and queues."

// unsupported is the error for a command that Redis would run, but this port does not.
type unsupported struct {
	reason string // for operators; one of a few fixed texts
	detail string // for the client

	subcommand string // one of missingSubcommands, or ""
	script     scriptName
}

func (e unsupported) Error() string { return codeUnsupported + " " + e.detail }

// Unwrap returns the reply.
func (e unsupported) Unwrap() error { return replyError(e.Error()) }

func unsupportedf(reason, format string, args ...any) error {
	return unsupported{reason: reason, detail: fmt.Sprintf(format, args...)}
}

// The reasons for refusing a command.
const (
	reasonCommand     = "unsupported command"
	reasonOption      = "unsupported option"
	reasonTransaction = "transactions are not supported"
	reasonScript      = "unsupported script"
	reasonArguments   = "unsupported arguments of a script"
	reasonSize        = "too large"
)

// transactionTime is how long a connection refuses all commands after MULTI. Then it ends, because a client that has
// seen the error never sends EXEC, and would keep a useless connection in its pool.
const transactionTime = 10 * time.Second

// refuse returns the error for a command that is not supported.
//
// After MULTI, it refuses all commands up to EXEC. Clients send them without waiting for the reply to MULTI, and they
// must not take effect one by one. Closing the connection at once would not prevent that, because clients reconnect.
func (c *conn) refuse(args [][]byte) error {
	name := fmt.Sprintf("%.64s", args[0])
	switch lower := strings.ToLower(name); {
	case lower == "multi":
		c.transactionEnd = time.Now().Add(transactionTime)
		return unsupportedf(reasonTransaction, "unknown command '%s'. %s", name, purpose)
	case c.inTransaction() && (lower == "exec" || lower == "discard"):
		c.transactionEnd = time.Time{}
		return replyError("EXECABORT Transactions are not supported. No command was run")
	case c.inTransaction(): // Operators see only the MULTI.
		return replyError(codeUnsupported + " transactions are not supported. The command follows MULTI, and was not run")
	case isProbe(lower, args):
		return replyErrorf("ERR unknown command '%s'. %s", name, purpose)
	}
	return unsupportedf(reasonCommand, "unknown command '%s'. %s", name, purpose)
}

func (c *conn) inTransaction() bool { return !c.transactionEnd.IsZero() }

// isProbe reports whether clients send a command to find out what kind of server they have. They expect ERR, which a
// single or a hosted Redis server returns too.
func isProbe(name string, args [][]byte) bool {
	return slices.Contains([]string{"asking", "cluster", "readonly", "readwrite", "sentinel"}, name) ||
		name == "config" && len(args) > 1 && strings.EqualFold(string(args[1]), "get")
}

// missingSubcommands contains the subcommands of Redis whose failure an application must notice. Any other unknown
// subcommand gets ERR: Redis 7 does not have it either, or clients try it when they connect and continue without it.
var missingSubcommands = map[string][]string{
	"client":  {"caching", "getredir", "kill", "list", "pause", "reply", "tracking", "trackinginfo", "unblock", "unpause"},
	"command": {"getkeys", "getkeysandflags", "list"},
	"script":  {"debug", "flush", "kill"},
}

func refuseSubcommand(args [][]byte) error {
	name := strings.ToLower(string(args[0]))
	detail := fmt.Sprintf("unknown subcommand '%.64s' of %s", args[1], strings.ToUpper(name))
	if sub := strings.ToLower(string(args[1])); slices.Contains(missingSubcommands[name], sub) {
		return unsupported{reason: reasonCommand, detail: detail, subcommand: sub}
	}
	return replyError("ERR " + detail)
}

// refuseSkipped returns the error for a command that the parser has skipped. args contains at most its name.
func (c *conn) refuseSkipped(args [][]byte, reply replyError) error {
	var name []byte
	if len(args) > 0 {
		name = args[0]
	}
	var err error = reply
	if detail, tooLarge := strings.CutPrefix(string(reply), "ERR "); tooLarge { // Redis accepts much larger commands.
		err = unsupported{reason: reasonSize, detail: detail}
	}
	c.count(find(name), err.Error())
	c.report(name, err)
	return err
}

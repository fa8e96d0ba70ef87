package redisapi

import (
	"errors"
	"strconv"
	"strings"

	"github.com/onced/onced"
)

// redisVersion is the version whose behavior this package follows. Some clients use it to decide what to send.
const redisVersion = "7.0.15"

func auth(c *conn, args [][]byte) error {
	user := DefaultUser
	switch len(args) {
	case 2:
	case 3:
		user = string(args[1])
	default:
		return errSyntax
	}
	if err := c.authenticate(user, string(args[len(args)-1])); err != nil {
		return err
	}
	c.reply().status("OK")
	return nil
}

// hello handles HELLO [version [AUTH user password] [SETNAME name]].
func hello(c *conn, args [][]byte) error {
	version := int64(2)
	if c.out.resp3 {
		version = 3
	}
	if len(args) > 1 {
		var ok bool
		if version, ok = parseInt(args[1]); !ok {
			return replyError("ERR Protocol version is not an integer or out of range")
		}
		if version != 2 && version != 3 {
			return replyError("NOPROTO unsupported protocol version")
		}
	}
	name := c.name
	var user, password []byte // nil without AUTH
	for rest := args[min(len(args), 2):]; len(rest) > 0; {
		switch option := strings.ToLower(string(rest[0])); {
		case option == "auth" && len(rest) >= 3:
			user, password, rest = rest[1], rest[2], rest[3:]
		case option == "setname" && len(rest) >= 2:
			if name = string(rest[1]); !validName(name) {
				return errInvalidName
			}
			rest = rest[2:]
		default:
			return replyErrorf("ERR Syntax error in HELLO option '%s'", rest[0])
		}
	}
	if user != nil {
		if err := c.authenticate(string(user), string(password)); err != nil {
			return err
		}
	}
	if c.tenant == "" {
		return replyError("NOAUTH HELLO must be called with the client already authenticated, " +
			"otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client " +
			"and select the RESP protocol version at the same time")
	}
	r := c.reply()
	c.name, r.resp3 = name, version == 3
	r.object(7)
	r.string("server")
	r.string("redis")
	r.string("version")
	r.string(redisVersion)
	r.string("proto")
	r.int(version)
	r.string("id")
	r.int(c.id)
	r.string("mode")
	r.string("standalone")
	r.string("role")
	r.string("master")
	r.string("modules")
	r.array(0)
	return nil
}

const errInvalidName = replyError("ERR Client names cannot contain spaces, newlines or special characters.")

func validName(name string) bool {
	return !strings.ContainsFunc(name, func(r rune) bool { return r < '!' || r > '~' })
}

// client handles what clients send when they connect.
func client(c *conn, args [][]byte) error {
	sub := strings.ToLower(string(args[1]))
	arity := map[string]int{"getname": 2, "id": 2, "setinfo": 4, "setname": 3}[sub]
	if arity == 0 {
		return refuseSubcommand(args)
	}
	if len(args) != arity {
		return wrongNumber("client|" + sub)
	}
	switch sub {
	case "getname":
		if c.name == "" {
			c.reply().null()
		} else {
			c.reply().string(c.name)
		}
	case "id":
		c.reply().int(c.id)
	case "setinfo":
		c.reply().status("OK")
	case "setname":
		if !validName(string(args[2])) {
			return errInvalidName
		}
		c.name = string(args[2])
		c.reply().status("OK")
	}
	return nil
}

// describeCommands handles COMMAND. Clients of Redis clusters use it to find keys, and redis-cli for its help.
func describeCommands(c *conn, args [][]byte) error {
	r := c.reply()
	if len(args) == 1 {
		r.array(len(commands))
		for _, cmd := range commands {
			cmd.describe(r)
		}
		return nil
	}
	switch strings.ToLower(string(args[1])) {
	case "count":
		r.int(int64(len(commands)))
	case "docs":
		r.object(0)
	case "info":
		r.array(len(args) - 2)
		for _, name := range args[2:] {
			find(name).describe(r)
		}
	default:
		return refuseSubcommand(args)
	}
	return nil
}

// describe encodes what COMMAND returns for a command. c can be nil.
func (c *command) describe(r *replies) {
	if c == nil {
		r.null()
		return
	}
	r.array(6)
	r.string(c.name)
	r.int(int64(c.arity))
	if c.access == "" {
		r.array(0)
	} else {
		r.array(1)
		r.status(c.access)
	}
	r.int(int64(c.firstKey))
	r.int(int64(c.lastKey))
	r.int(int64(min(c.firstKey, 1))) // the distance between two keys
}

func info(c *conn, _ [][]byte) error {
	c.reply().text("# Server\r\nredis_version:" + redisVersion + "\r\nredis_mode:standalone\r\n\r\n" +
		"# Persistence\r\nloading:0\r\n\r\n# Replication\r\nrole:master\r\n")
	return nil
}

func ping(c *conn, args [][]byte) error {
	switch len(args) {
	case 1:
		c.reply().status("PONG")
	case 2:
		c.reply().bulk(args[1])
	default:
		return wrongNumber("ping")
	}
	return nil
}

func echo(c *conn, args [][]byte) error {
	c.reply().bulk(args[1])
	return nil
}

func selectDatabase(c *conn, args [][]byte) error {
	n, ok := parseInt(args[1])
	if !ok {
		return errNotInteger
	}
	if n < 0 || n >= onced.Databases {
		return replyError("ERR DB index is out of range")
	}
	c.reply().status("OK") // runs the batch for the previous database
	c.database = strconv.FormatInt(n, 10)
	return nil
}

func quit(c *conn, _ [][]byte) error {
	c.reply().status("OK")
	c.end(errors.New("the client has quit"))
	return nil
}

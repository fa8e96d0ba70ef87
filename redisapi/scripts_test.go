package redisapi

import (
	"fmt"
	"strings"
	"testing"
)

// TestScripts verifies what TestSameAsRedis does not: how clients find out which scripts a server knows.
func TestScripts(t *testing.T) {
	const release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`
	const hash = "b70c2384248f88e6b75b9f89241a180f856ad852"
	_, addr := start(t, Config{})
	c := dial(t, "tcp", addr)
	c.expect("-NOSCRIPT No matching script. Please use EVAL.\n", "EVALSHA", hash, "1", "k", "v")
	c.expect("*1\n:0\n", "SCRIPT", "EXISTS", hash)
	c.expect("$40\n"+hash+"\n", "SCRIPT", "LOAD", release)
	c.expect("*2\n:1\n:0\n", "SCRIPT", "EXISTS", strings.ToUpper(hash), "x")
	c.expect(":0\n", "EVALSHA", hash, "1", "k", "v")
	c.expect("+OK\n", "SET", "k", "v")
	c.expect(":1\n", "EVALSHA", strings.ToUpper(hash), "1", "k", "v")

	const unknown = "-UNSUPPORTED unknown script: it has a loop. This port of onced does not run Lua. " +
		"It recognizes only scripts with one write that takes (SET NX PX), extends, or releases a lock\n"
	c.expect(unknown, "EVAL", "for k, v in pairs(ARGV) do end", "0")
	c.expect(unknown, "SCRIPT", "LOAD", "for k, v in pairs(ARGV) do end")
	c.expect("-UNSUPPORTED the script got 0 keys and 2 arguments; this port supports it with 1 and 1\n",
		"EVAL", release, "0", "k", "v")
	c.expect("-UNSUPPORTED the script got 1 keys and 0 arguments; this port supports it with 1 and 1\n",
		"EVAL", release, "1", "k")
	c.expect("-UNSUPPORTED the key has 16385 bytes; expected at most 16384\n", "EVAL", release, "1", strings.Repeat("x", 16385), "v")
	c.expect("-ERR Number of keys can't be greater than number of args\n", "EVAL", release, "2", "k")
	c.expect("-ERR Number of keys can't be negative\n", "EVAL", release, "-1", "k")
	c.expect("-ERR value is not an integer or out of range\n", "EVAL", release, "x", "k")
	c.expect("-ERR wrong number of arguments for 'script|load' command\n", "SCRIPT", "LOAD")
	c.expect("-UNSUPPORTED unknown subcommand 'FLUSH' of SCRIPT\n", "SCRIPT", "FLUSH")

	// Every new comment makes a new hash, but the server does not remember all of them.
	for i := range maxScripts {
		c.expect(":0\n", "EVAL", fmt.Sprint(release, " -- ", i), "1", "k", "v")
	}
	c.expect("*1\n:0\n", "SCRIPT", "EXISTS", hash)
}

// TestExtendScript extends a lock like redis-py: by a duration, or to a duration.
func TestExtendScript(t *testing.T) {
	_, addr := start(t, Config{})
	c := dial(t, "tcp", addr)
	for _, script := range libraryScripts {
		if !strings.Contains(script.text, "newttl") {
			continue
		}
		c.expect("+OK\n", "SET", "k", "v", "PX", "100000")
		c.expect(":1\n", "EVAL", script.text, "1", "k", "v", "50000", "0")
		c.expect(":150\n", "TTL", "k")
		c.expect(":1\n", "EVAL", script.text, "1", "k", "v", "50000", "1")
		c.expect(":50\n", "TTL", "k")
		c.expect(":0\n", "EVAL", script.text, "1", "k", "w", "50000", "0")
		return
	}
	t.Error("libraryScripts does not contain the script")
}

// These scripts do the same as those of redis-py 8.
const (
	reacquireIfPositive = `local owner = redis.call('get', KEYS[1])
		if not owner or owner ~= ARGV[1] then return 0 end
		if tonumber(ARGV[2]) > 0 then redis.call('pexpire', KEYS[1], ARGV[2]) end
		return 1`
	extendIfPositive = `local owner = redis.call('get', KEYS[1])
		if not owner or owner ~= ARGV[1] then return 0 end
		local expiration = redis.call('pttl', KEYS[1])
		if not expiration then expiration = 0 end
		if expiration < 0 then return 0 end
		local newttl = ARGV[2]
		if ARGV[3] == "0" then newttl = ARGV[2] + expiration end
		if tonumber(newttl) <= 0 then return 1 end
		redis.call('pexpire', KEYS[1], newttl)
		return 1`
)

// TestScriptsKeepLock verifies that these scripts do not delete a lock if the time is not positive.
func TestScriptsKeepLock(t *testing.T) {
	_, addr := start(t, Config{})
	c := dial(t, "tcp", addr)
	c.expect("+OK\n", "SET", "k", "v", "EX", "3600")
	for _, ms := range []string{"0", "-5"} {
		c.expect(":1\n", "EVAL", reacquireIfPositive, "1", "k", "v", ms)
		c.expect(":0\n", "EVAL", reacquireIfPositive, "1", "k", "w", ms)
		c.expect(":1\n", "EVAL", extendIfPositive, "1", "k", "v", ms, "1")
	}
	c.expect(":1\n", "EVAL", extendIfPositive, "1", "k", "v", "0", "0")
	c.expect("-UNSUPPORTED this port cannot extend a lock by a negative time\n", "EVAL", extendIfPositive, "1", "k", "v", "-5", "0")
	c.expect(":0\n", "EXPIRE", "k", "3000", "GT")
	c.expect(":1\n", "PERSIST", "k")
}

// libraryScripts are written in different styles, but do the same as the scripts of libraries.
var libraryScripts = []struct {
	keys        int
	value, time bool // the arguments after the value that is compared
	text        string
}{
	{1, false, true, `return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])`},
	{1, false, true, `return redis.call('exists', KEYS[1]) < 1 and redis.call('setex', KEYS[1], ARGV[2], ARGV[1])`},
	{1, false, false, `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`},
	{1, false, false, `-- unlock
		if redis.call('GET', KEYS[1]) == ARGV[1]
		then
			return redis.call('DEL', KEYS[1]);
		end
		return 0`},
	{1, false, true, `if redis.call("get",KEYS[1])==ARGV[1] then return redis.call("expire",KEYS[1],ARGV[2]) else return 0 end`},
	{1, false, true, `if redis.call("get",KEYS[1])==ARGV[1] then return redis.call("pexpire",KEYS[1],ARGV[2]) end return 0`},
	{1, false, true, `if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("PEXPIRE", KEYS[1], ARGV[2])
		elseif redis.call("SET", KEYS[1], ARGV[1], "PX", ARGV[2], "NX") then return 1 else return 0 end`},
	{1, false, false, `local v = redis.call("GET", KEYS[1])
		if v == ARGV[1] then return redis.call("DEL", KEYS[1]) elseif v == false then return -1 else return 0 end`},
	{1, false, true, `local now = redis.call('get', KEYS[1]); if (now == false) then
		return redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2]) and 1 or 0
		elseif (now == ARGV[1]) then return redis.call('pexpire', KEYS[1], ARGV[2]) else return -1 end`},
	{1, false, false, `local owner = redis.call('get', KEYS[1])
		if not owner or owner ~= ARGV[1] then return 0 end
		redis.call('del', KEYS[1])
		return 1`},
	{1, false, true, `local owner = redis.call('get', KEYS[1])
		if not owner or owner ~= ARGV[1] then return 0 end
		redis.call('pexpire', KEYS[1], ARGV[2])
		return 1`},
	{1, false, true, `local owner = redis.call('get', KEYS[1])
		if not owner or owner ~= ARGV[1] then return 0 end
		local expiration = redis.call('pttl', KEYS[1])
		if not expiration then expiration = 0 end
		if expiration < 0 then return 0 end
		local newttl = ARGV[2]
		if ARGV[3] == "0" then newttl = ARGV[2] + expiration end
		redis.call('pexpire', KEYS[1], newttl)
		return 1`},
	{1, false, true, reacquireIfPositive},
	{1, false, true, extendIfPositive},
	{1, false, false, `redis.replicate_commands()
		if redis.call("get",KEYS[1]) == ARGV[1] then
			redis.call("del",KEYS[1]) -- release
			return "ok"
		else
			return "lock_lost"
		end`},
	{1, false, true, `for i, key in ipairs(KEYS) do
			if redis.call("exists", key) == 1 then return 0 end -- locked
		end
		for i, key in ipairs(KEYS) do redis.call("set", key, ARGV[1], "PX", ARGV[2]) end
		return #KEYS`},
	{1, false, true, `for i, key in ipairs(KEYS) do
			if redis.call("get", key) ~= ARGV[1] then return 0 end
		end
		for i, key in ipairs(KEYS) do redis.call("set", key, ARGV[1], "PX", ARGV[2]) end
		return #KEYS`},
	{1, false, false, `local count = 0
		for i, key in ipairs(KEYS) do
			if redis.call("get", key) == ARGV[1] then
				redis.pcall("del", key)
				count = count + 1
			end
		end
		return count`},
	{2, true, true, `redis.replicate_commands()
		if redis.call("get", KEYS[1]) == ARGV[1] then
			redis.call("set", KEYS[2], ARGV[2], "px", ARGV[3])
			return "ok"
		else
			return "lock_lost"
		end`},
}

//go:build slow

package redisapi

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/seeds"
	"github.com/onced/onced/redisapi/internal/script"
)

// acceptedScripts get the caller's value, a time, and a new value as arguments.
var acceptedScripts = []string{
	`if ($own) then return $del else return 0 end`,
	`if (((ARGV[1]) == ($get))) then return ($del); end; return (0);`,
	`if $own then return $del end`,
	`if $own then $del end`,
	`if $own then $del end return 0`,
	`if $own then return redis.pcall("UNLINK", KEYS[1]) else return -1 end`,
	`if $own then $del return true else return false end`,
	`if $own then $del return 'released' end return "not owner"`,
	`if $own then $del return ARGV[1] end return nil`,
	`if $get ~= ARGV[1] then return 0 end return $del`,
	`if not ($own) then return end return $del`,
	`return $own and $del or 0`,
	`return $own and $del == 1`,
	`local v = $get if v == ARGV[1] then $del end return v`,
	`local v = $get if not v then return -1 elseif v ~= ARGV[1] then return -2 end return $del`,
	`local v = $get if v == nil then return 5 elseif v == ARGV[1] then return $del end return 0`, // A missing key is false.
	`local v = $get if v == false or v == ARGV[1] then return $del end return 0`,
	`local done = 0 if $own then done = $del end return done`,
	`local k, v = KEYS[1], tostring(ARGV[1]) if redis.call('get', k) == v then local k = 7 $del return k end return k`,
	`if redis.call('exists', KEYS[1]) == 0 then return 1 end if $own then return $del end return 0`,
	`if $get == 'mine' then return $del end return 0`,
	"--[[ release\nreturn 1 ]] if $own --[==[ ]] ]==] then -- own\r return $del end --[ end",
	`if $own then return $extend else return 0 end`,
	`if $own then return redis.call('EXPIRE', KEYS[1], tonumber(ARGV[2])) end return 0`,
	`if $own then return redis.call('pexpire', KEYS[1], 1000 * tonumber(ARGV[2])) end return 0`,
	`local ms = ARGV[2] * 1000 if $own then return redis.call('pexpire', KEYS[1], ms) end return 0`,
	`if $own then return redis.call('expire', KEYS[1], 2 * 3600) end return 0`,
	`if $own then return redis.call('expire', KEYS[1], '7200') end return 0`,
	`if $own then redis.pcall('pexpire', KEYS[1], ARGV[2]) return 1 end return 0`,
	`if $own then return redis.call('set', KEYS[1], ARGV[1], 'XX', 'PX', ARGV[2]) end`,
	`if $own then return redis.call('set', KEYS[1], ARGV[3], 'EX', ARGV[2]) end return 0`,
	`if $own then return redis.call('set', KEYS[1], ARGV[3], 'KEEPTTL') end return 0`,
	`if $own then return redis.call('set', KEYS[1], ARGV[3]) end return 0`,
	`if $own then redis.call('psetex', KEYS[2], ARGV[2], ARGV[3]) return 1 end return 0`,
	`local v = $get if v then return v end return redis.call('set', KEYS[1], ARGV[1], 'px', ARGV[2])`,
	`return redis.call('setnx', KEYS[1], ARGV[1])`,

	// the Mutex of redis-semaphore
	`local key = KEYS[1] local identifier = ARGV[1] if redis.call('get', key) == identifier then return redis.call('del', key) end return 0`,
	`local key = KEYS[1] local identifier = ARGV[1] local lockTimeout = ARGV[2] local value = redis.call('get', key)
		if value == identifier then redis.call('pexpire', key, lockTimeout) return 1 end return 0`,
}

// twins are a Redis server and this package.
type twins struct{ redis, port *testClient }

func startTwins(t *testing.T, protocol string) twins {
	_, addr := start(t, Config{})
	w := twins{dial(t, "unix", startRedis(t)), dial(t, "tcp", addr)}
	for _, c := range []*testClient{w.redis, w.port} {
		c.SetDeadline(time.Time{}) // ONCED_SEEDS can make a test long.
		c.do("HELLO", protocol)
	}
	return w
}

// keyStates are the commands that put the key into each state.
var keyStates = []string{"PING", "SET k mine", "SET k mine PX 9000000", "SET k other", "SET k other PX 9000000"}

// compare calls a script on both servers in each state, and reports whether the port has accepted the call. A refused
// call must have no effect.
func (w twins) compare(t *testing.T, text string, keys []string, args ...string) (accepted bool) {
	t.Helper()
	call := encode(slices.Concat([]string{"EVAL", text, strconv.Itoa(len(keys))}, keys, args)...)
	for _, state := range keyStates {
		began := time.Now()
		got := runInState(w.port, state, call)
		if accepted = !strings.HasPrefix(got[0], "-"+codeUnsupported); !accepted {
			call = encode("PING")
		}
		want := runInState(w.redis, state, call)
		sameError := strings.HasPrefix(got[0], "-ERR ") && strings.HasPrefix(want[0], "-ERR ") // Redis adds the line of the script.
		if accepted && got[0] != want[0] && !sameError ||
			!sameKey(got[1:3], want[1:3], time.Since(began)) || !sameKey(got[3:], want[3:], time.Since(began)) {
			t.Fatalf("%s\nwith %q and %q after %s:\ngot  %q\nwant %q", text, keys, args, state, got, want)
		}
		if !accepted {
			break
		}
	}
	return accepted
}

// runInState returns the reply to a command, followed by the value and the remaining time of both keys.
func runInState(c *testClient, state, command string) []string {
	c.send("DEL k k2\r\n" + state + "\r\n" + command + "GET k\r\nPTTL k\r\nGET k2\r\nPTTL k2\r\n")
	replies := make([]string, 7)
	for i := range replies {
		replies[i] = c.reply()
	}
	return replies[2:]
}

// sameKey compares the replies to GET and PTTL. A key with a very short time may have expired on only one server.
func sameKey(a, b []string, elapsed time.Duration) bool {
	msA, _ := strconv.ParseInt(strings.TrimSpace(a[1][1:]), 10, 64)
	msB, _ := strconv.ParseInt(strings.TrimSpace(b[1][1:]), 10, 64)
	margin := elapsed.Milliseconds() + 2
	if msA == -1 || msB == -1 {
		return slices.Equal(a, b)
	}
	return max(msA, msB) <= margin || a[0] == b[0] && max(msA, msB)-min(msA, msB) <= margin
}

func keysOf(text string) []string {
	if strings.Contains(text, "KEYS[2]") {
		return []string{"k", "k2"}
	}
	return []string{"k"}
}

// oddTimes are invalid, or valid only for some commands or after tonumber.
var oddTimes = []string{"0", "-1", "", "x", "5000000.0", "5000000.5", "5e6", "0x4c4b40", " 5000000", "05000000", "-0", "nan",
	"999999999999999", "99999999999999999", "9223372036854775807"}

// TestScriptsSameAsRedis compares the reply and the effect of each accepted script with those in Redis.
func TestScriptsSameAsRedis(t *testing.T) {
	texts := slices.Clone(acceptedScripts)
	for _, s := range libraryScripts {
		if !s.value { // Otherwise, it takes its arguments in another order.
			texts = append(texts, s.text)
		}
	}
	w, resp3 := startTwins(t, "2"), startTwins(t, "3")
	for _, text := range texts {
		text = lua(text)
		keys := keysOf(text)
		if !w.compare(t, text, keys, "mine", "5000000", "1") || !resp3.compare(t, text, keys, "mine", "5000000", "0") {
			t.Errorf("%s: refused", text)
		}
		w.compare(t, text, keys, "", "5000000", "")
		w.compare(t, text, keys, "mine")
		w.compare(t, text, keys)
		w.compare(t, text, nil, "mine", "5000000", "1")
		w.compare(t, text, []string{"k", "k"}, "mine", "5000000", "1", "more")
		w.compare(t, text, []string{"k2", "k"}, "mine", "5000000", "1")
		for _, odd := range oddTimes {
			if strings.Contains(text, "ARGV[2]") {
				w.compare(t, text, keys, "mine", odd, "1")
			}
			if strings.Contains(text, "newttl") {
				w.compare(t, text, keys, "mine", odd, "0")
			}
		}
	}
}

// TestRandomScripts requires that every spelling is accepted, and that a mutation is refused or behaves as in Redis.
func TestRandomScripts(t *testing.T) {
	w := startTwins(t, "2")
	mutations, accepted := 0, 0
	for seed := range seeds.All(t, 100) {
		g := speller{commandGenerator{Rand: rand.New(rand.NewPCG(uint64(seed), 0))}}
		text := g.script()
		if !w.compare(t, text, []string{"k"}, "mine", "5000000") {
			t.Fatalf("seed %d: refused %s", seed, text)
		}
		bases := []string{text, lua(g.of(acceptedScripts...)), lua(g.of(refusedScripts...)), libraryScripts[g.IntN(len(libraryScripts))].text}
		for range 60 {
			mutations++
			mutant := g.mutate(g.of(bases...))
			if _, err := script.Recognize(mutant); err == nil {
				accepted++
				w.compare(t, mutant, keysOf(mutant), "mine", g.of("5000000", g.of(oddTimes...)), g.of("7000000", "0"))
			}
		}
	}
	t.Logf("accepted %d of %d mutations", accepted, mutations)
}

var luaWord = regexp.MustCompile(`\w+\[\d\]|\w+|'\w*'|"\w*"|[=~<>]=|\S`)

// replacements contains groups of words that can often take each other's place.
var replacements = [][]string{
	{"KEYS[1]", "KEYS[2]", "ARGV[1]", "ARGV[2]", "ARGV[3]", "0", "1", "nil", "false", "true", "'mine'", "key", "v", lua("$get"), lua("$del"), lua("$extend")},
	{"==", "~=", "<", "<=", ">", ">=", "and", "or", "+", "*", "-", "=", ".."},
	{"'get'", "'del'", "'exists'", "'pttl'", "'expire'", "'pexpire'", "'set'", "'setnx'", "'setex'", "'NX'", "'XX'", "'PX'", "'EX'", "'px'"},
	{"call", "pcall", "tonumber", "tostring"},
	{"if", "then", "else", "elseif", "end", "return", "local", "not", "(", ")", ",", ";", "\n", "--", "--[[", "]]", "#"},
}

// mutate replaces, inserts, or deletes a few words.
func (g *speller) mutate(text string) string {
	for range 1 + g.IntN(2) {
		words := luaWord.FindAllStringIndex(text, -1)
		if len(words) == 0 {
			break
		}
		at := words[g.IntN(len(words))]
		word, group := text[at[0]:at[1]], replacements[g.IntN(len(replacements))]
		if i := slices.IndexFunc(replacements, func(r []string) bool { return slices.Contains(r, word) }); i >= 0 && g.IntN(4) > 0 {
			group = replacements[i]
		}
		other := g.of(group...)
		text = text[:at[0]] + g.of(other, other, other, other+" "+word, word+other, "") + text[at[1]:]
	}
	return text
}

// speller writes scripts that compare and then delete or extend, in random styles.
type speller struct{ commandGenerator }

func (g *speller) script() string {
	locals := ""
	operand := func(name, expression string) string {
		if g.IntN(3) == 0 {
			locals += "local " + name + " = " + expression + g.separator()
			expression = name
		}
		return g.parentheses(expression)
	}
	key, token := operand("key", "KEYS[1]"), operand("token", "ARGV[ 1 ]")
	sides := []string{operand("current", g.call("get", key)), token}
	g.Shuffle(2, func(i, j int) { sides[i], sides[j] = sides[j], sides[i] })
	write := g.call(g.of("del", "unlink"), key)
	if g.IntN(2) == 0 {
		write = g.call(g.of("expire", "pexpire"), key, operand("ttl", g.of("ARGV[2]", "tonumber(ARGV[2])", "7200000")))
	}
	result := func() string {
		return "return " + g.of("0", "1", "-1", "nil", "true", "false", "'ok'", `""`) + g.separator()
	}
	ifOwn := g.of("return "+g.parentheses(write)+g.separator(), write+g.separator()+result())
	equal, different := g.parentheses(strings.Join(sides, g.of("==", " == "))), g.parentheses(strings.Join(sides, " ~= "))
	return locals + g.of(
		fmt.Sprintf("if %s then %s else %s end", equal, ifOwn, result()),
		fmt.Sprintf("if %s then %s end %s", equal, ifOwn, result()),
		fmt.Sprintf("if %s then %s end", equal, ifOwn),
		fmt.Sprintf("if %s then %s else %s end", different, result(), ifOwn),
		fmt.Sprintf("if %s then %s end %s", different, result(), ifOwn),
		fmt.Sprintf("if not (%s) then %s end %s", equal, result(), ifOwn),
		fmt.Sprintf("return %s and %s or 0", equal, write))
}

func (g *speller) call(command string, args ...string) string {
	quote := g.of("'", `"`)
	return fmt.Sprintf("redis.%s(%s, %s)", g.of("call", "pcall", "call "), quote+g.of(command, strings.ToUpper(command))+quote, strings.Join(args, ","))
}

func (g *speller) parentheses(text string) string {
	return g.of(text, text, "("+text+")", "( ("+text+") )")
}

func (g *speller) separator() string {
	return g.of(" ", "\n", ";", " ;\r\n\t", " -- return 2\n", " --[[ end\n]] ")
}

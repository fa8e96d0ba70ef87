package script

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/redistable"
)

// The tests of package redisapi compare the scripts with a Redis server.

const release = `if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) end`

// TestLargeScripts verifies that the size of a script limits neither the stack nor the memory.
func TestLargeScripts(t *testing.T) {
	const many = 200_000
	for name, text := range map[string]string{
		"parentheses": "return " + strings.Repeat("(", many),
		"nesting":     "return " + strings.Repeat("(", 100) + "1" + strings.Repeat(")", 100),
		"statements":  strings.Repeat("if false then end ", many) + release,
		"variables":   strings.Repeat("local a ", 100) + release,
		"string":      "local a = '" + strings.Repeat("x", many) + "' " + release,
		"comment":     "--[" + strings.Repeat("=", many) + "[" + strings.Repeat("]=", many),
		"questions":   strings.Repeat("if ARGV[2] == 'a' then end ", 30) + release,
		"product":     "local a = 1000000000 " + strings.Repeat("a = a * a ", 30) + release,
	} {
		var err error
		if n := testing.AllocsPerRun(1, func() { _, err = Recognize(text) }); err == nil || n > 5000 {
			t.Errorf("%s: %.0f allocations, error %v", name, n, err)
		}
	}
	if _, err := Recognize(strings.Repeat("-- comment\n", many) + release); err != nil {
		t.Error(err)
	}
}

func TestBeginning(t *testing.T) {
	for text, want := range map[string]string{
		"-- for alice\nreturn redis.call(\"HSET\", KEYS[1], 'alice', 4242424242424242, 1)": "return redis.call('HSET', KEYS[1], '?', ?, 1)",
		"return redis.call('order:42')": "return redis.call('?')",
		"local a = [[secret]]":          "local a = ...",
		`local a = 'se\'cret'`:          "local a = ...",
		"local a \x1b[2J":               "local a ...",
		"order:42":                      "",
		release:                         "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) ...",
	} {
		if got := Beginning(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// FuzzRecognize verifies that no text causes a panic.
func FuzzRecognize(f *testing.F) {
	f.Add(release)
	f.Add(`local a, b = 1 for i, k in ipairs(KEYS) do if redis.call('get', k) == ARGV[1] then redis.call('set', k, 'v', 'px', ARGV[2] * #KEYS) end end`)
	f.Fuzz(func(t *testing.T, text string) {
		if shown := Beginning(text); len(shown) > 100 {
			t.Errorf("the beginning is %q", shown)
		}
		if s, err := Recognize(text); err == nil {
			parse := func(redistable.ValueAction, time.Duration, []byte) (redistable.ExpiryTime, error) {
				return redistable.ExpiryTime{}, nil
			}
			_, _ = s.Bind([][]byte{nil}, [][]byte{nil, []byte("5")}, parse)
		}
	})
}

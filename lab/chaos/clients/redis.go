package clients

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/access"
	"github.com/onced/onced/lab/linear"
)

// redisPeriod is the time after which the Redis clients switch to new keys.
const redisPeriod = 2 * time.Second

// redisClient sends random commands to the Redis ports, for a few keys that it shares with the other Redis clients. It
// often sends several commands at once. It sends each command once.
func (c *Clients) redisClient(ctx context.Context, id int, random *rand.Rand) {
	for len(c.Redis) > 0 && ctx.Err() == nil {
		conn, err := net.DialTimeout("tcp", c.Redis[random.IntN(len(c.Redis))], 500*time.Millisecond)
		if err != nil {
			harness.Sleep(ctx, 50*time.Millisecond)
			continue
		}
		replies := bufio.NewReader(conn)
		isAccepted := authenticate(conn, replies)
		for isAccepted && ctx.Err() == nil && random.IntN(50) != 0 && c.sendCommands(conn, replies, id, random) {
			harness.Sleep(ctx, upTo(random, 20*time.Millisecond))
		}
		conn.Close()
		harness.Sleep(ctx, 100*time.Millisecond) // lost commands make the check much more expensive
	}
}

// authenticate reports whether a node has accepted the token.
func authenticate(conn net.Conn, replies *bufio.Reader) bool {
	_ = conn.SetDeadline(time.Now().Add(500 * time.Millisecond))
	if _, err := fmt.Fprintf(conn, "*2\r\n$4\r\nAUTH\r\n$%d\r\n%s\r\n", len(access.Default), access.Default); err != nil {
		return false
	}
	reply, _ := replies.ReadString('\n')
	return reply == "+OK\r\n"
}

// sendCommands sends commands and adds them to the history. It returns false if a reply is missing.
func (c *Clients) sendCommands(conn net.Conn, replies *bufio.Reader, id int, random *rand.Rand) bool {
	calls, commands := make([]linear.Call, 1+random.IntN(3)), ""
	for i := range calls {
		calls[i] = c.randomCommand(random)
		commands += encodeCommand(calls[i])
		c.History.CountCall()
	}
	begin := c.History.Now()
	_ = conn.SetDeadline(time.Now().Add(50*time.Millisecond + upTo(random, 2*time.Second)))
	_, err := io.WriteString(conn, commands)
	for _, call := range calls {
		r := linear.Response{Lost: true}
		if err == nil {
			r, err = readReply(replies)
		}
		call.Begin, call.End = begin, c.History.Now()
		c.addValue(id, call, r)
	}
	return err == nil
}

func (c *Clients) randomCommand(random *rand.Rand) linear.Call {
	key := fmt.Sprintf("%s-value-%d-%d", c.Prefix, c.History.Now()/int64(redisPeriod), random.IntN(12))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.values++
	return linear.RandomValueCall(random, key, fmt.Sprint(c.values), c.lastValue[key])
}

const deleteIfEqual = `if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`

func encodeCommand(c linear.Call) string {
	expiry := strconv.FormatInt(c.Retention.Milliseconds(), 10)
	var words []string
	switch c.Verb {
	case linear.Set, linear.SetIfAbsent, linear.SetIfPresent:
		words = []string{"SET", c.Key, c.Body}
		if _, condition, ok := strings.Cut(string(c.Verb), " "); ok {
			words = append(words, condition)
		}
		if c.Retention != 0 {
			words = append(words, "PX", expiry)
		}
	case linear.DeleteIfBody:
		words = []string{"EVAL", deleteIfEqual, "1", c.Key, c.Body}
	case linear.Expire:
		words = []string{"PEXPIRE", c.Key, expiry}
	default:
		words = []string{string(c.Verb), c.Key}
	}
	encoded := fmt.Sprintf("*%d\r\n", len(words))
	for _, word := range words {
		encoded += fmt.Sprintf("$%d\r\n%s\r\n", len(word), word)
	}
	return encoded
}

// readReply reads the reply to a command. The response is the zero value if the command is known to have had no effect.
func readReply(replies *bufio.Reader) (linear.Response, error) {
	line, err := replies.ReadString('\n')
	if err != nil {
		return linear.Response{Lost: true}, err
	}
	line = strings.TrimSuffix(line, "\r\n")
	switch {
	case line == "$-1" || line == ":0":
		return linear.Response{Outcome: linear.NotApplied}, nil
	case line == "+OK" || line == ":1":
		return linear.Response{Outcome: linear.Applied}, nil
	case strings.HasPrefix(line, "-TRYAGAIN "), strings.HasPrefix(line, "-OOM the cluster refuses new keys"):
		return linear.Response{}, nil
	case !strings.HasPrefix(line, "$"):
		return linear.Response{Outcome: line}, nil
	}
	body, err := replies.ReadString('\n') // the values contain only digits
	if err != nil {
		return linear.Response{Lost: true}, err
	}
	return linear.Response{Outcome: linear.Applied, Body: strings.TrimSuffix(body, "\r\n")}, nil
}

func (c *Clients) addValue(id int, call linear.Call, r linear.Response) {
	if r == (linear.Response{}) || r.Lost && call.Verb == linear.GetValue {
		return // it had no effect
	}
	if r.Outcome == linear.Applied && call.Verb != linear.GetValue {
		c.History.AddWrite()
	}
	c.History.Add(func(h *history.History) { h.Calls = append(h.Calls, linear.Operation(id, call, r)) })
	if body := cmp.Or(r.Body, call.Body); r.Outcome == linear.Applied && body != "" {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.lastValue[call.Key] = body
	}
}

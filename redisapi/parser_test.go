package redisapi

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

func newTestParser(r io.Reader) *parser {
	await := func(int) error { return nil }
	return &parser{r: bufio.NewReaderSize(r, inputBufferBytes), maxBytes: defaultMaxValueBytes, await: await,
		watch: func(read func() error) error { return read() }}
}

func TestProtocolErrors(t *testing.T) {
	for input, want := range map[string]string{
		"*2\r\n+GET\r\n":                      "expected '$', got '+'",
		"*2\r\n\r\n":                          "expected '$', got ''",
		"*2\r\n$3\r\nGET\r\n$-1\r\n":          "invalid bulk length",
		"*2\r\n$3\r\nGET\r\n$x\r\n":           "invalid bulk length",
		"*2\r\n$3\r\nGET\r\n$2000000000":      "the command is incomplete",
		"*2\r\n$3\r\nGET\r\n$2000000000\r\n":  "invalid bulk length",
		"*x\r\n":                              "invalid multibulk length",
		"*2000000000\r\n":                     "invalid multibulk length",
		"*2\r\n$3\r\nGET\r\n$5\r\nabc":        "the command is incomplete",
		"*2\r\n$3\r\nGET\r\n":                 "the command is incomplete",
		"GET \"a\r\n":                         "unbalanced quotes in request",
		"GET 'a\r\n":                          "unbalanced quotes in request",
		"GET \"a\"b\r\n":                      "unbalanced quotes in request",
		strings.Repeat("x", inputBufferBytes): "too big inline request",
		"\x16\x03\x01" + strings.Repeat("\x00", inputBufferBytes): "too big inline request", // TLS without a certificate
	} {
		_, addr := start(t, Config{})
		c := dial(t, "tcp", addr)
		c.send(encode("SET", "k", "v") + input)
		c.Conn.(*net.TCPConn).CloseWrite()
		if got := c.reply() + c.reply(); got != "+OK\r\n-ERR Protocol error: "+want+"\r\n" {
			t.Errorf("%.50q: got %q", input, got)
		}
		c.expectClosed()
	}
}

func TestInlineCommands(t *testing.T) {
	_, addr := start(t, Config{})
	c := dial(t, "tcp", addr)
	for line, want := range map[string]string{
		"PING":                   "+PONG\r\n",
		"\r\n \r\n  ping  \t x ": "$1\r\nx\r\n",
		`echo "a b\r\n\x00\"c"`:  "$8\r\na b\r\n\x00\"c\r\n",
		`echo 'a "b'`:            "$4\r\na \"b\r\n",
		`echo ""`:                "$0\r\n\r\n",
		"*0\r\n*-1\r\nECHO x":    "$1\r\nx\r\n",
	} {
		c.send(line + "\r\n")
		if got := c.reply(); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

// TestHTTP sends what a website can make a browser send. No part of it may run as a command.
func TestHTTP(t *testing.T) {
	_, addr := start(t, Config{})
	for _, method := range []string{"POST", "SET", "'SET'"} {
		c := dial(t, "tcp", addr)
		c.send(method + " /k HTTP/1.1\r\nHost: localhost\r\n\r\nSET /k v\r\n")
		if got := c.reply(); got != "-ERR Protocol error: the client speaks HTTP\r\n" {
			t.Errorf("%s: got %q", method, got)
		}
		c.expectClosed()
		dial(t, "tcp", addr).expect("$-1\n", "GET", "/k")
	}
}

// TestTooLarge verifies that the connection can be used after a command that is too large.
func TestTooLarge(t *testing.T) {
	server, addr := start(t, Config{MaxValueBytes: 1000})
	c := dial(t, "tcp", addr)
	c.expect("-UNSUPPORTED the value has 1001 bytes; expected at most 1000\n", "SET", "k", strings.Repeat("x", 1001))
	const tooLarge = "-UNSUPPORTED the command is too large; expected at most 263144 bytes\n"
	c.expect(tooLarge, "SET", "k", strings.Repeat("x", 3_000_000))
	c.expect(tooLarge, append([]string{"DEL"}, make([]string, 20_000)...)...)
	c.expect("-UNSUPPORTED the command has 1001 keys; expected at most 1000\n", append([]string{"MGET"}, make([]string, 1001)...)...)
	c.expect("-UNSUPPORTED the key has 16385 bytes; expected at most 16384\n", "GET", strings.Repeat("x", 16385))
	c.expect("-ERR invalid expire time in 'set' command\n", "SET", "k", "v", "PX", "9223372036854775807")
	c.expect("-ERR invalid expire time in 'expire' command\n", "EXPIRE", "k", "9223372036854775")
	large := strings.Repeat("x", 65537)
	c.expect("-UNSUPPORTED the value has 65537 bytes; expected at most 1000\n", "SET", "k", large)
	c.expect("$-1\n", "GET", "k")
	if n := server.Memory.Requests.Used(); n != 0 {
		t.Errorf("%d large bytes remain", n)
	}
}

// TestCommandWithoutMemory verifies that the parser skips a command that gets no memory, and reads the next one.
func TestCommandWithoutMemory(t *testing.T) {
	p := newTestParser(strings.NewReader(encode("SET", "k", strings.Repeat("x", 100_000)) + encode("GET", "k")))
	p.await = func(int) error { return errBusy }
	if args, err := p.next(); err != errBusy || len(args) != 1 || string(args[0]) != "SET" {
		t.Errorf("got %.20q and %v", args, err)
	}
	if args, err := p.next(); err != nil || len(args) != 2 {
		t.Errorf("got %.20q and %v", args, err)
	}
}

// TestAnonymousLimits verifies that a client that has not authenticated cannot send much.
func TestAnonymousLimits(t *testing.T) {
	for input, want := range map[string]string{
		"*11\r\n":          "unauthenticated multibulk length",
		"*1\r\n$16385\r\n": "unauthenticated bulk length",
	} {
		_, addr := start(t, Config{AuthRequired: true})
		c := dial(t, "tcp", addr)
		c.send(input)
		if got := c.reply(); got != "-ERR Protocol error: "+want+"\r\n" {
			t.Errorf("got %q, want %q", got, want)
		}
		c.expectClosed()
	}
}

// TestAnnouncedBytesNeedNoMemory verifies that the parser allocates memory only for bytes that have arrived.
func TestAnnouncedBytesNeedNoMemory(t *testing.T) {
	p := newTestParser(strings.NewReader("*1000000\r\n$3\r\nGET\r\n$1000000\r\nabc"))
	if _, err := p.next(); !errors.Is(err, io.EOF) {
		t.Error(err)
	}
	if cap(p.data) > 4<<10 || cap(p.args) > 100 {
		t.Errorf("allocated %d bytes and %d arguments", cap(p.data), cap(p.args))
	}
}

// FuzzParser verifies that the result does not depend on how the input is split, and that it survives being encoded.
func FuzzParser(f *testing.F) {
	f.Add([]byte(encode("SET", "k", "v\r\n", "EX", "100") + encode("GET", "")))
	f.Add([]byte("set k \"a\\x00\" 'b c'\r\n\r\n*0\r\n*1\r\n$4\r\nPING\r\n"))
	f.Add([]byte("*2\r\n$3\r\nGET\r\n$2000000\r\nabc"))
	f.Fuzz(func(t *testing.T, input []byte) {
		whole, split := newTestParser(bytes.NewReader(input)), newTestParser(iotest.OneByteReader(bytes.NewReader(input)))
		for {
			args, err := whole.next()
			again, errAgain := split.next()
			if !slices.EqualFunc(args, again, bytes.Equal) || (err == nil) != (errAgain == nil) {
				t.Fatalf("got %q and %v, or %q and %v", args, err, again, errAgain)
			}
			if errors.As(err, new(replyError)) {
				continue
			}
			if err != nil {
				return
			}
			if len(args) == 0 {
				continue
			}
			var texts []string
			for _, arg := range args {
				texts = append(texts, string(arg))
			}
			encoded, err := newTestParser(strings.NewReader(encode(texts...))).next()
			if !slices.EqualFunc(args, encoded, bytes.Equal) || err != nil {
				t.Fatalf("%q became %q and %v", args, encoded, err)
			}
		}
	})
}

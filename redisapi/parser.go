package redisapi

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced/internal/intake"
)

// Limits of a command. The parser skips larger ones, so that the client gets an error and can continue.
const (
	inputBufferBytes = 8 << 10   // also the longest inline command
	maxKeysBytes     = 256 << 10 // of the arguments in addition to a value
	maxNameBytes     = 64        // of a command
	argumentOverhead = 32        // the memory that an argument needs in addition to its bytes

	// Beyond these limits, which are those of Redis, the parser does not trust the input.
	maxArguments       = 1 << 20
	maxArgumentBytes   = 512 << 20
	anonymousArguments = 10 // before the client has authenticated
	anonymousBytes     = 16 << 10
)

// protocolError says that the client does not speak the protocol. The connection cannot be used any more.
type protocolError string

func (e protocolError) Error() string { return "Protocol error: " + string(e) }

// A parser reads the commands of one connection. It never allocates memory for bytes that have not arrived, except for
// the next few kilobytes.
type parser struct {
	r         *bufio.Reader
	anonymous bool // the client has to authenticate first
	maxBytes  int  // the largest command
	// await gets the memory for a large command, when its size is known to be at least n. It returns errBusy if there
	// is none.
	await func(n int) error
	// watch reads a piece of a large command, and ends that if the client stalls.
	watch func(read func() error) error

	// unfinished identifies the command that has arrived in part. It is 0 between two commands.
	unfinished int
	commands   int
	args       [][]byte
	data       []byte // the arguments of the current command
}

// next returns the next command. It is valid until the next call, and can be empty. A replyError says that the command
// was too large and has been skipped.
func (p *parser) next() ([][]byte, error) {
	p.release()
	line, err := p.line()
	if err != nil {
		return nil, err
	}
	p.commands++
	p.unfinished = p.commands
	if len(line) == 0 || line[0] != '*' {
		if p.args, err = splitLine(string(line)); err == nil && isHTTP(p.args) {
			err = protocolError("the client speaks HTTP")
		}
		return p.args, err
	}
	count, ok := parseInt(line[1:])
	if !ok || count > maxArguments {
		return nil, protocolError("invalid multibulk length")
	}
	if p.anonymous && count > anonymousArguments {
		return nil, protocolError("unauthenticated multibulk length")
	}
	size := 0
	var refused error
	var name [][]byte // of a refused command
	for range count {
		length, err := p.length()
		if err != nil {
			return nil, err
		}
		if size += length + argumentOverhead; size > p.maxBytes && refused == nil {
			refused = replyErrorf("ERR the command is too large; expected at most %d bytes", p.maxBytes)
		}
		if refused == nil && size > intake.Small {
			refused = p.await(size)
		}
		if refused == nil {
			length, err = 0, p.argument(length, size > intake.Small)
		}
		if refused != nil {
			if len(p.args) > 0 && len(p.args[0]) <= maxNameBytes {
				name = [][]byte{bytes.Clone(p.args[0])}
			}
			p.free() // The rest of the command can take long.
		}
		if err == nil {
			_, err = p.r.Discard(length + len("\r\n"))
		}
		if err != nil {
			return nil, err
		}
	}
	if refused != nil {
		return name, refused
	}
	return p.args, nil
}

// isHTTP reports whether a line begins an HTTP request. A website can make a browser send requests to a port that only
// its user can reach, with commands in the body. Even the first line can be a valid command: SET /key HTTP/1.1.
func isHTTP(args [][]byte) bool {
	return len(args) > 2 && bytes.HasPrefix(args[len(args)-1], []byte("HTTP/"))
}

// release ends the last command.
func (p *parser) release() {
	p.unfinished = 0
	p.free()
}

// free frees the memory of the arguments.
func (p *parser) free() {
	clear(p.args)
	p.args, p.data = p.args[:0], p.data[:0]
	if cap(p.data) > inputBufferBytes || cap(p.args) > inputBufferBytes/argumentOverhead {
		p.args, p.data = nil, nil
	}
}

// line returns the next line without its end. It is valid until the next read.
func (p *parser) line() ([]byte, error) {
	line, err := p.r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		return nil, protocolError("too big inline request")
	}
	return bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r")), err
}

// length reads the line before an argument.
func (p *parser) length() (int, error) {
	line, err := p.line()
	if err != nil {
		return 0, err
	}
	if len(line) == 0 || line[0] != '$' {
		return 0, protocolError(fmt.Sprintf("expected '$', got '%.1s'", line))
	}
	length, ok := parseInt(line[1:])
	if !ok || length < 0 || length > maxArgumentBytes {
		return 0, protocolError("invalid bulk length")
	}
	if p.anonymous && length > anonymousBytes {
		return 0, protocolError("unauthenticated bulk length")
	}
	return int(length), nil
}

const errBusy = replyError("TRYAGAIN the server is receiving too many large values")

// argument reads an argument without the end of its line.
func (p *parser) argument(length int, large bool) error {
	if large {
		p.data = nil // The earlier arguments would keep each array that it outgrows.
	}
	start := len(p.data)
	for end := start + length; len(p.data) < end; {
		var err error
		if large {
			err = p.watch(func() error { return p.readUpTo(min(end, len(p.data)+intake.Piece), end) })
		} else {
			err = p.readUpTo(end, end)
		}
		if err != nil {
			return err
		}
	}
	p.args = append(p.args, p.data[start:len(p.data):len(p.data)])
	return nil
}

// readUpTo reads until data has that length. Its argument ends at end.
func (p *parser) readUpTo(length, end int) error {
	for filled := len(p.data); filled < length; filled = len(p.data) {
		if filled == cap(p.data) {
			p.data = slices.Grow(p.data, min(end-filled, max(filled, 1<<10)))
		}
		n, err := p.r.Read(p.data[filled:min(length, cap(p.data))])
		p.data = p.data[:filled+n]
		if err != nil {
			return err
		}
	}
	return nil
}

// parseInt parses an integer in its only valid form: without a plus sign, spaces, or leading zeros.
func parseInt(b []byte) (int64, bool) {
	n, err := strconv.ParseInt(string(b), 10, 64)
	var canonical [20]byte
	return n, err == nil && bytes.Equal(strconv.AppendInt(canonical[:0], n, 10), b)
}

const spaces = " \t\r\v\f"

// splitLine splits a command that a person has typed. Arguments that contain spaces are in quotes.
func splitLine(line string) ([][]byte, error) {
	var args [][]byte
	for line = strings.Trim(line, spaces); line != ""; line = strings.TrimLeft(line, spaces) {
		arg, rest := line, ""
		switch i := strings.IndexAny(line, spaces); {
		case line[0] == '"':
			quoted, err := strconv.QuotedPrefix(line)
			if err != nil {
				return nil, errQuotes
			}
			arg, _ = strconv.Unquote(quoted)
			rest = line[len(quoted):]
		case line[0] == '\'':
			var closed bool
			if arg, rest, closed = strings.Cut(line[1:], "'"); !closed {
				return nil, errQuotes
			}
		case i >= 0:
			arg, rest = line[:i], line[i:]
		}
		if rest != "" && !strings.Contains(spaces, rest[:1]) {
			return nil, errQuotes
		}
		args, line = append(args, []byte(arg)), rest
	}
	return args, nil
}

const errQuotes = protocolError("unbalanced quotes in request")

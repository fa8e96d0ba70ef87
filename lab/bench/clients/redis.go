package clients

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"
)

// Redis is a connection that sends the commands of idempotency middleware for Redis. Only one goroutine may use it. It
// is simpler than a real client, so that it leaves more CPU time to the system under test.
type Redis struct {
	conn    net.Conn
	reader  *bufio.Reader
	replica bool // each write waits for a replica
	request []byte
	reply   []byte
}

// DialRedis opens a connection. With replica, each write waits until a replica has it, as onced always does.
func DialRedis(addr string, replica bool) (*Redis, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	return &Redis{conn: conn, reader: bufio.NewReader(conn), replica: replica}, nil
}

// Close closes the connection.
func (r *Redis) Close() error { return r.conn.Close() }

// do sends a command and returns its reply, which is valid until the next call. It is nil if there is no value.
func (r *Redis) do(write bool, args ...string) ([]byte, error) {
	r.request = appendCommand(r.request[:0], args...)
	if write && r.replica {
		r.request = appendCommand(r.request, "WAIT", "1", "5000") // in the same packet
	}
	r.conn.SetDeadline(time.Now().Add(15 * time.Second))
	if _, err := r.conn.Write(r.request); err != nil {
		return nil, err
	}
	reply, err := r.read()
	if err == nil && write && r.replica {
		err = r.readReplicas()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", args[0], err)
	}
	return reply, nil
}

func appendCommand(b []byte, args ...string) []byte {
	b = append(strconv.AppendInt(append(b, '*'), int64(len(args)), 10), "\r\n"...)
	for _, a := range args {
		b = append(strconv.AppendInt(append(b, '$'), int64(len(a)), 10), "\r\n"...)
		b = append(append(b, a...), "\r\n"...)
	}
	return b
}

// read reads a simple string or a bulk string.
func (r *Redis) read() ([]byte, error) {
	line, err := r.reader.ReadSlice('\n')
	if err != nil {
		return nil, err
	}
	line = line[:len(line)-2]
	switch line[0] {
	case '+':
		r.reply = append(r.reply[:0], line[1:]...)
		return r.reply, nil
	case '$':
		n, err := strconv.Atoi(string(line[1:]))
		if err != nil || n < 0 {
			return nil, err
		}
		r.reply = append(r.reply[:0], make([]byte, n+2)...)
		_, err = io.ReadFull(r.reader, r.reply)
		return r.reply[:n], err
	}
	return nil, fmt.Errorf("unexpected reply %q", line)
}

func (r *Redis) readReplicas() error {
	line, err := r.reader.ReadSlice('\n')
	if err == nil && string(line) != ":1\r\n" {
		err = fmt.Errorf("the replica does not have the write: %q", line)
	}
	return err
}

const marker = "__in_flight__"

// RedisPair claims key i, which must be unused, and stores its response.
func (k Keys) RedisPair(r *Redis, i int) error {
	key, expiry := k.Key(i), strconv.Itoa(int(k.Retention(i).Seconds()))
	reply, err := r.do(true, "SET", key, marker, "EX", expiry, "NX")
	if err == nil && reply == nil {
		err = errors.New("SET NX: the key is in use")
	}
	if err != nil {
		return err
	}
	_, err = r.do(true, "SET", key, string(k.data.Append(nil, k.body, i)), "EX", expiry)
	return err
}

// RedisGet reads key i, which must have its response.
func (k Keys) RedisGet(r *Redis, i int) error {
	key := k.Key(i)
	reply, err := r.do(false, "GET", key)
	if err == nil && string(reply) != string(k.data.Append(nil, k.body, i)) {
		err = fmt.Errorf("GET %s: the response is missing or wrong", key)
	}
	return err
}

package grpcwire

import (
	"encoding/binary"
	"errors"

	"github.com/onced/onced/internal/coding"
)

// prefixSize is the size of what precedes each message: a flag for compression, and the length in four bytes.
const prefixSize = 5

// Errors of Unary.Scan.
var (
	ErrStream = errors.New("the body has more than one gRPC message")
	ErrFlag   = errors.New("the body does not begin with a gRPC message")
)

// Unary follows one body of a unary call as it arrives. It does not keep the message. The zero value is ready to use.
type Unary struct {
	prefix [prefixSize]byte
	seen   int64 // bytes
}

// Scan takes the next piece of the body. It returns how many of its bytes belong to the first message, and an error if
// these are not all.
func (u *Unary) Scan(piece []byte) (int, error) {
	if u.seen < prefixSize {
		copy(u.prefix[u.seen:], piece)
	}
	if u.prefix[0] > 1 {
		return 0, ErrFlag
	}
	before := u.seen
	if u.seen += int64(len(piece)); u.seen > u.Size() {
		u.seen = u.Size()
		return int(u.seen - before), ErrStream
	}
	return len(piece), nil
}

// Size returns the size of the body with its complete message. Until the length has arrived, it is a lower bound.
func (u *Unary) Size() int64 { return prefixSize + int64(binary.BigEndian.Uint32(u.prefix[1:])) }

// Empty reports whether nothing has arrived.
func (u *Unary) Empty() bool { return u.seen == 0 }

// Complete reports whether the whole message has arrived.
func (u *Unary) Complete() bool { return u.seen == u.Size() }

// IsUnary reports whether a body is exactly one message.
func IsUnary(body []byte) bool {
	var u Unary
	_, err := u.Scan(body)
	return err == nil && u.Complete()
}

// Decompress returns a body with one message as it would be without compression. encoding is its grpc-encoding. It
// returns false if the message is not compressed with gzip or deflate, is damaged, or has more than max bytes.
func Decompress(body []byte, encoding string, max int64) ([]byte, bool) {
	if !IsUnary(body) || body[0] == 0 || encoding != "gzip" && encoding != "deflate" {
		return nil, false
	}
	message, err := coding.Decode(encoding, body[prefixSize:], max)
	if err != nil {
		return nil, false
	}
	plain := binary.BigEndian.AppendUint32(make([]byte, 1, prefixSize+len(message)), uint32(len(message)))
	return append(plain, message...), true
}

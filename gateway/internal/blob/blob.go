// Package blob stores response bodies that are too large for a record: in a directory ([Dir]) or in an S3
// bucket ([S3]).
//
// [Client] is how the gateway uses a store. It writes a body to the store while the client receives it, and
// verifies a stored body before it is replayed. A store that fails or hangs never makes an operation fail,
// and delays it for at most the timeout.
//
// Invariants:
//
//   - A blob becomes visible only when it is complete and durable. [Writer.Commit] then returns nil.
//   - The name of a blob consists of an hour and 256 bits of entropy, without any text from a client. It
//     therefore cannot refer to a path outside the store, and cannot be guessed.
//   - A blob never changes. [Store.Sweep] deletes it after its hour. Any number of gateways can sweep
//     a store at the same time.
//   - The content of a store is not trusted. The record has a [Reference] with the length and the digest of
//     the body, against which the body is verified.
//   - Each blob has its own random key, which only its Reference contains. Whatever protects or erases the record
//     therefore does the same for the blob. A [Store] receives only encrypted bytes, in the DARE format of
//     github.com/minio/sio, except from [Client.Upload].
package blob

import (
	"context"
	"errors"
	"io"
	"time"
)

// ErrNotFound means that a blob does not exist.
var ErrNotFound = errors.New("blob not found")

// Store stores blobs. It is safe for concurrent use. A method can continue after ctx ends, because a call
// to a hanging disk cannot be interrupted.
type Store interface {
	// Create starts a blob. The caller must call Commit or Abort on the Writer.
	Create(ctx context.Context, n Name) (Writer, error)
	// Open returns a reader for a blob, or ErrNotFound. ctx must last until the reader is closed.
	Open(ctx context.Context, n Name) (io.ReadSeekCloser, error)
	// Sweep deletes the blobs that were due before now, and incomplete blobs whose gateway crashed. It
	// returns the number of deleted blobs, even if it also returns an error.
	Sweep(ctx context.Context, now time.Time) (int, error)
}

// Writer writes a blob. It is not safe for concurrent use.
type Writer interface {
	io.Writer
	// Commit makes the blob durable and visible. After an error, the blob does not exist.
	Commit(ctx context.Context) error
	// Abort discards the blob. After Commit, it does nothing.
	Abort()
}

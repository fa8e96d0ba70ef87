package backup

import (
	"context"
	"io"
)

// Destination stores backups. It is a [Dir] or a [Bucket].
type Destination interface {
	// String returns the location, for messages.
	String() string
	// Open returns the content of a file and its size in bytes. ctx must not end until the reader is closed.
	Open(ctx context.Context, file string) (io.ReadCloser, int64, error)

	// list returns the names of all files.
	list(ctx context.Context) ([]string, error)
	// write stores a file durably, and passes what it has stored to verify. The partial file exists until verify has
	// succeeded. After an error, the caller must discard the file. It calls progress whenever it sends data that it has
	// read earlier.
	write(ctx context.Context, file string, content io.Reader, size int64, progress func(), verify func(io.Reader) error) error
	// remove deletes a file if it exists.
	remove(ctx context.Context, file string) error
}

// discard deletes an unverified backup. It deletes the partial file last, so that the backup never looks verified.
func discard(ctx context.Context, d Destination, n name) error {
	if err := d.remove(ctx, n.String()); err != nil {
		return err
	}
	return d.remove(ctx, n.String()+partialSuffix)
}

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/onced/onced/internal/s3"
)

// Bucket is a folder with backups in an S3-compatible store.
type Bucket struct {
	client       *s3.Client
	name, prefix string
}

// OpenBucket returns a Bucket. It does not connect to the store.
func OpenBucket(c s3.Config) (*Bucket, error) {
	client, err := c.NewClient()
	if err != nil {
		return nil, err
	}
	return &Bucket{client, c.Bucket, c.Prefix}, nil
}

// String implements Destination.
func (b *Bucket) String() string { return "s3://" + b.name + "/" + b.prefix }

// Open implements Destination.
func (b *Bucket) Open(ctx context.Context, file string) (io.ReadCloser, int64, error) {
	content, info, _, err := minio.Core{Client: b.client.Client}.GetObject(ctx, b.name, b.prefix+file, minio.GetObjectOptions{})
	if err != nil {
		return nil, 0, fmt.Errorf("opening %s%s: %w", b, file, b.client.Explain(err))
	}
	return content, info.Size, nil
}

// Try returns the error with which the store refuses to list the folder, or the reason why it does not respond.
func (b *Bucket) Try(ctx context.Context) (responds bool, _ error) {
	_, err := b.list(ctx)
	return err == nil || errors.As(err, new(minio.ErrorResponse)), err
}

func (b *Bucket) list(ctx context.Context) (files []string, err error) {
	for object := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix}) {
		if object.Err != nil {
			return nil, b.client.Explain(object.Err)
		}
		files = append(files, strings.TrimPrefix(object.Key, b.prefix))
	}
	return files, ctx.Err() // The list may have been cut short.
}

// write uploads the backup under its final name, because S3 cannot rename objects, and lists only complete ones. The
// partial file is just a marker.
func (b *Bucket) write(ctx context.Context, file string, content io.Reader, size int64, progress func(), verify func(io.Reader) error) error {
	marker := strings.NewReader(file + " has not been verified.\n")
	if err := b.put(ctx, file+partialSuffix, marker, marker.Size(), progress); err != nil {
		return err
	}
	if err := b.put(ctx, file, content, size, progress); err != nil {
		return err
	}
	stored, _, err := b.Open(ctx, file)
	if err != nil {
		return err
	}
	defer stored.Close()
	if err := verify(stored); err != nil {
		return err
	}
	return b.removeObject(ctx, file+partialSuffix)
}

func (b *Bucket) put(ctx context.Context, file string, content io.Reader, size int64, progress func()) error {
	if err := b.client.Upload(ctx, b.prefix+file, content, size, progress); err != nil {
		return fmt.Errorf("uploading %s: %w", file, b.client.Explain(err))
	}
	return nil
}

// remove keeps a partial file until the parts of its backup are gone, because nothing else leads to them.
func (b *Bucket) remove(ctx context.Context, file string) error {
	if final, ok := strings.CutSuffix(file, partialSuffix); ok {
		if err := b.client.AbortUploads(ctx, b.prefix+final); err != nil {
			return fmt.Errorf("aborting the upload of %s: %w", final, b.client.Explain(err))
		}
	}
	return b.removeObject(ctx, file)
}

func (b *Bucket) removeObject(ctx context.Context, file string) error {
	if err := b.client.RemoveObject(ctx, b.name, b.prefix+file, minio.RemoveObjectOptions{}); err != nil && !s3.IsNotFound(err) {
		return fmt.Errorf("deleting %s: %w", file, b.client.Explain(err))
	}
	return nil
}

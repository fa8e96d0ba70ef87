package backup

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/onced/onced/internal/s3"
)

// Bucket is a folder with backups in an S3-compatible store.
type Bucket struct {
	client       *minio.Client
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
	content, info, _, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+file, minio.GetObjectOptions{})
	if err != nil {
		return nil, 0, fmt.Errorf("opening %s%s: %w", b, file, err)
	}
	return content, info.Size, nil
}

func (b *Bucket) list(ctx context.Context) (files []string, err error) {
	for object := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix}) {
		if object.Err != nil {
			return nil, object.Err
		}
		files = append(files, strings.TrimPrefix(object.Key, b.prefix))
	}
	return files, ctx.Err() // The list may have been cut short.
}

// write uploads the backup under its final name, because S3 cannot rename objects, and lists only complete ones. The
// partial file is just a marker.
func (b *Bucket) write(ctx context.Context, file string, content io.Reader, size int64, verify func(io.Reader) error) error {
	marker := strings.NewReader(file + " has not been verified.\n")
	if err := b.put(ctx, file+partialSuffix, marker, marker.Size()); err != nil {
		return err
	}
	if err := b.put(ctx, file, content, size); err != nil {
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
	return b.remove(ctx, file+partialSuffix)
}

func (b *Bucket) put(ctx context.Context, file string, content io.Reader, size int64) error {
	// With a digest, the library buffers each part, and can therefore send it again.
	if _, err := b.client.PutObject(ctx, b.name, b.prefix+file, content, size, minio.PutObjectOptions{SendContentMd5: true}); err != nil {
		return fmt.Errorf("uploading %s: %w", file, err)
	}
	return nil
}

func (b *Bucket) remove(ctx context.Context, file string) error {
	if err := b.client.RemoveObject(ctx, b.name, b.prefix+file, minio.RemoveObjectOptions{}); err != nil && !s3.IsNotFound(err) {
		return fmt.Errorf("deleting %s: %w", file, err)
	}
	return nil
}

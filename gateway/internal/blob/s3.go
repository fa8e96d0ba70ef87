package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/onced/onced/internal/s3"
)

// partSize is the size of the parts in which a large object is uploaded.
const partSize = 16 << 20

// S3 is a Store in a bucket of an S3-compatible store.
//
// A blob is written to an unnamed temporary file and uploaded when it is complete. A slow store therefore
// does not slow down a response, and a crash leaves no files behind. The objects are below the prefix, in a
// folder for each hour. Nothing outside the prefix is read or deleted.
type S3 struct {
	client *s3.Client
	cfg    s3.Config
}

// OpenS3 returns the Store in a bucket. It does not connect to the bucket.
func OpenS3(cfg s3.Config) (*S3, error) {
	client, err := cfg.NewClient()
	if err != nil {
		return nil, err
	}
	return &S3{client: client, cfg: cfg}, nil
}

func (s *S3) object(n Name) string { return s.cfg.Prefix + string(n) }

// Create implements Store.
func (s *S3) Create(_ context.Context, n Name) (Writer, error) {
	f, err := os.CreateTemp("", "onced-blob-")
	if err != nil {
		return nil, fmt.Errorf("creating a temporary file for a blob: %w", err)
	}
	if err := os.Remove(f.Name()); err != nil {
		f.Close()
		return nil, fmt.Errorf("removing the name of a temporary file: %w", err)
	}
	return &s3Writer{store: s, file: f, name: n}, nil
}

// s3Writer writes a blob to a temporary file that has no name.
type s3Writer struct {
	store *S3
	file  *os.File
	size  int64
	name  Name
}

// Write implements Writer.
func (w *s3Writer) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	w.size += int64(n)
	if err != nil {
		err = fmt.Errorf("writing a blob to a temporary file: %w", err)
	}
	return n, err
}

// Commit implements Writer.
func (w *s3Writer) Commit(ctx context.Context) error {
	defer w.Abort()
	_, err := w.file.Seek(0, io.SeekStart)
	if err == nil {
		_, err = w.store.client.PutObject(ctx, w.store.cfg.Bucket, w.store.object(w.name), w.file, w.size,
			minio.PutObjectOptions{ContentType: "application/octet-stream", PartSize: partSize, NumThreads: 2})
	}
	if err != nil {
		return fmt.Errorf("uploading a blob: %w", w.store.client.Explain(err))
	}
	return nil
}

// Abort implements Writer.
func (w *s3Writer) Abort() { w.file.Close() }

// Open implements Store.
func (s *S3) Open(ctx context.Context, n Name) (io.ReadSeekCloser, error) {
	object, err := s.client.GetObject(ctx, s.cfg.Bucket, s.object(n), minio.GetObjectOptions{})
	if err == nil {
		if _, err = object.Stat(); err != nil { // the first call that connects to the store
			object.Close()
		}
	}
	switch {
	case s3.IsNotFound(err):
		return nil, ErrNotFound
	case err != nil:
		return nil, fmt.Errorf("opening a blob: %w", s.client.Explain(err))
	}
	return object, nil
}

func (s *S3) remove(ctx context.Context, object string) error {
	err := s.client.RemoveObject(ctx, s.cfg.Bucket, object, minio.RemoveObjectOptions{})
	if err != nil && !s3.IsNotFound(err) {
		return fmt.Errorf("deleting a blob: %w", s.client.Explain(err))
	}
	return nil
}

// Sweep implements Store. It lists the folders first, so that it reads only those whose hour has passed. If
// another gateway sweeps at the same time, both delete the same objects, which S3 allows.
func (s *S3) Sweep(ctx context.Context, now time.Time) (int, error) {
	count := 0
	var errs []error
	for folder := range s.client.ListObjectsIter(ctx, s.cfg.Bucket, minio.ListObjectsOptions{Prefix: s.cfg.Prefix}) {
		if folder.Err != nil {
			errs = append(errs, fmt.Errorf("listing the folders of the blobs: %w", s.client.Explain(folder.Err)))
			break
		}
		hour, isFolder := strings.CutSuffix(strings.TrimPrefix(folder.Key, s.cfg.Prefix), "/")
		if due, err := ParseHour(hour); err == nil && isFolder && due.Before(now) {
			n, err := s.sweepFolder(ctx, folder.Key)
			count, errs = count+n, append(errs, err)
		}
	}
	return count, errors.Join(errs...)
}

func (s *S3) sweepFolder(ctx context.Context, prefix string) (int, error) {
	count := 0
	var errs []error
	for object := range s.client.ListObjectsIter(ctx, s.cfg.Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if object.Err != nil {
			errs = append(errs, fmt.Errorf("listing the blobs: %w", s.client.Explain(object.Err)))
			break
		}
		if _, err := ParseName(strings.TrimPrefix(object.Key, s.cfg.Prefix)); err != nil {
			continue // not a blob
		}
		err := s.remove(ctx, object.Key)
		if err == nil {
			count++
		}
		errs = append(errs, err)
	}
	return count, errors.Join(errs...)
}

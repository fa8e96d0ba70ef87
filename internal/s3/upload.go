package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"io"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	minPartSize  = 16 << 20
	maxParts     = 10_000          // the limit of S3
	abortTimeout = 3 * time.Second // can delay a shutdown
)

// Upload stores size bytes of a stream as an object, and calls progress whenever it sends some. It holds one part in
// memory, so that it can send the part with its checksum, and send it again. After an error, it deletes the parts if the
// store is reachable. See [Client.AbortUploads] for those that remain.
//
// The library's PutObject does not use parts for Google's endpoint, and would hold the whole stream in memory.
func (c *Client) Upload(ctx context.Context, object string, content io.Reader, size int64, progress func()) error {
	core := minio.Core{Client: c.Client}
	buffer := make([]byte, min(size, partSize(size)))
	if size <= minPartSize {
		p, err := readPart(content, buffer, progress)
		if err == nil {
			_, err = core.PutObject(ctx, c.bucket, object, p, size, p.checksum, "", minio.PutObjectOptions{})
		}
		return err
	}
	id, err := core.NewMultipartUpload(ctx, c.bucket, object, minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	abort := func(cause error) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = core.AbortMultipartUpload(ctx, c.bucket, object, id) // The cause is the more useful error.
		return cause
	}
	var parts []minio.CompletePart
	for left := size; left > 0; left -= int64(len(buffer)) {
		buffer = buffer[:min(left, int64(len(buffer)))]
		p, err := readPart(content, buffer, progress)
		if err != nil {
			return abort(err)
		}
		stored, err := core.PutObjectPart(ctx, c.bucket, object, id, len(parts)+1, p, int64(len(buffer)), minio.PutObjectPartOptions{Md5Base64: p.checksum})
		if err != nil {
			return abort(err)
		}
		parts = append(parts, minio.CompletePart{PartNumber: stored.PartNumber, ETag: stored.ETag})
	}
	if _, err := core.CompleteMultipartUpload(ctx, c.bucket, object, id, parts, minio.PutObjectOptions{}); err != nil {
		return abort(err)
	}
	return nil
}

// partSize returns the size of the parts of an object. It grows only for objects above 156 GiB.
func partSize(objectSize int64) int64 { return max(minPartSize, (objectSize+maxParts-1)/maxParts) }

// part is the body of one request. The library seeks to its start before it sends it again.
type part struct {
	io.ReadSeeker
	checksum string // for Content-MD5
	progress func()
}

// readPart fills buffer from content.
func readPart(content io.Reader, buffer []byte, progress func()) (part, error) {
	if _, err := io.ReadFull(content, buffer); err != nil {
		return part{}, err
	}
	sum := md5.Sum(buffer)
	return part{bytes.NewReader(buffer), base64.StdEncoding.EncodeToString(sum[:]), progress}, nil
}

func (p part) Read(b []byte) (int, error) {
	p.progress()
	return p.ReadSeeker.Read(b)
}

// AbortUploads deletes the parts that a crash or an outage has left of an object. It returns an error only if a later call
// may succeed, because not every store or access key can list uploads.
func (c *Client) AbortUploads(ctx context.Context, object string) error {
	err := c.RemoveIncompleteUpload(ctx, c.bucket, object)
	if status := minio.ToErrorResponse(err).StatusCode; status/100 == 4 || status == http.StatusNotImplemented {
		return nil
	}
	return err
}

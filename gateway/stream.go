package gateway

import (
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/onced/onced/gateway/blob"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/protect"
)

// stream forwards a response as it arrives, because it is an event stream or too large for a record. The
// outcome is recorded before the client has the complete response: before the last piece of a large response,
// or before the end of an event stream. If the outcome cannot be recorded, or the response is truncated, the
// client's connection is aborted.
//
// start is the part of the body that has already been read. A large response is also written to the blob
// store, which can delay only the last piece.
func (o *operation) stream(ctx context.Context, resp *http.Response, timeout *timeout, r *response, start []byte, large bool) {
	timeout.pause()
	header := r.header.Clone()
	o.client.mark(r.status, header, false, 0)
	o.client.start(r.status, header, resp.ContentLength)
	var upload *blob.Upload
	if !large {
		o.client.flush()
	} else if o.cfg.blobs != nil && r.outcome == protect.Executed && r.store {
		upload = o.cfg.blobs.Upload(context.WithoutCancel(ctx), time.Now().Add(o.retention(r.status)+blobSlack), resp.ContentLength)
		upload.Write(start)
	}
	defer upload.Cancel()
	o.client.pause()
	timeout.resume()
	last := start // not sent yet
	for buffer := make([]byte, pieceSize); ; {
		n, err := resp.Body.Read(buffer)
		if n > 0 {
			timeout.pause()
			if large {
				o.client.write(last)
				last = slices.Clone(buffer[:n])
				upload.Write(last)
			} else {
				o.client.write(buffer[:n])
				o.client.flush()
			}
			o.client.pause()
			timeout.resume()
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			reason := brokenBy(ctx, err).Error()
			o.logUnknown(reason)
			o.settle(protect.Ending{Outcome: protect.Unknown, Reason: reason}, nil)
			o.abort(r.status)
		}
	}
	timeout.pause()
	e, released := o.ending(r, nil, false)
	if upload != nil && upstream.HasMarkedEnd(resp) {
		if e.Response.Reference = o.commit(upload); e.Response.Reference != "" {
			e.Retention = o.retention(r.status) // the record must not outlive the blob
		}
	}
	result := o.settle(e, released)
	if !result.Recorded && r.outcome == protect.Executed {
		o.abort(r.status)
	}
	o.observe(endOutcome(r.outcome), r.status)
	o.client.write(last)
	o.client.flush() // also sets a deadline for the end of the response
}

// abort closes the client's connection, so that the client does not mistake the response for a complete one. status
// has already been sent.
func (o *operation) abort(status int) {
	o.observe(Unknown, status)
	panic(http.ErrAbortHandler)
}

// retention returns how long the record of a response with this status is kept.
func (o *operation) retention(status int) time.Duration {
	if d := o.policy.RetentionFor(status); d != 0 {
		return d
	}
	return o.policy.Retention
}

const (
	// blobSlack is how much longer a blob is kept than its record. It covers differences between the gateways'
	// clocks, and outcomes that are recorded late.
	blobSlack     = time.Hour
	sweepInterval = time.Hour
	sweepTimeout  = 30 * time.Minute
)

// openBlobs connects to the blob store. It returns nil if there is none.
func openBlobs(c *routes.BlobSettings) (*blob.Client, error) {
	if c == nil {
		return nil, nil
	}
	if c.S3 == nil {
		dir, err := blob.OpenDir(c.Dir)
		return blob.NewClient(dir, c.MaxSize, c.Timeout), err
	}
	bucket, err := blob.OpenS3(*c.S3)
	return blob.NewClient(bucket, c.MaxSize, c.Timeout), err
}

// commit completes a blob and returns its reference for the record, or "" if the response is not kept.
func (o *operation) commit(u *blob.Upload) string {
	ref, err := u.Commit()
	if err != nil {
		o.g.Meter.Blob("not_kept", 1)
		o.log.Warn("gateway: a large response is not kept; duplicates will receive response_not_kept", "reason", err)
		return ""
	}
	o.g.Meter.Blob("kept", 1)
	return ref.Seal(o.g.Secret, o.id)
}

// sweepBlobs deletes expired blobs about once an hour until the gateway ends. Gateways that share a store do
// not coordinate, so each one sweeps at random times.
func (g *Gateway) sweepBlobs() {
	for {
		if store := g.config.Load().blobs; store != nil {
			ctx, cancel := context.WithTimeout(g.background, sweepTimeout)
			n, err := store.Sweep(ctx, time.Now())
			cancel()
			if n > 0 {
				g.Meter.Blob("swept", n)
			}
			if err != nil && g.background.Err() == nil {
				g.Logger.Warn("gateway: deleting expired blobs failed; trying again later", "error", err)
			}
		}
		select {
		case <-time.After(sweepInterval/2 + rand.N(sweepInterval)):
		case <-g.background.Done():
			return
		}
	}
}

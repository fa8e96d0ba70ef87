package gateway

import (
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/onced/onced/gateway/internal/blob"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/protect"
)

// stream forwards a response as it arrives, because it is an event stream or too large for a record. The
// outcome is recorded before the client has the complete response: before the last piece of a large response,
// or before the end of an event stream. If the outcome cannot be recorded, or the response is truncated, the
// client's connection is aborted.
//
// start is the part of the body that has already been read. A large response is also written to the blob
// store, which can delay only the last piece. An event stream is stored if it fits in a record.
func (o *operation) stream(ctx context.Context, resp *http.Response, timeout *timeout, r *response, start []byte, large bool) {
	timeout.pause()
	header := r.header.Clone()
	o.client.mark(r.status, header, false, 0)
	o.client.start(r.status, header, resp.ContentLength)
	stored := r.outcome == protect.Executed && r.store && !o.policy.OmitsResponse
	upload := o.upload(ctx, large && stored, o.retention(r.status), resp.ContentLength)
	defer upload.Cancel()
	upload.Write(start)
	head := max(len(start)-pieceSize, 0)
	o.client.write(start[:head])
	last := slices.Clone(start[head:]) // not sent yet
	o.releaseResult()
	send := func(piece []byte) {
		o.client.write(last)
		last = slices.Clone(piece)
		upload.Write(last)
	}
	events := eventCopy{o: o, whole: !large && stored}
	if !large {
		o.client.flush()
		send = events.send
	}
	if err := o.relay(resp.Body, timeout, send); err != nil {
		reason := brokenBy(ctx, err).Error()
		o.logUnknown(reason)
		o.settle(protect.Ending{Outcome: protect.Unknown, Reason: reason}, nil)
		o.abort(r.status)
	}
	timeout.pause()
	e, unstored := o.ending(r, events.data, events.whole && !outbound.MayBeTruncated(o.log, resp, events.data))
	if upload != nil && upstream.HasMarkedEnd(resp) {
		o.commit(upload, &e, o.retention(r.status))
	}
	result := o.settle(e, unstored)
	if !result.Recorded && r.outcome == protect.Executed {
		o.abort(r.status)
	}
	o.observe(endOutcome(r.outcome), r.status)
	o.client.write(last)
	o.client.flush() // also sets a deadline for the end of the response
}

// relay passes each piece of a body to send, which must not keep it. The timeout must be paused. It runs while relay
// waits for the upstream, and after relay has returned.
func (o *operation) relay(body io.Reader, timeout *timeout, send func(piece []byte)) error {
	o.client.pause()
	timeout.resume()
	for buffer := make([]byte, streamPieceSize); ; {
		n, err := body.Read(buffer)
		if n > 0 {
			timeout.pause()
			send(buffer[:n])
			o.client.pause()
			timeout.resume()
		}
		if n == len(buffer) && n < pieceSize {
			buffer = make([]byte, pieceSize)
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// eventCopy sends an event stream to the client, and keeps a copy until it exceeds max_response.
type eventCopy struct {
	o       *operation
	data    []byte
	whole   bool  // data is all that has arrived
	counted int64 // the part of data that counts toward max_body_memory
}

func (c *eventCopy) send(piece []byte) {
	switch {
	case !c.whole:
	case int64(len(c.data)+len(piece)) > c.o.policy.MaxResponse:
		c.o.bodyHold().Add(-c.counted)
		c.o.releaseResult()
		c.data, c.whole = nil, false
	default:
		c.count(int64(len(piece)))
		c.data = append(c.data, piece...)
	}
	c.o.client.write(piece)
	c.o.client.flush()
}

// count finds the memory for n more bytes. Streams last long, so they use that of other responses only as a last
// resort.
func (c *eventCopy) count(n int64) {
	switch {
	case c.o.holds.result.Bytes() > 0:
	case c.o.bodyHold().TryAdd(n):
		c.counted += n
	default:
		c.o.awaitResult(c.o.policy.MaxResponse)
	}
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

// upload starts a blob for a response. It returns nil unless the response is wanted and there is a blob store.
func (o *operation) upload(ctx context.Context, wanted bool, retention time.Duration, length int64) *blob.Upload {
	if !wanted || o.cfg.blobs == nil {
		return nil
	}
	return o.cfg.blobs.UploadEncrypted(context.WithoutCancel(ctx), time.Now().Add(retention+blobSlack), length)
}

// commit completes a blob and adds its reference to e, unless the store fails. retention is that of the blob.
func (o *operation) commit(u *blob.Upload, e *protect.Ending, retention time.Duration) {
	ref, err := u.Commit()
	if err != nil {
		o.g.Meter.Blob("not_kept", 1)
		o.log.Warn("gateway: a large response is not kept; duplicates will receive response_not_kept", "reason", err)
		return
	}
	o.g.Meter.Blob("kept", 1)
	e.Response.Reference = ref.Seal(o.g.sealingSecret(o.cfg), o.id)
	e.Retention = retention // the record must not outlive the blob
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

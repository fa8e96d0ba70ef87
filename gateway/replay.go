package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/blob"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/coding"
)

// replay sends the stored response of a completed record.
func (o *operation) replay(rec onced.Record) {
	r := rec.Response
	switch {
	case rec.OrderStatus == onced.OrderPaid: // Someone else may have paid.
		o.refuse(onced.GuardProblem(onced.CodeGuardDone, "order"))
	case r == nil: // a Keeper must return the response
		o.refuse(onced.Problemf(onced.CodeUnavailable, "the stored response could not be read; nothing was started"))
	case o.client.grpc && !o.answersCall(r):
		o.sendNotKept(rec)
	case o.policy.Contract.Acknowledges && r.Status >= 300:
		o.refuseStoredFailure(rec)
	case r.BodyOmitted && o.replayBlob(rec):
	case o.policy.Contract.Acknowledges && (r.BodyOmitted || r.Status < 200):
		o.acknowledgeAgain(rec)
	case r.BodyOmitted || r.Status < 200:
		o.sendNotKept(rec)
	default:
		o.sendReplay(rec, outbound.ReplayedHeader(o.policy, r.Headers), r.Body)
	}
}

// blobRetryAfter is the advised pause while the store of large responses fails.
const blobRetryAfter = 5 * time.Second

// sendNotKept responds to the duplicate of an operation whose response cannot be replayed.
func (o *operation) sendNotKept(rec onced.Record) {
	e := contract.Error{OriginalStatus: rec.Response.Status, Problem: onced.Problemf(onced.CodeResponseNotKept,
		"the operation was executed and returned status %d, but its response was not kept; do not send the request again", rec.Response.Status)}
	if o.blobUnreachable {
		e.Problem.Detail = fmt.Sprintf("the operation was executed and returned status %d, but its response cannot be read now; "+
			"to get it, repeat the request later with the same key", rec.Response.Status)
		e.Problem.Retry, e.Problem.RetryAfter = onced.RetrySameKey, blobRetryAfter
	} else if rec.Response.IsErased() && !o.client.grpc {
		e.Problem.Detail = fmt.Sprintf("the operation was executed and returned status %d, but its response was erased; do not send the request again", rec.Response.Status)
	} else if o.client.grpc { // its errors have status 200, too
		e.Problem.Detail = "the call was executed, but its result was not kept and may have been an error; do not send the call again"
	}
	o.observe(Replayed, o.policy.Contract.Status(e))
	o.client.sendMarkedError(e, true, rec.ExpiresAt)
}

// sendReplay sends a stored response in an encoding that the client accepts, with the changes that
// the contract requires.
func (o *operation) sendReplay(rec onced.Record, h http.Header, body []byte) {
	status := rec.Response.Status
	o.client.allowCut(&o.holds.replay)
	if o.editsReplay(h) {
		hold := o.newHold(&o.g.edited)
		defer hold.Release()
		codings := strings.Join(h["Content-Encoding"], ",") + h.Get(grpcwire.EncodingHeader)
		size := decodedSize(len(body), codings, contract.MaxEdited)
		if err := hold.Await(o.req.Context(), o.g.RequestTimeout, 2*size); err != nil { // Editing makes copies.
			o.refuse(err)
			return
		}
		body = o.policy.Contract.EditReplay(h, coding.Readable(o.req.Header["Accept-Encoding"], status, h, body))
		if o.client.grpc {
			body = o.readableMessage(h, body)
		}
		hold.Set(len(body))
		o.client.allowCut(&hold)
	}
	o.observe(Replayed, status)
	o.client.addCORS(h)
	o.client.mark(status, h, true, rec.ExpiresAt)
	o.client.send(status, h, body)
}

// editsReplay reports whether the client may need other bytes than those of a stored response.
func (o *operation) editsReplay(h http.Header) bool {
	codings := coding.List(strings.Join(h["Content-Encoding"], ","))
	readable := coding.Accepts(o.req.Header["Accept-Encoding"], codings) && o.acceptsMessage(h)
	return !readable || o.policy.Contract.ChangesReplay(h)
}

// replayBlob replays a response whose body is in the blob store. If the body is not available, it
// sends nothing and returns false.
func (o *operation) replayBlob(rec onced.Record) bool {
	ref, ok := blob.Unseal(o.g.sealingSecret(o.cfg), o.id, rec.Response.Reference)
	if !ok || rec.Response.Status < 200 {
		return false
	}
	store := o.cfg.blobs
	if store == nil {
		o.reportBlob(rec, ref, blob.ErrNotFound)
		return false
	}
	h := outbound.ReplayedHeader(o.policy, rec.Response.Headers)
	edits := ref.Length <= contract.MaxEdited && o.editsReplay(h)
	size := int64(blobBuffers)
	if edits {
		size += ref.Length
	}
	if err := o.replayHold().Await(o.req.Context(), o.g.RequestTimeout, size); err != nil {
		o.refuse(err)
		return true
	}
	ctx, cancel := context.WithTimeout(o.req.Context(), store.ReadTimeout(ref))
	defer cancel()
	body, err := store.OpenVerified(ctx, ref)
	if err != nil {
		o.reportBlob(rec, ref, err)
		return false
	}
	defer body.Close()
	if edits {
		plain := bytes.NewBuffer(make([]byte, 0, ref.Length))
		if err := ref.Copy(body, func(piece []byte) error { plain.Write(piece); return nil }); err != nil {
			o.reportBlob(rec, ref, err)
			return false
		}
		o.g.Meter.Blob("replayed", 1)
		o.sendReplay(rec, h, plain.Bytes())
		return true
	}
	o.g.Meter.Blob("replayed", 1)
	o.observe(Replayed, rec.Response.Status)
	o.client.addCORS(h)
	o.client.mark(rec.Response.Status, h, true, rec.ExpiresAt)
	o.client.allowCut(&o.holds.replay)
	o.client.start(rec.Response.Status, h, ref.Length)
	if err := ref.Copy(body, o.client.write); err != nil && o.client.err == nil { // the blob has changed
		o.reportBlob(rec, ref, err)
		panic(http.ErrAbortHandler)
	}
	return true
}

// blobBuffers is about the memory that reading and decrypting a blob needs.
const blobBuffers = 160 << 10

// reportBlob reports that a blob cannot be replayed, unless the client has disconnected.
func (o *operation) reportBlob(rec onced.Record, ref blob.Reference, err error) {
	if o.req.Context().Err() != nil {
		return
	}
	event := "unreadable"
	switch {
	case errors.Is(err, blob.ErrNotFound):
		event = "missing"
	case errors.Is(err, blob.ErrDamaged):
		event = "damaged"
	}
	o.blobUnreachable = event == "unreadable"
	o.g.Meter.Blob(event, 1)
	log := o.log
	if o.token == 0 { // otherwise, o.log already identifies the record
		log = o.recordLog(rec)
	}
	log.Error("gateway: a large response cannot be replayed; the client receives response_not_kept", "blob", ref.String(), "reason", err)
}

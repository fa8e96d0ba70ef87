package protect

import (
	"context"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// The rule for a fingerprint cannot change, because services of two releases run side by side, and each must replay
// the records of the other. If the rule is wrong for some requests, the caller keeps it, and also computes a corrected
// fingerprint. The beginning of that one is the request's tag. It is stored at the end of the record's owner.
//
// If both a record and a request have a tag, the tags say whether the requests are the same. Otherwise, the
// fingerprints do.

// Tag returns the tag of a corrected fingerprint, for ReserveRequest.OwnerSuffix
// (docs/internals/fingerprints.md#tags).
func Tag(fingerprint string) string {
	digest := strings.TrimPrefix(fingerprint, "f1:")
	return stored.TagMark + digest[:min(len(digest), stored.TagLength)]
}

// isSameRequest reports whether a record belongs to a request, by the rule that wrote the record.
func isSameRequest(rec onced.Record, r onced.ReserveRequest) bool {
	if stored.TagOf(rec.Owner) == "" || stored.TagOf(r.OwnerSuffix) == "" {
		return rec.Fingerprint == r.Fingerprint
	}
	return !stored.TagsDiffer(rec.Owner, r.OwnerSuffix)
}

// Matches reports whether a record belongs to the operation's request.
func (o *Operation) Matches(rec onced.Record) bool { return isSameRequest(rec, o.Request) }

// reserveTagged reserves a key, and corrects the Keeper's comparison of the fingerprints with the tags.
func reserveTagged(ctx context.Context, k onced.Keeper, r onced.ReserveRequest) (onced.ReserveResult, error) {
	result, err := k.Reserve(ctx, r)
	if stored.TagOf(r.OwnerSuffix) == "" {
		return result, err
	}
	if onced.CodeOf(err) == onced.CodeConflict {
		if rec := onced.AsProblem(err).Record; rec != nil && stored.TagOf(rec.Owner) == stored.TagOf(r.OwnerSuffix) {
			r.Fingerprint = rec.Fingerprint
			result, err = k.Reserve(ctx, r)
		}
	}
	var found *onced.Record
	switch code := onced.CodeOf(err); {
	case code == onced.CodeRequestInProgress, code == onced.CodeOutcomeUnknown:
		found = onced.AsProblem(err).Record
	case result.Replayed && result.Record.Owner != "":
		found = &result.Record
	case result.Replayed:
		if err := checkOwnerless(ctx, k, r.ID); err != nil {
			return onced.ReserveResult{}, err
		}
	}
	if found != nil && stored.TagsDiffer(found.Owner, r.OwnerSuffix) {
		return onced.ReserveResult{}, onced.ConflictWith(*found)
	}
	return result, err
}

// checkOwnerless verifies that the record of a replay without an owner has none, like an imported one. A node before
// 1.2.0 leaves out every owner, so its replay could be the response to another request.
func checkOwnerless(ctx context.Context, k onced.Keeper, id onced.ID) error {
	rec, err := k.Get(ctx, onced.GetRequest{ID: id})
	switch {
	case onced.CodeOf(err) == onced.CodeKeyNotFound: // The record has just expired.
		return nil
	case err != nil:
		return err
	case rec.Owner != "":
		return NodeTooOld("its replay has no owner")
	}
	return nil
}

// NodeTooOld returns the error for a reserve whose response shows that the node's release is not supported.
func NodeTooOld(evidence string) error {
	return onced.Problemf(onced.CodeUnavailable,
		"a node is too old (%s), so nothing was started; upgrade all nodes to 1.3.0 or later", evidence)
}

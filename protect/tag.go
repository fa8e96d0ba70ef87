package protect

import (
	"context"
	"strings"

	"github.com/onced/onced"
)

// The rule for a fingerprint cannot change, because services of two releases run side by side, and each must replay
// the records of the other. If the rule is wrong for some requests, the caller keeps it, and also computes a corrected
// fingerprint. The beginning of that one is the request's tag. It is stored at the end of the record's owner.
//
// If both a record and a request have a tag, the tags say whether the requests are the same. Otherwise, the
// fingerprints do.

const (
	tagMark   = "~"
	tagLength = 22 // 132 bits
)

// Tag returns the tag of a corrected fingerprint, for ReserveRequest.OwnerSuffix
// (docs/internals/fingerprints.md#tags).
func Tag(fingerprint string) string {
	digest := strings.TrimPrefix(fingerprint, "f1:")
	return tagMark + digest[:min(len(digest), tagLength)]
}

// tagOf returns the tag at the end of a text, or "".
func tagOf(text string) string {
	if tag := text[max(0, len(text)-len(tagMark)-tagLength):]; len(tag) > tagLength && strings.HasPrefix(tag, tagMark) {
		return tag
	}
	return ""
}

// tagsDiffer reports whether both texts end with a tag, but not with the same one.
func tagsDiffer(a, b string) bool { return tagOf(a) != "" && tagOf(b) != "" && tagOf(a) != tagOf(b) }

// isSameRequest reports whether a record belongs to a request, by the rule that wrote the record.
func isSameRequest(rec onced.Record, r onced.ReserveRequest) bool {
	if tagOf(rec.Owner) == "" || tagOf(r.OwnerSuffix) == "" {
		return rec.Fingerprint == r.Fingerprint
	}
	return !tagsDiffer(rec.Owner, r.OwnerSuffix)
}

// Matches reports whether a record belongs to the operation's request.
func (o *Operation) Matches(rec onced.Record) bool { return isSameRequest(rec, o.Request) }

// checkResumes returns a conflict if a reserve would resume the steps of a request with another tag. Afterward, that
// cannot be noticed, because the takeover replaces the owner.
func checkResumes(ctx context.Context, k onced.Keeper, r onced.ReserveRequest) error {
	if !r.Steps || tagOf(r.OwnerSuffix) == "" {
		return nil
	}
	rec, err := k.Get(ctx, onced.GetRequest{ID: r.ID})
	switch {
	case onced.CodeOf(err) == onced.CodeKeyNotFound:
		return nil
	case err == nil && rec.Fingerprint == r.Fingerprint && tagsDiffer(rec.Owner, r.OwnerSuffix):
		return onced.ConflictWith(rec)
	}
	return err
}

// reserveTagged reserves a key, and corrects the Keeper's comparison of the fingerprints with the tags.
func reserveTagged(ctx context.Context, k onced.Keeper, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if err := checkResumes(ctx, k, r); err != nil {
		return onced.ReserveResult{}, err
	}
	result, err := k.Reserve(ctx, r)
	if tagOf(r.OwnerSuffix) == "" {
		return result, err
	}
	if onced.CodeOf(err) == onced.CodeConflict {
		if rec := onced.AsProblem(err).Record; rec != nil && tagOf(rec.Owner) == tagOf(r.OwnerSuffix) {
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
	case result.Replayed: // The replays of the HTTP API do not contain the owner.
		rec, err := k.Get(ctx, onced.GetRequest{ID: r.ID})
		if err != nil && onced.CodeOf(err) != onced.CodeKeyNotFound { // Otherwise, the record has just expired.
			return onced.ReserveResult{}, err
		}
		found = &rec
	}
	if found != nil && tagsDiffer(found.Owner, r.OwnerSuffix) {
		return onced.ReserveResult{}, onced.ConflictWith(*found)
	}
	return result, err
}

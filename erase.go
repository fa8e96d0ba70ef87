package onced

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
)

// Eraser removes the content of records and values, and keeps the fact that their operations ran (spec §3.17). Every error
// is a *[Problem].
type Eraser interface {
	// Erase erases one page of what a request selects. It is safe to repeat. The erasure is complete after the page whose
	// NextCursor is "", but the content stays in the files of a node until that node has purged them.
	Erase(ctx context.Context, r EraseRequest) (EraseResult, error)

	// AwaitPurge waits until all members that respond have removed the erased content from their files. If it returns earlier,
	// such as when ctx ends, the status has the nodes that are still working.
	AwaitPurge(ctx context.Context) (PurgeStatus, error)
}

// EraseRequest contains the arguments of Eraser.Erase. Exactly one of Key, LabelValue, and Everything is set.
type EraseRequest struct {
	Tenant     string
	AllTenants bool   // only with LabelValue or Account; Tenant must be ""
	Account    string // only the tenants that can belong to this account, see IsTenantOf; requires AllTenants

	Key        Key    // one record with its steps. With a scope that begins with MarkerScope, it is the key of a value.
	Scope      string // of Key
	LabelValue string // the records that have a label with this value, with their steps
	Label      string // the name of that label; "" = any
	Everything bool   // all records and values of the tenant

	Who    string // see ResolveRequest
	Reason string // for the history and the audit log; it is not erased
	DryRun bool   // only count
	Cursor string // the previous page's NextCursor
}

// EraseResult is one page of an erasure. The counts include what had been erased before, and they do not include steps.
type EraseResult struct {
	Records int64    `json:"records"`
	Open    int64    `json:"open"`           // those of the records that are running or unknown
	Values  int64    `json:"values"`         // of the Redis port
	Already int64    `json:"already_erased"` // those of the records and values that had been erased before
	Tenants []string `json:"tenants"`        // of the records and values, in order
	// External has the bodies that are stored outside of the cluster, and that the erasure does not make unreadable. Someone
	// has to delete them there.
	External   []ExternalBody `json:"external"`
	NextCursor string         `json:"next_cursor"` // "" on the last page
}

// ExternalBody is the body of a response that is stored outside of the cluster. One of its fields is set.
type ExternalBody struct {
	Blob      string `json:"blob,omitzero"`      // the name of an unencrypted body in a gateway's store of large responses
	Reference string `json:"reference,omitzero"` // a Response.Reference that a client has stored
}

// Add adds another page to r.
func (r *EraseResult) Add(page EraseResult) {
	r.Records, r.Open, r.Values, r.Already = r.Records+page.Records, r.Open+page.Open, r.Values+page.Values, r.Already+page.Already
	for _, tenant := range page.Tenants {
		if at, found := slices.BinarySearch(r.Tenants, tenant); !found {
			r.Tenants = slices.Insert(r.Tenants, at, tenant)
		}
	}
	r.External, r.NextCursor = append(r.External, page.External...), page.NextCursor
}

// Validate returns a problem if an argument is invalid.
func (r EraseRequest) Validate() error {
	byKey, byLabel := r.Key != "", r.LabelValue != ""
	switch {
	case byKey && byLabel, r.Everything == (byKey || byLabel):
		return Problemf(CodeInvalidRequest, `expected exactly one of "key", "label_value", and "everything"`)
	case r.Scope != "" && !byKey:
		return Problemf(CodeInvalidRequest, `"scope" requires "key"`)
	case r.Label != "" && !byLabel:
		return Problemf(CodeInvalidRequest, `"label" is only a name, and requires "label_value"`)
	case r.AllTenants != (r.Tenant == ""):
		return Problemf(CodeInvalidRequest, "expected either a tenant or all tenants")
	case r.AllTenants && (byKey || r.Everything && r.Account == ""):
		return Problemf(CodeInvalidRequest, `"all_tenants" requires "label_value", or "everything" with an "account"`)
	case r.Account != "" && !r.AllTenants:
		return Problemf(CodeInvalidRequest, `"account" requires "all_tenants"`)
	case strings.TrimSpace(r.Reason) == "" && !r.DryRun:
		return Problemf(CodeInvalidRequest, `the field "reason" is missing; it explains the erasure in the audit log`)
	}
	var tenantErr, keyErr error
	if !r.AllTenants {
		tenantErr = CheckTenant(r.Tenant)
	}
	if database, isValue := strings.CutPrefix(r.Scope, MarkerScope); isValue {
		keyErr = checkDatabase(database)
	} else if byKey {
		keyErr = checkID(ID{r.Tenant, r.Scope, r.Key})
	}
	return firstError(tenantErr, keyErr, ListRequest{Label: r.Label, LabelValue: r.LabelValue}.ValidateLabel(),
		checkText("account", r.Account, MaxAccount), checkWhy(r.Who, r.Reason))
}

// DecisionErased is the action of a Decision that has erased a record.
const DecisionErased = "erased"

// ErasedReason replaces each UnknownReason of an erased record.
const ErasedReason = "the reason was erased"

var erasedFingerprint = regexp.MustCompile(`^erased:[0-9a-f]{4}$`)

// ErasedFingerprint returns what an erased record keeps of a fingerprint. With the whole one, anyone could test guesses of
// the request. Its 16 bits do not identify a request, but nearly every other one with the same key still gets a conflict. It
// is stored, so it must never change.
func ErasedFingerprint(id ID, fingerprint string) string {
	if fingerprint == "" || erasedFingerprint.MatchString(fingerprint) {
		return fingerprint
	}
	sum := sha256.Sum256([]byte("onced erased fingerprint v1\n" + id.Tenant + "\n" + id.Scope + "\n" + string(id.Key) + "\n" + fingerprint))
	return "erased:" + hex.EncodeToString(sum[:2])
}

// ErasedHeader marks an erased response. Because its body is omitted, too, even clients that do not know the header report
// CodeResponseNotKept.
const ErasedHeader = "Onced-Erased"

var erasedMark = Header{ErasedHeader, "true"}

// IsErased reports whether an operator has erased the response.
func (r *Response) IsErased() bool { return r.BodyOmitted && slices.Contains(r.Headers, erasedMark) }

// The references of gateways begin with blobPrefix. Only those with plainBlobPrefix lack the key that decrypts their blob.
const (
	blobPrefix      = "onced-blob:"
	plainBlobPrefix = blobPrefix + "1:"
)

// Erased returns what an erasure keeps of a response: its status, its Mark, and the random name of an unencrypted blob, so
// that a repeated erasure reports that again.
func (r *Response) Erased() *Response {
	erased := &Response{Status: r.Status, Headers: []Header{erasedMark}, BodyOmitted: true}
	if mark, ok := r.Mark(); ok {
		erased.Headers = append(erased.Headers, mark)
	}
	if body, _ := r.External(); body.Blob != "" {
		erased.Reference = plainBlobPrefix + body.Blob
	}
	return erased
}

// External returns the body of the response if it is readable without the record.
func (r *Response) External() (body ExternalBody, ok bool) {
	if rest, isPlain := strings.CutPrefix(r.Reference, plainBlobPrefix); isPlain {
		body.Blob, _, _ = strings.Cut(rest, ":")
	} else if !strings.HasPrefix(r.Reference, blobPrefix) {
		body.Reference = r.Reference
	}
	return body, body != ExternalBody{}
}

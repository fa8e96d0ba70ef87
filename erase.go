package onced

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"regexp"
	"slices"
	"strconv"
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
	Account    string // only the tenants that certainly belong to this account; requires AllTenants
	OfService  string // see ListRequest. AllTenants requires it if the cluster has a private service.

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
// An unused key counts as a record if the cluster remembers that its payment was refused.
type EraseResult struct {
	Records int64    `json:"records"`
	Open    int64    `json:"open"`           // those of the records that are running or unknown
	Values  int64    `json:"values"`         // of the Redis port
	Already int64    `json:"already_erased"` // those of the records and values that had been erased before
	Tenants []string `json:"tenants"`        // of the records and values, in order
	// Uncertain has the tenants that were left alone, although their names resemble the request's account. They belong to
	// other accounts, or to this one under an issuer of JWTs that the cluster has no note of.
	Uncertain []string `json:"uncertain_tenants,omitempty"`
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
	r.Tenants, r.Uncertain = addSorted(r.Tenants, page.Tenants), addSorted(r.Uncertain, page.Uncertain)
	r.External, r.NextCursor = append(r.External, page.External...), page.NextCursor
}

func addSorted(set, names []string) []string {
	for _, name := range names {
		if at, found := slices.BinarySearch(set, name); !found {
			set = slices.Insert(set, at, name)
		}
	}
	return set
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
		tenantErr = CheckFullTenant(r.Tenant)
	}
	if database, isValue := strings.CutPrefix(r.Scope, MarkerScope); isValue {
		keyErr = CheckDatabase(database)
	} else if byKey {
		keyErr = CheckID(ID{r.Tenant, r.Scope, r.Key})
	}
	return cmp.Or(tenantErr, keyErr, ListRequest{Label: r.Label, LabelValue: r.LabelValue}.ValidateLabel(),
		CheckText("account", r.Account, MaxAccount), checkWhy(r.Who, r.Reason))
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

// In Subject.Labels, an erased value is erasedLabel, followed by four or five digests with dots between them. No request can
// have such a value, because it begins with a control character.
const erasedLabel = "\x7f"

// The positions of the digests. Those of guards are empty unless the guard uses the label.
const (
	indexDigest = iota // finds the record in the index of labels
	valueDigest        // says whether the label has a value
	oncePerDigest
	oneAtATimeDigest
	orderDigest // only the label of an order has it
)

var labelDigests = regexp.MustCompile(`^[0-9a-f]{16}\.[\w-]{24}(\.([\w-]{24})?){2,3}$`)

// ErasedLabel returns the erased value with the result of [LabelDigests].
func ErasedLabel(digests string) string { return erasedLabel + digests }

// LabelDigests returns what remains of a label's value, and reports whether that value is erased.
func LabelDigests(value string) (digests string, erased bool) {
	return strings.CutPrefix(value, erasedLabel)
}

// LabelIndexDigest returns the digest that [Subject.Erased] has stored for the index of labels, if the value is erased.
func LabelIndexDigest(value string) (digest [8]byte, erased bool) {
	text, erased := storedDigest(value, indexDigest)
	if erased {
		stored, _ := hex.DecodeString(text) // Imports validate it.
		copy(digest[:], stored)
	}
	return digest, erased
}

func storedDigest(value string, position int) (digest string, erased bool) {
	digests, erased := LabelDigests(value)
	if !erased {
		return "", false
	}
	if parts := strings.Split(digests, "."); position < len(parts) {
		digest = parts[position]
	}
	return digest, true
}

// LabelValueDigest returns what identifies a value, even an erased one. It is stored, so it must never change.
func LabelValueDigest(value string) string {
	if digest, erased := storedDigest(value, valueDigest); erased {
		return digest
	}
	sum := sha256.Sum256([]byte("onced label v1\n" + LabelValue(value)))
	return base64.RawURLEncoding.EncodeToString(sum[:18])
}

// SameLabelValue reports whether two labels have the same value. Either can be erased.
func SameLabelValue(a, b string) bool {
	if strings.HasPrefix(a, erasedLabel) || strings.HasPrefix(b, erasedLabel) {
		return LabelValueDigest(a) == LabelValueDigest(b)
	}
	return LabelValue(a) == LabelValue(b)
}

// HasErasedLabel reports whether the value of a label is erased. s can be nil.
func (s *Subject) HasErasedLabel() bool {
	if s == nil {
		return false
	}
	for _, value := range s.Labels {
		if strings.HasPrefix(value, erasedLabel) {
			return true
		}
	}
	return false
}

// Erased returns s with digests instead of the values of its labels. Its guards and HasLabel work as before. index returns
// the digest of a value in the index of labels. If nothing changes, the result is s, which can be nil.
func (s *Subject) Erased(index func(value string) [8]byte) *Subject {
	if s == nil {
		return nil
	}
	erased, changed := *s, false
	erased.Labels = make(map[string]string, len(s.Labels))
	for name, value := range s.Labels {
		if !strings.HasPrefix(value, erasedLabel) {
			prefix := index(value)
			b := []byte(erasedLabel + hex.EncodeToString(prefix[:]) + "." + LabelValueDigest(value))
			for _, g := range [...]Guard{s.OncePer, s.OneAtATime} {
				if b = append(b, '.'); g.Label == name {
					b = s.AppendDigest(b, g)
				}
			}
			if s.Pays.Label == name {
				b = s.AppendDigest(append(b, '.'), s.Pays.Guard())
			}
			value, changed = string(b), true
		}
		erased.Labels[name] = value
	}
	if !changed {
		return s
	}
	return &erased
}

// erasedGuardDigest returns the stored result of AppendDigest, if the value of the guard is erased.
func (s *Subject) erasedGuardDigest(g Guard) (digest string, erased bool) {
	switch g {
	case s.OncePer:
		return storedDigest(s.Labels[g.Label], oncePerDigest)
	case s.Pays.Guard():
		return storedDigest(s.Labels[g.Label], orderDigest)
	}
	return storedDigest(s.Labels[g.Label], oneAtATimeDigest)
}

// ValidateErased is like Validate for the subject of an erased item. s can be nil.
func (s *Subject) ValidateErased() error {
	if s == nil {
		return nil
	}
	plain := *s
	plain.Labels = make(map[string]string, len(s.Labels))
	for _, name := range s.LabelNames() {
		plain.Labels[name] = s.Labels[name]
		if digests, erased := LabelDigests(s.Labels[name]); erased {
			if !labelDigests.MatchString(digests) {
				return Problemf(CodeInvalidRequest, "the digests of the erased label %.80q are damaged; expected those of an export", name)
			}
			plain.Labels[name] = "erased"
		}
	}
	for _, g := range s.Guards() {
		if digest, erased := s.erasedGuardDigest(g); erased && digest == "" {
			return Problemf(CodeInvalidRequest, "the label %.80q was erased without this guard, which would block nothing", g.Label)
		}
	}
	return plain.Validate()
}

// PurgeStatus says which nodes may still have the bytes of erased content in their files.
type PurgeStatus struct {
	Pending []PendingPurge `json:"pending"` // empty if the bytes have left all nodes
}

// PendingPurge is a node that has not finished a purge. It continues by itself, also after a restart.
type PendingPurge struct {
	Node   string `json:"node"`
	Down   bool   `json:"down,omitempty"`  // it does not respond
	Stuck  bool   `json:"stuck,omitempty"` // it cannot finish until an operator does what Reason says
	Reason string `json:"reason"`          // what it is doing, or waiting for
}

// Working reports whether the node will finish without help, so that it is worth waiting for.
func (p PendingPurge) Working() bool { return !p.Down && !p.Stuck }

// MarkerScope, followed by the number of a database, is the scope in which operators see the values of the Redis port.
const MarkerScope = "onced:redis:"

// Databases is the number of databases that clients of the Redis port can select.
const Databases = 16

// CheckDatabase returns a problem unless Redis clients can select the scope.
func CheckDatabase(scope string) error {
	if n, _ := strconv.Atoi(scope); n < 0 || n >= Databases || strconv.Itoa(n) != scope {
		return Problemf(CodeInvalidRequest, "the scope of the value is %.40q; expected the number of a database, from 0 to %d", scope, Databases-1)
	}
	return nil
}

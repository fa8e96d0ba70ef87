package admin

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// Transfer copies records, and values of the Redis port, into and out of a cluster (spec §5.16). Every error is a
// *[onced.Problem].
type Transfer interface {
	// Import stores items and returns an outcome for each. It never changes the outcome that the cluster has recorded
	// since its last gap, and it is safe to repeat.
	Import(ctx context.Context, r ImportRequest) ([]ImportOutcome, error)

	// Export returns a page of the items of all tenants: first the records, then the values, each ordered by tenant,
	// scope, and key, and then the remembered keys (see MemoItem). cursor is the previous page's NextCursor, or "".
	Export(ctx context.Context, cursor string) (ExportResult, error)
}

// Limits of imports.
const (
	MaxImportItems               = 1000                // in one request
	MaxInstant     onced.Instant = 253_402_300_799_999 // the end of the year 9999, the last one in RFC 3339
)

// Item is a record or a value in a form that does not depend on a cluster. It has no token, owner, or lease.
type Item struct {
	onced.ID
	// State is StateCompleted, StateUnknown, or StateExpired. A value is StateUnknown if it is a marker, and otherwise
	// StateCompleted.
	State onced.State
	Value *string // nil if the item is a record
	// Erased means that an operator has erased the content. The import drops what the item still has of it.
	Erased bool

	CreatedAt onced.Instant // 0 = the time of the import
	ExpiresAt onced.Instant // 0 = Retention decides
	// Retention counts from the import or, for an unknown record, from its completion. 0 means DefaultRetention for a
	// record, and forever for a value.
	Retention time.Duration

	// The other fields are only for records. See Record.
	Fingerprint   *string       // nil = that of the first retry
	Attempt       uint32        // 0 = 1; if it is set, the item is taken as exact, like one from an export
	CompletedAt   onced.Instant // 0 = CreatedAt
	Tombstone     time.Duration
	Route         string
	Request       string
	UnknownReason string
	Checkpoint    []byte
	Response      *onced.Response
	Subject       *onced.Subject
	Declined      bool
	Allowed       bool
	OrderStatus   onced.OrderStatus
	Checked       bool           // with onced.OrderPaid, the record is unconfirmed unless this is set
	Operation     *ItemOperation // only for a record with steps, or an unknown one with a name
}

// ItemOperation is what another cluster needs to find the steps of an operation, and to resume it on the same path. Its first
// fields are those of a Call, and are empty unless the operation is unknown and has a name.
type ItemOperation struct {
	Name    string `json:"name,omitzero"`
	Account string `json:"account,omitzero"`
	Caller  string `json:"caller,omitzero"`
	Input   string `json:"input,omitzero"`

	Steps    []string `json:"steps,omitempty"`    // the names of those that have begun
	Skipped  []string `json:"skipped,omitempty"`  // the steps that never run again
	Required []string `json:"required,omitempty"` // the steps that are unknown unless their own items have a result
	Payment  string   `json:"payment,omitzero"`   // the step that has started as the payment
	Replaced bool     `json:"replaced,omitzero"`  // another key has tried to pay the order
	Canceled string   `json:"canceled,omitzero"`  // canceled_as_paid, canceled_for_key, or canceled_by_age

	StepSeed        string `json:"step_seed,omitzero"`         // of an erased operation, whose fingerprint no longer gives it
	RanOutsideSteps bool   `json:"ran_outside_steps,omitzero"` // an attempt without steps may have had an effect
	Tag             string `json:"tag,omitzero"`               // of its request; see TagOf
}

// ImportRequest contains the arguments of Transfer.Import.
type ImportRequest struct {
	Items   []Item
	Routes  []routelist.RouteState // from ExportResult
	MaxKeys int64                  // each tenant's quota; 0 = no limit
}

// ImportOutcome is what an import did with an item.
type ImportOutcome uint8

// Nodes send each other these values, so they must not change.
const (
	ImportAdded     ImportOutcome = 1 // the key was unused
	ImportUpdated   ImportOutcome = 2 // the item replaced an earlier state, from an import or from before a gap
	ImportPresent   ImportOutcome = 3 // the cluster already has the item
	ImportExpired   ImportOutcome = 4 // the item has expired
	ImportConflict  ImportOutcome = 5 // the cluster has something else for the key, and keeps it
	ImportOverQuota ImportOutcome = 6 // the tenant cannot have more keys
)

// ExportResult is one page of items. It can be empty even if more pages follow.
type ExportResult struct {
	Items      []Item
	NextCursor string // "" on the last page
	// Routes are the active settings of gateways, on the last page. An import of them protects the keys from other settings.
	Routes []routelist.RouteState
}

// Size returns about how many bytes the item needs in the log.
func (i *Item) Size() int {
	const otherFields = 64
	size := otherFields + len(i.Tenant) + len(i.Scope) + len(i.Key) + len(i.Request) + len(i.UnknownReason) + len(i.Checkpoint) + i.BodySize()
	if s := i.Subject; s != nil {
		size += len(s.OncePer.Label) + len(s.OncePer.Name) + len(s.OneAtATime.Label) + len(s.OneAtATime.Name) + len(s.Pays.Label) + len(s.Pays.Name)
		for name, value := range s.Labels {
			size += len(name) + len(value)
		}
	}
	if o := i.Operation; o != nil {
		size += len(o.Name) + len(o.Account) + len(o.Caller) + len(o.Input) + len(o.StepSeed) + len(o.Tag) + 2*onced.MaxStepName*len(o.Steps)
	}
	if i.Response != nil {
		for _, h := range i.Response.Headers {
			size += len(h.Name) + len(h.Value)
		}
	}
	return size
}

// BodySize returns the length of the value or of the response's body.
func (i *Item) BodySize() int {
	switch {
	case i.Value != nil:
		return len(*i.Value)
	case i.Response != nil:
		return len(i.Response.Body)
	}
	return 0
}

// Validate returns a problem if the request is invalid.
func (r ImportRequest) Validate() error {
	if len(r.Items) > MaxImportItems {
		return onced.Problemf(onced.CodeInvalidRequest, "the request has %d items; expected at most %d", len(r.Items), MaxImportItems)
	}
	if len(r.Routes) > routelist.MaxClaims {
		return onced.Problemf(onced.CodeInvalidRequest, "the request has %d routes; expected at most %d", len(r.Routes), routelist.MaxClaims)
	}
	for _, s := range r.Routes {
		if err := s.ValidateImported(); err != nil {
			return err
		}
	}
	for i := range r.Items {
		if err := r.Items[i].Validate(); err != nil {
			return onced.Problemf(onced.CodeInvalidRequest, "item %d: %s", i, onced.AsProblem(err).Detail)
		}
	}
	return nil
}

// Validate returns a problem if the item is invalid.
func (i *Item) Validate() error {
	switch {
	case i.State != onced.StateCompleted && i.State != onced.StateUnknown && i.State != onced.StateExpired:
		return onced.Problemf(onced.CodeInvalidRequest, "the state is %s; expected completed, unknown, or expired", i.State)
	case min(i.CreatedAt, i.CompletedAt, i.ExpiresAt) < 0 || max(i.CreatedAt, i.CompletedAt, i.ExpiresAt) > MaxInstant:
		return onced.Problemf(onced.CodeInvalidRequest, "created_at, completed_at, or expires_at is out of range; expected a year from 1970 to 9999")
	case i.Retention != 0 && i.Retention < time.Millisecond:
		return onced.Problemf(onced.CodeInvalidRequest, "retention is %s; expected at least 1ms", i.Retention)
	case i.Operation != nil && (i.Value != nil || i.State == onced.StateExpired || i.Scope == onced.StepScope || i.Scope == stored.InternalScope):
		return onced.Problemf(onced.CodeInvalidRequest, `"operation" requires a completed or unknown record that is not a step`)
	case i.Operation != nil && i.Operation.Name != "" && (i.State != onced.StateUnknown || i.Erased):
		return onced.Problemf(onced.CodeInvalidRequest, `an "operation" with a name requires an unknown record that is not erased`)
	case i.Checked && i.OrderStatus != onced.OrderPaid:
		return onced.Problemf(onced.CodeInvalidRequest, `"checked" requires the "order_status" "paid"`)
	case IsMemoID(i.ID) && i.Value == nil:
		_, err := i.Memos()
		return err
	case i.Value == nil:
		return i.validateRecord()
	case i.Response != nil || i.State == onced.StateExpired:
		return onced.Problemf(onced.CodeInvalidRequest, `a value cannot have a "response" or the state expired`)
	case i.Subject != nil || i.Declined || i.Allowed || i.OrderStatus != "":
		return onced.Problemf(onced.CodeInvalidRequest, "a value cannot have labels or guards")
	}
	return cmp.Or(onced.CheckFullTenant(i.Tenant), onced.CheckDatabase(i.Scope), redistable.CheckValueKey(string(i.Key)))
}

func (i *Item) validateRecord() error {
	switch {
	case (i.State == onced.StateCompleted) != (i.Response != nil):
		return onced.Problemf(onced.CodeInvalidRequest, `a completed record requires a "response", and other records cannot have one`)
	case i.State == onced.StateExpired && (i.ExpiresAt == 0 || i.Tombstone == 0):
		return onced.Problemf(onced.CodeInvalidRequest, `an expired record requires "expires_at" and "tombstone"`)
	case i.OrderStatus != "" && (i.OrderStatus != onced.OrderPaid && i.OrderStatus != onced.OrderFailed || i.State == onced.StateUnknown || !i.Subject.HasOrder()):
		return onced.Problemf(onced.CodeInvalidRequest, `"order_status" can only be "paid" or "failed", in a finished record with "pays"`)
	case i.State == onced.StateUnknown && (i.Declined || i.Allowed):
		return onced.Problemf(onced.CodeInvalidRequest, `an unknown record cannot be "declined" or "allowed"`)
	}
	if i.Fingerprint != nil {
		if err := onced.CheckText("fingerprint", *i.Fingerprint, onced.MaxFingerprint); err != nil {
			return err
		}
	}
	return cmp.Or(
		onced.CheckID(i.ID),
		onced.CheckText("route", i.Route, onced.MaxRoute),
		onced.CheckText("request", i.Request, onced.MaxRequestLine),
		onced.CheckText("unknown_reason", i.UnknownReason, onced.MaxReason),
		onced.CheckDuration("tombstone", i.Tombstone, 0, onced.MaxTombstone),
		onced.CheckCheckpoint(i.Checkpoint),
		i.Response.Validate(),
		i.checkMatchable(),
		i.validateSubject(),
		i.validateOperation(),
	)
}

var stepSeed = regexp.MustCompile(`^[0-9a-f]{64}$`)

func (i *Item) validateOperation() error {
	o := i.Operation
	if o == nil {
		return nil
	}
	call := onced.Call{Name: o.Name, Account: o.Account, Input: o.Input}
	isForeign := func(name string) bool { return !slices.Contains(o.Steps, name) }
	isNamed := call != onced.Call{} || o.Caller != "" || len(o.Steps) == 0 || o.Payment != "" || o.Replaced || o.Canceled != ""
	switch err := cmp.Or(call.Validate(), onced.CheckText("caller", o.Caller, onced.MaxAccount)); {
	case isNamed && err != nil:
		return err
	case isNamed && (i.Fingerprint == nil || *i.Fingerprint != call.Fingerprint()): // The keys of its steps depend on it.
		return onced.Problemf(onced.CodeInvalidRequest, `the "fingerprint" is not that of the operation's name and input; import all three as they were exported`)
	case i.Fingerprint == nil || i.Erased != stepSeed.MatchString(o.StepSeed) || !i.Erased && o.StepSeed != "":
		return onced.Problemf(onced.CodeInvalidRequest, `the steps of an operation require its "fingerprint" and, only if it is erased, its "step_seed"`)
	case o.Tag != stored.TagOf(o.Tag) || strings.ContainsFunc(o.Tag, func(c rune) bool { return c < ' ' || c > '~' }):
		return onced.Problemf(onced.CodeInvalidRequest, `the "tag" of the operation is damaged; import it as it was exported`)
	case max(len(o.Steps), len(o.Skipped)+len(o.Required)) > onced.MaxSteps:
		return onced.Problemf(onced.CodeInvalidRequest, "the operation has more than %d steps", onced.MaxSteps)
	case slices.ContainsFunc(slices.Concat(o.Skipped, o.Required), isForeign) || o.Payment != "" && isForeign(o.Payment):
		return onced.Problemf(onced.CodeInvalidRequest, `"skipped", "required", and "payment" can only name the operation's "steps"`)
	case !slices.Contains([]string{"", "canceled_as_paid", "canceled_for_key", "canceled_by_age"}, o.Canceled):
		return onced.Problemf(onced.CodeInvalidRequest, `"canceled" is %.40q; expected canceled_as_paid, canceled_for_key, or canceled_by_age`, o.Canceled)
	case (o.Payment != "" || o.Replaced || o.Canceled != "") && !i.Subject.HasOrder():
		return onced.Problemf(onced.CodeInvalidRequest, `"payment", "replaced", and "canceled" require "pays"`)
	}
	for at, name := range o.Steps {
		if err := onced.CheckStepName(name); err != nil {
			return err
		}
		if slices.Index(o.Steps, name) != at {
			return onced.Problemf(onced.CodeInvalidRequest, "the operation has the step %q twice", name)
		}
	}
	return nil
}

func (i *Item) validateSubject() error {
	if i.Erased {
		return i.Subject.ValidateErased()
	}
	return i.Subject.Validate()
}

// The following functions find the items of an import that no retry would match, although they are valid.

// exactAdvice names the way around checkMatchable. The HTTP API accepts all that it refuses.
const exactAdvice = `correct it or, if callers of the HTTP API send exactly this text, add "attempt": 1`

var (
	// pathParameter matches the parameters of common routers, as in /orders/:id, and a fragment, which clients do not send.
	pathParameter = regexp.MustCompile(`/[:{<*]|/.*#`)
	// namedParameter matches a parameter with a name.
	namedParameter = regexp.MustCompile(`/[:{<]\w`)
	// ownFingerprint matches what the gateway and the middleware compute.
	ownFingerprint = regexp.MustCompile(`^f1:[\w-]{43}$`)
)

// checkMatchable returns a problem if a record has the traces of a database or an editor, such as the padding of char(n).
// It accepts every item with an Attempt. All exports have one, and they contain what requests have sent.
func (i *Item) checkMatchable() error {
	if i.Attempt != 0 {
		return nil
	}
	err := cmp.Or(CheckStoredText("key", string(i.Key)), CheckStoredText("scope", i.Scope))
	switch {
	case err != nil:
	case len(i.Key) > 1 && i.Key[0] == '"' && i.Key[len(i.Key)-1] == '"':
		err = onced.Problemf(onced.CodeInvalidRequest, "the key is in quotes, which are removed from an %s header, so no retry would match it", onced.KeyHeader)
	case slices.ContainsFunc(i.Subject.Guards(), func(g onced.Guard) bool { return namedParameter.MatchString(g.Name) }):
		err = onced.Problemf(onced.CodeInvalidRequest, `the default names of guards have {} for each variable, as in "POST /orders/{}/pay", so no route would count this record`)
	case i.Fingerprint == nil: // Only then does the request decide.
		err = CheckStoredRequest(strings.TrimSpace(i.Request))
	case strings.HasPrefix(strings.ToLower(*i.Fingerprint), "f1:") && !ownFingerprint.MatchString(*i.Fingerprint):
		err = onced.Problemf(onced.CodeInvalidRequest, "the fingerprint begins like those of onced, but has another form, so no retry would match it")
	default:
		err = CheckStoredText("fingerprint", *i.Fingerprint)
	}
	if err != nil {
		return onced.Problemf(onced.CodeInvalidRequest, "%s; %s", onced.AsProblem(err).Detail, exactAdvice)
	}
	return nil
}

// HasForeignFingerprint reports whether an item that is not from an export has a fingerprint that neither the gateway nor,
// by default, the middleware computes.
func (i *Item) HasForeignFingerprint() bool {
	return i.Attempt == 0 && i.Value == nil && i.Fingerprint != nil && !ownFingerprint.MatchString(*i.Fingerprint)
}

// CheckStoredText returns a problem if a part of a request, which another system has stored, has characters that nobody
// sees. The problem does not contain the text, which can be a credential.
func CheckStoredText(name, text string) error {
	const result = "so no retry would match it"
	if strings.ContainsRune(text, utf8.RuneError) { // This also finds invalid bytes.
		return onced.Problemf(onced.CodeInvalidRequest, "the %s is not valid UTF-8, or was damaged in a conversion, %s", name, result)
	}
	for at, c := range text {
		const nonJoiner, joiner = '\u200c', '\u200d' // Some scripts and emoji need them.
		if unicode.In(c, unicode.Cc, unicode.Cf) && c != nonJoiner && c != joiner {
			return onced.Problemf(onced.CodeInvalidRequest, "the %s has the invisible character %U at position %d, %s", name, c, at, result)
		}
	}
	if strings.TrimSpace(text) != text {
		return onced.Problemf(onced.CodeInvalidRequest, "the %s begins or ends with a space, %s", name, result)
	}
	return nil
}

// CheckStoredRequest returns a problem if no client can have sent a request such as "POST /charge".
func CheckStoredRequest(request string) error {
	request, _, _ = strings.Cut(request, "?") // A query is not compared, and can contain secrets.
	if pathParameter.MatchString(request) {
		return onced.Problemf(onced.CodeInvalidRequest, "the path of %.80q has a placeholder or a fragment, so no retry would match it", request)
	}
	return CheckStoredText("request", request)
}

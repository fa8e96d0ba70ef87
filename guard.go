package onced

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Guards lets an operator make an exception to a guard.
type Guards interface {
	// Allow makes the guards of a completed or expired record ignore it, so that another key can run. The record still
	// replays. It is safe to repeat with the same Who and Reason.
	// A key that is only remembered is forgotten instead, and the result is an absent record.
	//
	// Problems: CodeKeyNotFound, CodeRequestInProgress, CodeOutcomeUnknown, CodeStaleToken, and CodeInvalidRequest if the
	// record blocks no other key.
	Allow(ctx context.Context, r AllowRequest) (Record, error)
}

// AllowRequest contains the arguments of Guards.Allow.
type AllowRequest struct {
	ID
	Token  Token  // change the record only if it still has this token; 0 = the current one
	Who    string // see ResolveRequest
	Reason string // for the history and the audit log
}

// Validate returns a problem if an argument is invalid.
func (r AllowRequest) Validate() error {
	if strings.TrimSpace(r.Reason) == "" {
		return Problemf(CodeInvalidRequest, `the field "reason" is missing; it explains the change in the history`)
	}
	return cmp.Or(CheckID(r.ID), CheckToken("token", r.Token, true), checkWhy(r.Who, r.Reason))
}

// A stored response can have a header that tells guards whether the operation had an effect, whatever its status.
const (
	OutcomeHeader   = "Onced-Outcome"
	OutcomeExecuted = "executed" // it had an effect
	OutcomeDeclined = "declined" // it ran, but had none
)

// Mark returns the response's line of OutcomeHeader, in any case. Several lines, or another value than OutcomeDeclined, count as
// OutcomeExecuted.
func (r *Response) Mark() (mark Header, ok bool) {
	for _, h := range r.Headers {
		switch {
		case len(h.Name) != len(OutcomeHeader) || !strings.EqualFold(h.Name, OutcomeHeader):
		case ok || h.Value != OutcomeDeclined:
			return Header{OutcomeHeader, OutcomeExecuted}, true
		default:
			mark, ok = Header{OutcomeHeader, OutcomeDeclined}, true
		}
	}
	return mark, ok
}

// Declines reports whether the response says that its attempt had no effect. A proxy can send 408 while the service is
// still working.
func (r *Response) Declines() bool {
	if mark, ok := r.Mark(); ok {
		return mark.Value == OutcomeDeclined
	}
	return r.Status/100 == 4 && r.Status != http.StatusRequestTimeout
}

// IsGuard reports whether c is the refusal of a guard.
func (c Code) IsGuard() bool {
	return c == CodeGuardInProgress || c == CodeGuardUnknown || c == CodeGuardDone
}

// GuardProblem returns the refusal of a guard whose label has this name. Its detail is suitable for the caller's customers.
// For CodeGuardUnknown, call [Problem.AdviseGuard] afterward.
func GuardProblem(code Code, label string) *Problem {
	p := &Problem{Code: code, Detail: "Another request for the same " + label}
	switch code {
	case CodeGuardInProgress:
		p.Detail, p.RetryAfter = p.Detail+" is still running. This one was not started."+guardWait, time.Second
	case CodeGuardUnknown:
		p.Detail += " may have taken effect. This one was not started."
	default:
		p.Detail += " has already been processed. This one was not started. Do not send it again, even with a new key."
	}
	return p
}

const (
	guardWait = " Send it again in a moment."
	guardStop = " Do not send it again until that has been checked."
)

// AdviseGuard is like AdviseUnknown, for a CodeGuardUnknown problem.
func (p *Problem) AdviseGuard(age, left time.Duration) {
	detail := strings.TrimSuffix(strings.TrimSuffix(p.Detail, guardWait), guardStop)
	p.AdviseUnknown(age, left)
	if p.Detail = detail + guardStop; left > 0 {
		p.Detail = detail + guardWait
	}
}

// Blocks reports whether a guard refuses other keys because of the record. After its completion, only OncePer and Pays do.
func (r *Record) Blocks() bool {
	if r.State == StateCompleted || r.State == StateExpired {
		return r.Subject != nil && (r.Subject.OncePer != Guard{} || r.Subject.HasOrder() && r.OrderStatus != OrderFailed) && !r.Declined && !r.Allowed
	}
	return r.State != StateAbsent && r.Subject.IsGuarded()
}

// Limits of labels and guards.
const (
	MaxLabels     = 8   // of one operation
	MaxLabelName  = 64  // bytes
	MaxLabelValue = 255 // bytes
	MaxGuardName  = 512 // bytes
)

// Subject says what an operation is about, such as an order, and which other keys with the same order it excludes
// (spec §3.16).
type Subject struct {
	Labels map[string]string // in an erased record, the values are digests; see LabelDigests
	// OncePer refuses a new key while another one is running, is unknown, or may have succeeded.
	OncePer Guard
	// OneAtATime refuses a new key while another one is running or unknown.
	OneAtATime Guard
	// Pays is the order that the operation pays. A reserve gets it from ReserveRequest.Pays.
	Pays OrderGuard
}

// Guard relates the operations that have the same Name and the same value of their Label. The zero Guard is none.
type Guard struct {
	Label string
	Name  string // in a reserve, "" = its Route
	// AcrossAccounts declares that no two tenants use a value for different things. The guard then spans them.
	AcrossAccounts bool
}

// LabelValue returns the value of a label as it is stored and compared. A UUID gets lowercase letters, because some clients,
// such as those for iOS, write it in uppercase.
func LabelValue(value string) string {
	if len(value) == uuidLength && strings.ContainsAny(value, "ABCDEF") && uuid.MatchString(value) {
		return strings.ToLower(value)
	}
	return value
}

const uuidLength = 36

var uuid = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// Value returns the LabelValue of a guard's label.
func (s *Subject) Value(g Guard) string { return LabelValue(s.Labels[g.Label]) }

// Guards returns the guards that are set, in the order of their fields. s can be nil.
func (s *Subject) Guards() []Guard {
	return s.appendGuards(make([]Guard, 0, 3)) // The slice can stay on the caller's stack.
}

func (s *Subject) appendGuards(guards []Guard) []Guard {
	if s != nil && s.OncePer != (Guard{}) {
		guards = append(guards, s.OncePer)
	}
	if s != nil && s.OneAtATime != (Guard{}) {
		guards = append(guards, s.OneAtATime)
	}
	if s.HasOrder() {
		guards = append(guards, s.Pays.Guard())
	}
	return guards
}

// IsGuarded reports whether s has a guard. s can be nil.
func (s *Subject) IsGuarded() bool {
	return s != nil && (s.OncePer != Guard{} || s.OneAtATime != Guard{} || s.HasOrder())
}

// AppendDigest appends what identifies the name and the value of one of the guards. It is stored, so it must never change.
func (s *Subject) AppendDigest(b []byte, g Guard) []byte {
	if digest, erased := s.erasedGuardDigest(g); erased {
		return append(b, digest...)
	}
	text := append(append(make([]byte, 0, 128), "onced guard v1\n"...), g.Name...)
	sum := sha256.Sum256(append(append(text, '\n'), s.Value(g)...))
	return base64.RawURLEncoding.AppendEncode(b, sum[:18])
}

// LabelNames returns the names of the labels in order.
func (s *Subject) LabelNames() []string {
	return s.appendNames(make([]string, 0, MaxLabels)) // The slice can stay on the caller's stack.
}

func (s *Subject) appendNames(names []string) []string {
	if _, ok := s.Labels[s.OncePer.Label]; ok && len(s.Labels) == 1 { // This is much faster than an iterator.
		return append(names, s.OncePer.Label)
	}
	for name := range s.Labels {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// HasLabel reports whether a label has the value. If name is "", any label counts. s can be nil.
func (s *Subject) HasLabel(name, value string) bool {
	if s == nil {
		return false
	}
	for n, v := range s.Labels {
		if SameLabelValue(v, value) && (name == "" || n == name) {
			return true
		}
	}
	return false
}

// Contradicts reports whether both subjects have a guard of the same name, but for different values. Their requests then
// differ. Either can be nil.
func (s *Subject) Contradicts(other *Subject) bool {
	for _, g := range s.Guards() {
		for _, o := range other.Guards() {
			if g.Name == o.Name && !SameLabelValue(s.Labels[g.Label], other.Labels[o.Label]) {
				return true
			}
		}
	}
	return false
}

// named returns s with route as the name of each guard that has none. s can be nil.
func (s *Subject) named(route string) *Subject {
	if !slices.ContainsFunc(s.Guards(), func(g Guard) bool { return g.Name == "" }) {
		return s
	}
	next := *s
	for _, g := range []*Guard{&next.OncePer, &next.OneAtATime} {
		if g.Label != "" {
			g.Name = cmp.Or(g.Name, route)
		}
	}
	return &next
}

// Validate returns a CodeInvalidRequest problem if s is invalid. Its guards must have names. s can be nil.
func (s *Subject) Validate() error {
	if s == nil {
		return nil
	}
	if len(s.Labels) > MaxLabels {
		return Problemf(CodeInvalidRequest, "the operation has %d labels; the maximum is %d", len(s.Labels), MaxLabels)
	}
	for _, name := range s.LabelNames() {
		if err := cmp.Or(CheckLabelName(name), CheckLabelValue(name, s.Labels[name])); err != nil {
			return err
		}
	}
	if a, b := s.OncePer, s.OneAtATime; a.Name != "" && a.Name == b.Name && a != b {
		return Problemf(CodeInvalidRequest, "once_per and one_at_a_time both have the name %.80q, but they differ; give one of them another name", a.Name)
	}
	return cmp.Or(s.checkGuard("once_per", s.OncePer), s.checkGuard("one_at_a_time", s.OneAtATime), s.checkOrder())
}

func (s *Subject) checkGuard(option string, g Guard) error {
	switch _, ok := s.Labels[g.Label]; {
	case g == Guard{}:
		return nil
	case !ok:
		return Problemf(CodeInvalidRequest, "%s needs the label %.80q, which the request lacks; nothing was started", option, g.Label)
	case g.Name == "":
		return Problemf(CodeInvalidRequest, `%s requires a "name"; only a reserve with a "route" can omit it`, option)
	}
	return CheckGuardName(g.Name)
}

// CheckGuardName returns a CodeInvalidRequest problem unless name can be the Name of a Guard.
func CheckGuardName(name string) error { return checkLine("the name of the guard", name, MaxGuardName) }

// CheckLabelName returns a CodeInvalidRequest problem unless name can be that of a label.
func CheckLabelName(name string) error {
	isLetter := func(c rune) bool { return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' }
	isInvalid := func(c rune) bool { return !isLetter(c) && !strings.ContainsRune("0123456789_.-", c) }
	if name == "" || len(name) > MaxLabelName || !isLetter(rune(name[0])) || strings.ContainsFunc(name, isInvalid) {
		return Problemf(CodeInvalidRequest, "the name of the label is %.80q; expected a letter, and then up to %d letters, digits, "+
			"dots, underscores, or hyphens", name, MaxLabelName-1)
	}
	return nil
}

// CheckLabelValue returns a CodeInvalidRequest problem unless value can be that of the label name.
func CheckLabelValue(name, value string) error {
	if strings.Trim(value, " ") == value && checkLine("", value, MaxLabelValue) == nil {
		return nil
	}
	what := strings.TrimSpace("the value of the label " + name)
	return cmp.Or[error](checkLine(what, value, MaxLabelValue), Problemf(CodeInvalidRequest, "%s begins or ends with a space", what))
}

// validateSubject checks the Subject of a reserve.
func (r ReserveRequest) validateSubject() error {
	if r.Subject != nil && r.Step != nil {
		return Problemf(CodeInvalidRequest, "a step cannot have labels or guards; give them to its operation")
	}
	return r.Subject.Validate()
}

// ValidateLabel returns a CodeInvalidRequest problem if the label of a list is invalid.
func (r ListRequest) ValidateLabel() error {
	switch {
	case r.Label == "" && r.LabelValue == "":
		return nil
	case r.Label == "":
		return CheckLabelValue("", r.LabelValue)
	}
	return cmp.Or(CheckLabelName(r.Label), CheckLabelValue(r.Label, r.LabelValue))
}

// Repeat says that an operation has the same route and label as an earlier one with another key.
type Repeat struct {
	Of    ID // the earlier operation
	Cause RepeatCause
}

// RepeatCause is the likely reason why an operation was sent again with another key.
type RepeatCause string

// The causes, in the order in which they are considered.
const (
	RepeatAllowed      RepeatCause = "allowed"
	RepeatAfterDecline RepeatCause = "after_decline"
	RepeatAfterUnknown RepeatCause = "after_unknown"
	RepeatWhileRunning RepeatCause = "while_running"
	RepeatOtherAccount RepeatCause = "other_account"
	RepeatErased       RepeatCause = "erased"
	RepeatSameRequest  RepeatCause = "same_request"
	RepeatOtherRequest RepeatCause = "other_request"
)

var repeatTexts = map[RepeatCause]string{
	RepeatAllowed:      "An operator allowed another one after the earlier request.",
	RepeatAfterDecline: "The earlier request was declined, so this is probably a new try.",
	RepeatAfterUnknown: "The outcome of the earlier request was unknown, and the client retried with a new key.",
	RepeatWhileRunning: "The earlier request was still running: probably a second click, a reload, or a retry with a new key.",
	RepeatOtherAccount: "It comes from another account or login than the earlier request.",
	RepeatErased:       "One of the two requests was erased, so they cannot be compared.",
	RepeatSameRequest:  "The same request was sent again with a new key, perhaps because the response was lost.",
	RepeatOtherRequest: "It differs from the earlier request, so it may be a separate operation.",
}

// Text explains the cause to an operator.
func (c RepeatCause) Text() string { return repeatTexts[c] }

package onced

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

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

// Guards returns the guards that are set, OncePer first. s can be nil.
func (s *Subject) Guards() []Guard {
	return s.appendGuards(make([]Guard, 0, 2)) // The slice can stay on the caller's stack.
}

func (s *Subject) appendGuards(guards []Guard) []Guard {
	if s != nil && s.OncePer != (Guard{}) {
		guards = append(guards, s.OncePer)
	}
	if s != nil && s.OneAtATime != (Guard{}) {
		guards = append(guards, s.OneAtATime)
	}
	return guards
}

// IsGuarded reports whether s has a guard. s can be nil.
func (s *Subject) IsGuarded() bool {
	return s != nil && (s.OncePer != Guard{} || s.OneAtATime != Guard{})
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
		if err := firstError(CheckLabelName(name), CheckLabelValue(name, s.Labels[name])); err != nil {
			return err
		}
	}
	if a, b := s.OncePer, s.OneAtATime; a.Name != "" && a.Name == b.Name && a != b {
		return Problemf(CodeInvalidRequest, "once_per and one_at_a_time both have the name %.80q, but they differ; give one of them another name", a.Name)
	}
	return firstError(s.checkGuard("once_per", s.OncePer), s.checkGuard("one_at_a_time", s.OneAtATime))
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
	return firstError(checkLine(what, value, MaxLabelValue), Problemf(CodeInvalidRequest, "%s begins or ends with a space", what))
}

// checkLine returns a problem unless text consists of 1 to max bytes of UTF-8 without control characters.
func checkLine(what, text string, max int) error {
	switch {
	case text == "":
		return Problemf(CodeInvalidRequest, "%s is empty", what)
	case utf8.ValidString(text) && strings.ContainsFunc(text, func(c rune) bool { return c < 0x20 || c == 0x7F }):
		return Problemf(CodeInvalidRequest, "%s contains a control character", what)
	}
	return checkText(what, text, max)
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
	return firstError(CheckLabelName(r.Label), CheckLabelValue(r.Label, r.LabelValue))
}

package onced

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"regexp"
	"strings"
)

// In Subject.Labels, an erased value is erasedLabel, followed by four digests with dots between them. No request can
// have such a value, because it begins with a control character.
const erasedLabel = "\x7f"

// The positions of the digests. Those of guards are empty unless the guard uses the label.
const (
	indexDigest = iota // finds the record in the index of labels
	valueDigest        // says whether the label has a value
	oncePerDigest
	oneAtATimeDigest
)

var labelDigests = regexp.MustCompile(`^[0-9a-f]{16}\.[\w-]{24}(\.([\w-]{24})?){2}$`)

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

// digestOfValue returns what identifies a value, whether it is erased or not. It is stored, so it must never change.
func digestOfValue(value string) string {
	if digest, erased := storedDigest(value, valueDigest); erased {
		return digest
	}
	sum := sha256.Sum256([]byte("onced label v1\n" + LabelValue(value)))
	return base64.RawURLEncoding.EncodeToString(sum[:18])
}

// SameLabelValue reports whether two labels have the same value. Either can be erased.
func SameLabelValue(a, b string) bool {
	if strings.HasPrefix(a, erasedLabel) || strings.HasPrefix(b, erasedLabel) {
		return digestOfValue(a) == digestOfValue(b)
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
			b := []byte(erasedLabel + hex.EncodeToString(prefix[:]) + "." + digestOfValue(value))
			for _, g := range [...]Guard{s.OncePer, s.OneAtATime} {
				if b = append(b, '.'); g.Label == name {
					b = s.AppendDigest(b, g)
				}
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
	if g == s.OncePer {
		return storedDigest(s.Labels[g.Label], oncePerDigest)
	}
	return storedDigest(s.Labels[g.Label], oneAtATimeDigest)
}

// validateErased is like Validate for the subject of an erased item. s can be nil.
func (s *Subject) validateErased() error {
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

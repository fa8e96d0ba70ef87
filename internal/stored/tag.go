package stored

import "strings"

// A tag is TagMark and TagLength characters at the end of an owner. It corrects the fingerprint
// (docs/internals/fingerprints.md#tags).
const (
	TagMark   = "~"
	TagLength = 22 // 132 bits
)

// TagOf returns the tag at the end of an owner, or "".
func TagOf(owner string) string {
	if tag := owner[max(0, len(owner)-len(TagMark)-TagLength):]; len(tag) > TagLength && strings.HasPrefix(tag, TagMark) {
		return tag
	}
	return ""
}

// TagsDiffer reports whether both owners end with a tag, but not with the same one. Their requests then differ.
func TagsDiffer(a, b string) bool { return TagOf(a) != "" && TagOf(b) != "" && TagOf(a) != TagOf(b) }

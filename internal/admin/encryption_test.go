package admin

import (
	"slices"
	"strings"
	"testing"
)

// TestMembersWithDifferentKeys includes clusters that an earlier release has created with different key files.
func TestMembersWithDifferentKeys(t *testing.T) {
	member := func(first, inUse string) *MemberEncryption {
		return &MemberEncryption{Keys: []string{first}, InUse: []string{inUse}}
	}
	for _, tc := range []struct {
		name, current string
		members       [3]*MemberEncryption
		problem       bool
		plain         string // the members that write plain data
	}{
		{"a new cluster", "", [3]*MemberEncryption{member("a", "a"), member("a", "a"), member("a", "a")}, false, ""},
		{"created with a key for each", "", [3]*MemberEncryption{member("a", "a"), member("b", "b"), member("c", "c")}, true, ""},
		{"created with a plain node", "", [3]*MemberEncryption{member("a", "a"), member("a", "a"), nil}, false, "n3"},
		{"turning it on", "", [3]*MemberEncryption{member("a", ""), nil, nil}, false, "n1, n2, n3"},
		{"turning it on with two keys", "", [3]*MemberEncryption{member("a", ""), member("b", ""), nil}, true, "n1, n2, n3"},
		{"a rotation", "a", [3]*MemberEncryption{member("b", "a"), member("b", "a"), member("a", "a")}, false, ""},
		{"a rotation to two keys", "a", [3]*MemberEncryption{member("b", "a"), member("c", "a"), member("a", "a")}, true, ""},
	} {
		s := ClusterStatus{Encryption: &Encryption{Key: tc.current}}
		for i, name := range []string{"n1", "n2", "n3"} {
			s.Members = append(s.Members, Member{ID: name, Role: "follower", MemberInfo: MemberInfo{Encryption: tc.members[i]}})
		}
		s.assessEncryption()
		plain := ""
		if i := slices.IndexFunc(s.Encryption.Keys, func(k EncryptionKey) bool { return k.ID == "" }); i >= 0 {
			plain = strings.TrimPrefix(s.Encryption.Describe(s.Encryption.Keys[i]), "new data is NOT encrypted on ")
		}
		if len(s.Problems) > 0 != tc.problem || plain != tc.plain {
			t.Errorf("%s: got the problems %q, and plain data on %q", tc.name, s.Problems, plain)
		}
	}
}

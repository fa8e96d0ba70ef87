package doctor

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced/internal/admin"
)

func TestSummarize(t *testing.T) {
	for _, tc := range []struct {
		setting    string
		accepts    []string // of each member; it uses the first
		text, next string
	}{
		{admin.TrustSecret, []string{"a", "a"}, "all nodes accept only a", ""},
		{admin.TrustSecret, []string{"a", ""}, "n1 accepts only a; unknown for n2", ""},
		{admin.TrustSecret, []string{"b a", "a", "a"}, "n1 uses b, and also accepts a; n2 and n3 accept only a", "copy the same"},
		{admin.TrustSecret, []string{"b a", "b a", ""}, "n1 and n2 use b, and also accept a; unknown for n3", "start or upgrade n3"},
		{admin.TrustSecret, []string{"b a", "b a"}, "all nodes use b, and also accept a", "remove the old secret"},
		{admin.TrustAuthority, []string{"a b", "a b"}, "all nodes use a, and also accept b", ""},
		{admin.TrustAuthority, []string{"b a", "a b"}, "n1 uses b, and also accepts a; n2 uses a, and also accepts b", "give all nodes a certificate"},
	} {
		var members []admin.Member
		for i, text := range tc.accepts {
			members = append(members, admin.Member{ID: fmt.Sprint("n", i+1)})
			if ids := strings.Fields(text); len(ids) > 0 {
				members[i].Trust = &admin.Trust{Setting: tc.setting, Accepts: ids, Uses: ids[0]}
			}
		}
		if s, ok := SummarizeTrust(members); !ok || s.Text != tc.text || !strings.HasPrefix(s.Next, tc.next) || (s.Next == "") != (tc.next == "") {
			t.Errorf("%q: got %+v", tc.accepts, s)
		}
	}
	if s, ok := SummarizeTrust([]admin.Member{{ID: "n1"}}); ok {
		t.Errorf("cleartext: got %+v", s)
	}
}

package fsm_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
)

// TestAPITokenLimit verifies that a full list makes room only by dropping a token that has ended.
func TestAPITokenLimit(t *testing.T) {
	full := &fsm.APITokens{}
	for i := range admin.MaxAPITokens {
		full.List = append(full.List, admin.APIToken{Digest: admin.TokenDigest{byte(i >> 8), byte(i)}, Name: fmt.Sprint(i), State: admin.APITokenActive})
	}
	table := fsmtest.NewTable()
	table.PutMeta(fsm.Meta{APITokens: full})
	change := admin.APITokenChange{Create: &admin.APIToken{Digest: admin.TokenDigest{255}, Name: "new"}}
	for _, revoked := range [][]admin.TokenDigest{nil, {{0, 7}}} {
		change.Revoke = revoked
		if _, err := fsm.Step(table, 1, fsm.APITokensCommand(change)); err != nil {
			t.Fatal(err)
		}
		got := table.Meta().APITokens
		if added := got.Find(change.Create.Digest, 0) != nil; added != (revoked != nil) || got.Count(admin.APITokenActive, 0) != len(got.List) || len(got.List) != admin.MaxAPITokens {
			t.Errorf("after revoking %d: added %v, %d tokens", len(revoked), added, len(got.List))
		}
	}
}

func TestAPITokensEncoding(t *testing.T) {
	want := &fsm.APITokens{List: []admin.APIToken{{
		Digest: admin.TokenDigest{1}, Name: "n", Tenant: "t", Roles: []string{"a", "b"}, State: admin.APITokenRevoked,
		CreatedAt: 2, CreatedBy: "c", ExpiresAt: 3, RevokedAt: 4, RevokedBy: "r",
	}}}
	encoded := want.Append(nil)
	if got, err := fsm.DecodeAPITokens(encoded); err != nil || !cmp.Equal(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for n := 1; n < len(encoded); n++ {
		if _, err := fsm.DecodeAPITokens(encoded[:n]); !errors.Is(err, fsm.ErrCorrupt) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}

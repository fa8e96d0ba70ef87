package fsm

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

// APITokens contains the digests of the API's tokens. Like a Row, it is never modified, only replaced. A nil *APITokens is
// empty.
//
// A token stays after it has ended, so that a late copy of the command that created it has no effect.
type APITokens struct {
	List []admin.APIToken // by digest; no stored state is APITokenExpired
}

func (t *APITokens) list() []admin.APIToken {
	if t == nil {
		return nil
	}
	return t.List
}

func searchTokens(list []admin.APIToken, digest []byte) (int, bool) {
	return slices.BinarySearchFunc(list, digest, func(t admin.APIToken, d []byte) int { return slices.Compare(t.Digest[:], d) })
}

// Find returns a copy of the token with a digest at a time, or nil.
func (t *APITokens) Find(digest admin.TokenDigest, now onced.Instant) *admin.APIToken {
	if i, ok := searchTokens(t.list(), digest[:]); ok {
		return new(t.List[i].At(now))
	}
	return nil
}

// At returns the tokens at a time, oldest first.
func (t *APITokens) At(now onced.Instant) admin.APITokenList {
	l := admin.APITokenList{Now: now, Tokens: []admin.APIToken{}}
	for _, token := range t.list() {
		l.Tokens = append(l.Tokens, token.At(now))
	}
	slices.SortStableFunc(l.Tokens, func(a, b admin.APIToken) int { return cmp.Compare(a.CreatedAt, b.CreatedAt) })
	return l
}

// Count returns the number of tokens in a state at a time.
func (t *APITokens) Count(state admin.APITokenState, now onced.Instant) (n int) {
	for _, token := range t.list() {
		if token.At(now).State == state {
			n++
		}
	}
	return n
}

// Suspended returns the tokens for a new cluster that takes over the table. The table may lack the last revocations, so no
// token stays active.
func (t *APITokens) Suspended() *APITokens {
	if t == nil {
		return nil
	}
	list := slices.Clone(t.List)
	for i := range list {
		if list[i].State == admin.APITokenActive {
			list[i].State = admin.APITokenSuspended
		}
	}
	return &APITokens{list}
}

// APITokensCommand returns the command for a change of the tokens.
func APITokensCommand(change admin.APITokenChange) *command.Command {
	c := &command.ChangeAPITokens{Who: change.Who}
	if t := change.Create; t != nil {
		c.Create = &command.APIToken{Digest: t.Digest[:], Name: t.Name, Tenant: t.Tenant, Roles: t.Roles, ExpiresAtMs: int64(t.ExpiresAt)}
	}
	for _, digest := range change.Revoke {
		c.Revoke = append(c.Revoke, digest[:])
	}
	for _, digest := range change.Confirm {
		c.Confirm = append(c.Confirm, digest[:])
	}
	return &command.Command{Kind: &command.Command_ChangeApiTokens{ChangeApiTokens: c}}
}

func (x executor) changeAPITokens(c *command.ChangeAPITokens) {
	meta, now := x.Meta(), onced.Instant(x.now)
	list, changed := slices.Clone(meta.APITokens.list()), false
	for _, digest := range c.Revoke {
		if i, ok := searchTokens(list, digest); ok && list[i].State != admin.APITokenRevoked {
			list[i].State, list[i].RevokedAt, list[i].RevokedBy, changed = admin.APITokenRevoked, now, c.Who, true
		}
	}
	for _, digest := range c.Confirm {
		if i, ok := searchTokens(list, digest); ok && list[i].State == admin.APITokenSuspended {
			list[i].State, changed = admin.APITokenActive, true
		}
	}
	if longer, ok := addToken(list, c.Create, c.Who, now); ok {
		list, changed = longer, true
	}
	if changed {
		meta.APITokens = &APITokens{list}
		x.PutMeta(meta)
	}
}

// addToken returns list with a new token, or false if it has no room for it. c can be nil.
func addToken(list []admin.APIToken, c *command.APIToken, who string, now onced.Instant) ([]admin.APIToken, bool) {
	if _, exists := searchTokens(list, c.GetDigest()); exists || len(c.GetDigest()) != len(admin.TokenDigest{}) {
		return nil, false
	}
	oldest := -1 // of those that have ended
	for i, t := range list {
		switch live := t.At(now).Live(); {
		case live && t.Name == c.Name:
			return nil, false
		case !live && (oldest < 0 || t.CreatedAt < list[oldest].CreatedAt):
			oldest = i
		}
	}
	if len(list) >= admin.MaxAPITokens {
		if oldest < 0 {
			return nil, false
		}
		list = slices.Delete(list, oldest, oldest+1)
	}
	i, _ := searchTokens(list, c.Digest)
	return slices.Insert(list, i, admin.APIToken{
		Digest: admin.TokenDigest(c.Digest), Name: c.Name, Tenant: c.Tenant, Roles: c.Roles, State: admin.APITokenActive,
		CreatedAt: now, CreatedBy: who, ExpiresAt: onced.Instant(c.ExpiresAtMs),
	}), true
}

const apiTokensVersion = 1

// Append appends the encoding of t to b.
func (t *APITokens) Append(b []byte) []byte {
	return appendList(append(b, apiTokensVersion), t.list(), func(b []byte, t admin.APIToken) []byte {
		b = appendBytes(b, t.Digest[:])
		for _, text := range []string{t.Name, t.Tenant, string(t.State), t.CreatedBy, t.RevokedBy} {
			b = appendBytes(b, text)
		}
		return appendVarints(appendList(b, t.Roles, appendBytes), t.CreatedAt, t.ExpiresAt, t.RevokedAt)
	})
}

// DecodeAPITokens decodes the result of APITokens.Append. It does not retain b.
func DecodeAPITokens(b []byte) (*APITokens, error) {
	d := &decoder{b: b}
	version := d.byte()
	list := decodeList(d, func() (t admin.APIToken) {
		if digest := d.bytes(); len(digest) == len(t.Digest) {
			t.Digest = admin.TokenDigest(digest)
		} else {
			d.fail()
		}
		t.Name, t.Tenant, t.State, t.CreatedBy, t.RevokedBy = d.text(), d.text(), admin.APITokenState(d.text()), d.text(), d.text()
		t.Roles = decodeList(d, d.text)
		t.CreatedAt, t.ExpiresAt, t.RevokedAt = d.instant(), d.instant(), d.instant()
		return t
	})
	return &APITokens{list}, d.finish("API tokens", version, apiTokensVersion)
}

package fsm

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// APITokens contains the digests of the API's tokens. Like a Row, it is never modified, only replaced. A nil *APITokens is
// empty.
//
// A token stays after it has ended, so that a late copy of the command that created it has no effect.
type APITokens struct {
	List []admin.APIToken // by digest; no stored state is APITokenExpired
	// Services are the private services. They stay after their tokens have gone, so that a wrong replacement is refused.
	Services []string
}

// PrivateServices returns t.Services, which the caller must not modify.
func (t *APITokens) PrivateServices() []string {
	if t == nil {
		return nil
	}
	return t.Services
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
	return &APITokens{list, t.Services}
}

// APITokensCommand returns the command for a change of the tokens.
func APITokensCommand(change admin.APITokenChange) *command.Command {
	c := &command.ChangeAPITokens{Who: change.Who, AddService: change.AddService}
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
		meta.APITokens = &APITokens{list, meta.APITokens.PrivateServices()}
		x.PutMeta(meta)
	}
}

// addService adds a private service, unless a program of that name seems to have keys in the default service.
func (x executor) addService(name string) error {
	meta := x.Meta()
	services := meta.APITokens.PrivateServices()
	counts, err := x.Counts(name)
	hasToken := slices.ContainsFunc(meta.APITokens.list(), func(t admin.APIToken) bool {
		return (t.Tenant == name || t.Name == name) && t.At(onced.Instant(x.now)).Live()
	})
	hasRoutes := slices.ContainsFunc(meta.RouteList().Routes, func(s routelist.RouteState) bool { return s.Service == name && int64(s.LiveUntil) > x.now })
	if err == nil && counts.Keys == 0 && !hasToken && !hasRoutes && !slices.Contains(services, name) {
		meta.APITokens = &APITokens{meta.APITokens.list(), append(slices.Clone(services), name)}
		x.PutMeta(meta)
	}
	return err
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

const (
	apiTokensVersion = 1
	servicesVersion  = 2 // begins with the Services; it is used only if there is one
)

// Append appends the encoding of t to b.
func (t *APITokens) Append(b []byte) []byte {
	if services := t.PrivateServices(); len(services) > 0 {
		b = appendList(append(b, servicesVersion), services, appendBytes)
	} else {
		b = append(b, apiTokensVersion)
	}
	return appendList(b, t.list(), func(b []byte, t admin.APIToken) []byte {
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
	var services []string
	if version == servicesVersion {
		services = decodeList(d, d.text)
	}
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
	return &APITokens{list, services}, d.finish("API tokens", version, min(max(version, apiTokensVersion), servicesVersion))
}

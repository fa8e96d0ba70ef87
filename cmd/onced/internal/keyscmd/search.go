package keyscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/wire"
)

// maxMatches limits the records that a search lists.
const maxMatches = 20

// keySearch finds the records of a KEY argument that is not exactly the key of a record, such as the plain ID of a webhook.
type keySearch struct {
	keyArgument
	flags  *cli.ClusterFlags
	app    *cli.App
	parsed *kong.Context

	exact   onced.ID // what the command names, unless invalid is set
	invalid error    // why KEY is not a valid key; a key can still be derived from it

	matches     []onced.Record // without responses
	more        bool           // there can be more matches
	elsewhere   bool           // the matches are not in the tenant and scope of the command
	hashedScope string         // see admin.SearchResult
}

// search returns a search for the argument, or an error if it can be neither a key nor an ID.
func (k *keyArgument) search(flags *cli.ClusterFlags, a *cli.App, parsed *kong.Context) (*keySearch, error) {
	if err := flags.UseService(a); err != nil {
		return nil, err
	}
	exact, invalid := k.id(flags.Tenant)
	if invalid != nil && (admin.CheckSearchID(k.Key) != nil || onced.CheckScope(k.Scope) != nil) {
		return nil, invalid
	}
	return &keySearch{keyArgument: *k, flags: flags, app: a, parsed: parsed, exact: exact, invalid: invalid}, nil
}

// scope returns the scope that the command names, or nil.
func (s *keySearch) scope() *string {
	if s.Scope == "" && !cli.OnCommandLine(s.parsed, "scope") {
		return nil
	}
	return &s.Scope
}

// run searches the tenant and scope of the command and, if they have no match, everything that the token can read.
// Without allTenants, it stays in the command's tenant.
func (s *keySearch) run(ctx context.Context, allTenants bool) error {
	if cli.IsMarker(s.Scope) {
		return nil
	}
	err := s.find(ctx, s.scope(), false)
	if s.elsewhere = err == nil && len(s.matches) == 0; s.elsewhere {
		hashedScope := s.hashedScope
		err = s.find(ctx, nil, allTenants && !s.flags.Limits(s.app).OneTenant)
		if cli.HasStatus(err, http.StatusForbidden) { // The token has only one tenant.
			err = s.find(ctx, nil, false)
		}
		if s.scope() != nil {
			s.hashedScope = hashedScope
		}
	}
	if err != nil {
		return errors.Join(s.invalid, fmt.Errorf("a record may have this ID under another key or scope, but the search for it failed: %w", err))
	}
	return nil
}

// find adds the matches in a scope, or in all scopes if it is nil.
func (s *keySearch) find(ctx context.Context, scope *string, allTenants bool) error {
	flags := *s.flags
	query := url.Values{"id": {s.Key}, "limit": {strconv.Itoa(maxMatches + 1)}}
	if scope != nil {
		query.Set("scope", *scope)
	}
	if allTenants {
		query.Set("all_tenants", "true")
		flags.Tenant = ""
	}
	nodes, err := flags.NodeAPIs()
	for err == nil {
		var page admin.SearchResult
		if page, err = searchPage(ctx, nodes, query); err != nil {
			break
		}
		if page.HashedScope != "" {
			s.hashedScope = page.HashedScope
		}
		s.matches = append(s.matches, slices.DeleteFunc(page.Records, func(r onced.Record) bool { return r.Scope == protect.InternalScope })...)
		if s.more = len(s.matches) > maxMatches; s.more || page.NextCursor == "" {
			s.matches = s.matches[:min(len(s.matches), maxMatches)]
			break
		}
		query.Set("cursor", page.NextCursor)
	}
	return err
}

// searchPage returns a page from the first node that can search.
func searchPage(ctx context.Context, nodes []cli.NodeAPI, query url.Values) (page admin.SearchResult, err error) {
	for _, node := range nodes {
		var body json.RawMessage
		if err = node.CallWithin(ctx, cli.KeyTimeout, http.MethodGet, "/v1/search?"+query.Encode(), nil, &body); err == nil {
			return wire.DecodeSearch(body)
		}
		if cli.HasStatus(err, http.StatusForbidden) {
			break
		}
	}
	return page, err
}

// findDecided adds the keys of the ID that operators have recently released or deleted. Only operators and support staff
// can read them.
func (s *keySearch) findDecided(ctx context.Context, k cli.KeyClient) {
	if k.Limits().NoDecisions {
		return
	}
	page, _ := k.ListDecisions(ctx, admin.ListDecisionsRequest{AllTenants: !k.Limits().OneTenant, Limit: onced.MaxListLimit})
	matcher := stored.NewIDMatcher(s.Key)
	for _, d := range page.Decisions {
		listed := slices.ContainsFunc(s.matches, func(r onced.Record) bool { return r.ID == d.ID })
		if stored.NamesSource(d.Scope) && matcher.Matches(d.ID) && !listed && len(s.matches) < maxMatches {
			s.matches = append(s.matches, onced.Record{ID: d.ID})
		}
	}
}

// only returns the match if there is just one, and it cannot be the wrong one. The same Idempotency-Key in another tenant
// is the operation of another customer. But the sender of a webhook has no tenant that an operator would know.
func (s *keySearch) only() (onced.ID, bool) {
	if len(s.matches) != 1 {
		return onced.ID{}, false
	}
	id := s.matches[0].ID
	scope, tenant := s.scope(), s.flags.Tenant
	return id, !s.elsewhere || stored.NamesSource(id.Scope) && (scope == nil || *scope == id.Scope) && (tenant == "" || tenant == id.Tenant)
}

// notFound returns the error for a search that found no single record. It prints a command for each match.
func (s *keySearch) notFound(missing error) error {
	switch {
	case len(s.matches) > 0:
	case s.hashedScope != "":
		return errors.Join(s.invalid, fmt.Errorf("a record may exist if KEY is only one part of a key: the scope %s has keys that are stored as digests; "+
			"to find those, pass all parts as KEY, with a space between them", cli.ShellQuote(s.hashedScope)))
	case s.invalid != nil:
		return fmt.Errorf("no key was derived from this ID, and %w", s.invalid)
	default:
		return fmt.Errorf("%w. %s", suggestFlag(missing), admin.NoRecord)
	}
	for _, r := range s.matches {
		s.printMatch(s.app.Stderr, r)
	}
	if s.more {
		return fmt.Errorf("more than %d records have this ID; run one of the commands above, or add --tenant and --scope", maxMatches)
	}
	return errors.New("no record has exactly this key, scope, and tenant, but the ID was found; run the command above for the record that you mean")
}

// refuseGuess returns an error unless the command names a record exactly, because a command that changes a record never
// chooses one. If keep is not nil, it selects the matches that count, and a missing record without any is no error.
func (s *keySearch) refuseGuess(ctx context.Context, k cli.KeyClient, keep func(onced.Record) bool) error {
	missing := s.invalid
	if missing == nil {
		if _, missing = k.Get(ctx, onced.GetRequest{ID: s.exact}); onced.CodeOf(missing) != onced.CodeKeyNotFound {
			return missing
		}
	}
	if err := s.run(ctx, true); err != nil {
		return err
	}
	s.matches = slices.DeleteFunc(s.matches, func(r onced.Record) bool { return r.State == onced.StateAbsent })
	if keep != nil && s.invalid == nil {
		if s.matches = slices.DeleteFunc(s.matches, func(r onced.Record) bool { return !keep(r) }); len(s.matches) == 0 {
			return nil
		}
	}
	s.noteRemembered(ctx, k)
	return s.notFound(missing)
}

// printMatch describes a record, and prints the command with its exact key, scope, and tenant.
func (s *keySearch) printMatch(w io.Writer, r onced.Record) {
	words := []string{"onced", s.parsed.Selected().Path()}
	var seen []*kong.Flag
	for _, p := range s.parsed.Path {
		if f := p.Flag; f != nil && !p.Resolved && !slices.Contains(seen, f) && !slices.Contains([]string{"tenant", "scope", "token"}, f.Name) {
			words, seen = append(words, flagWords(f.Name, f.Target)...), append(seen, f)
		}
	}
	words = append(words, "--tenant="+cli.ShellQuote(r.Tenant), "--scope="+cli.ShellQuote(r.Scope))
	if strings.HasPrefix(string(r.Key), "-") {
		words = append(words, "--")
	}
	state := admin.ResultOf(r)
	if r.State == onced.StateAbsent {
		state = "no record now, but a history"
	} else if route := routeOf(r); route != "" {
		state += ", " + route
	}
	fmt.Fprintf(w, "%s\n%s %s\n", cli.ShellComment(state), strings.Join(words, " "), cli.ShellQuote(string(r.Key)))
}

// flagWords returns a flag as it is typed in a shell.
func flagWords(name string, value reflect.Value) (words []string) {
	switch value = reflect.Indirect(value); {
	case value.Kind() == reflect.Slice:
		for i := range value.Len() {
			words = append(words, flagWords(name, value.Index(i))...)
		}
		return words
	case value.Kind() == reflect.Bool && value.Bool():
		return []string{"--" + name}
	}
	return []string{"--" + name + "=" + cli.ShellQuote(fmt.Sprint(value))}
}

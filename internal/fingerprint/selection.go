package fingerprint

import (
	"fmt"
	"slices"
	"strings"
)

// selection says which fields of a form or a query are compared. The zero value selects all.
type selection struct {
	names []string
	only  bool // names are the fields to compare, not those to ignore
}

func (s selection) any() bool { return len(s.names) > 0 }

// lists reports whether the selection names the field.
func (s selection) lists(f FormField) bool { return slices.Contains(s.names, f.Name) }

// apply removes the fields that are not compared. A form that has none of the only fields stays whole, so that a mistyped
// name cannot make all requests equal.
func (s selection) apply(form Form) Form {
	if !slices.ContainsFunc(form, s.lists) {
		return form
	}
	return slices.DeleteFunc(form, func(f FormField) bool { return s.lists(f) != s.only })
}

// applyToQuery is apply for a query as it was sent. It also reports whether the query has a field that s names.
func (s selection) applyToQuery(raw string) (query string, named bool) {
	if !s.any() {
		return raw, false
	}
	form, _ := ParseQuery([]byte(raw)) // too many parameters are compared whole
	if !slices.ContainsFunc(form, s.lists) {
		return raw, false
	}
	var pairs []string
	for _, f := range s.apply(form) {
		pairs = append(pairs, string(f.content))
	}
	return strings.Join(pairs, "&"), true
}

// selectParts compiles Options.OnlyFields if only is set, and otherwise Options.IgnoreFields.
func (d *Digester) selectParts(list []string, only bool) (err error) {
	names := map[PartKind][]string{}
	for _, text := range list {
		part, err := ParseField(text)
		if err != nil {
			return err
		}
		names[part.Kind] = append(names[part.Kind], part.Name)
	}
	for kind := range names {
		names[kind] = slices.Compact(slices.Sorted(slices.Values(names[kind]))) // their order does not matter
	}
	d.query, d.form = selection{names[InQuery], only}, selection{names[InForm], only}
	switch {
	case only:
		d.onlyHeaders, d.onlyPath = names[InHeader], names[InPath] != nil
		d.onlyHead = names[InBody] == nil && names[InForm] == nil
		if names[InBody] != nil {
			d.only, err = ParseFields(names[InBody])
		}
	case names[InHeader] != nil:
		err = fmt.Errorf("header:%s is compared only if headers or only_fields lists it; remove it here", names[InHeader][0])
	default:
		d.ignore, _, err = parsePointers(names[InBody], ignored)
	}
	return err
}

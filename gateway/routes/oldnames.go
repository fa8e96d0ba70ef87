package routes

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"go.yaml.in/yaml/v3"
)

// An option that earlier releases spelled differently has that name in the tag "was". Both names set the same field, so
// nothing that a gateway stores or announces depends on the spelling.

// The policy for unknown outcomes that uses the route's lookup has two names, too. A decoded Route has the old one, because
// onced doctor compares a digest of the routes between releases.
const (
	policyLookup    = "lookup"
	oldPolicyLookup = "probe"
)

// OldName returns the name that an option of the gateway or of a route had in earlier releases, or "" if it had no other.
func OldName(option string) string {
	for _, block := range []reflect.Type{reflect.TypeFor[Config](), reflect.TypeFor[Route]()} {
		for f := range block.Fields() {
			if f.Tag.Get("yaml") == option {
				return f.Tag.Get("was")
			}
		}
	}
	return ""
}

// UnmarshalYAML accepts the old names of options, and lets lookup imply on_unknown: lookup. The old name probe implies
// nothing, because that would change what existing files do.
func (r *Route) UnmarshalYAML(unmarshal func(any) error) error {
	lines, err := unmarshalOptions(unmarshal, r)
	if err != nil {
		return err
	}
	hasLookup := lines["lookup"] > 0 && r.Probe != ""
	switch policy := r.OnUnknown; {
	case policy == policyLookup, policy == "" && hasLookup:
		r.OnUnknown = oldPolicyLookup
	case hasLookup && (policy == "hold" || policy == "retry"):
		return errorAt(lines["lookup"], "lookup has no effect with on_unknown: %s; remove one of them", policy)
	}
	return nil
}

// unmarshalOptions decodes a block into the struct that v points to, without its UnmarshalYAML method. Each option can have
// either of its names. It returns the line of each name in the block.
func unmarshalOptions(unmarshal func(any) error, v any) (lines map[string]int, _ error) {
	var block map[yamlNode]yamlNode
	_ = unmarshal(&block) // The second call reports the errors.
	lines = map[string]int{}
	for name := range block {
		if name.node != nil {
			lines[name.node.Value] = max(lines[name.node.Value], name.node.Line)
		}
	}
	fields := slices.Collect(reflect.TypeOf(v).Elem().Fields())
	for i, f := range fields {
		switch name, old := f.Tag.Get("yaml"), f.Tag.Get("was"); {
		case old == "" || lines[old] == 0:
		case lines[name] > 0:
			return nil, errorAt(lines[old], "%s is the old name of %s, which line %d sets too; remove one of them", old, name, lines[name])
		default:
			fields[i].Tag = reflect.StructTag(fmt.Sprintf("yaml:%q", old))
		}
	}
	return lines, unmarshal(reflect.ValueOf(v).Convert(reflect.PointerTo(reflect.StructOf(fields))).Interface())
}

// errorAt returns an error after which the decoder continues, as it does after its own.
func errorAt(line int, format string, args ...any) error {
	return &yaml.TypeError{Errors: []string{fmt.Sprintf("line %d: %s", line, fmt.Sprintf(format, args...))}}
}

// onUnknown returns the route's policy for unknown outcomes by its present name, or def if the route has none.
func (r *Route) onUnknown(def string) string {
	if r.OnUnknown == oldPolicyLookup {
		return policyLookup
	}
	return cmp.Or(r.OnUnknown, def)
}

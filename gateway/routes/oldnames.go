package routes

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The policy for unknown outcomes that uses the route's lookup is called lookup in a file. A decoded Route has its old
// name, because onced doctor compares a digest of the routes between releases.
const (
	policyLookup    = "lookup"
	oldPolicyLookup = "probe"
)

// A renaming is an option's old name, which is refused, and the name to use instead.
type renaming struct {
	old, present string
	warning      string // ends the error, if renaming can change what the file does
}

var (
	renamedInGateway = []renaming{
		{old: "tenant", present: "account"},
		{old: "probe_headers", present: "lookup_headers"},
	}
	renamedInRoute = []renaming{
		{old: "probe", present: "lookup", warning: "; if the route has neither on_unknown: probe nor on_unknown: lookup, " +
			"this lookup was unused and renaming turns it on, so remove the line to leave it off"},
		{old: "probe_after", present: "lookup_after"},
		{old: "probe_by_account", present: "lookup_by_account"},
	}
)

// optionName returns the name of a field's option.
func optionName(f reflect.StructField) string { return f.Tag.Get("yaml") }

// A yamlBlock contains the names and values of a block of options, including the merged ones.
type yamlBlock map[yamlNode]yamlNode

// line returns the last line in which the block has the name, or 0.
func (b yamlBlock) line(name string) (line int) {
	for key := range b {
		if key.node != nil && key.node.Value == name {
			line = max(line, key.node.Line)
		}
	}
	return line
}

// refuseOldNames returns an error if the block has one of the old names.
func (b yamlBlock) refuseOldNames(renamed []renaming) error {
	for _, r := range renamed {
		if line := b.line(r.old); line > 0 {
			return errorAt(line, "%s is no longer accepted; rename it to %s%s", r.old, r.present, r.warning)
		}
	}
	return nil
}

// unmarshalOptions decodes the gateway block. An old name gets an error that contains the present one.
func (c *Config) unmarshalOptions(unmarshal func(any) error) error {
	var gateway yamlBlock
	var inner struct {
		Routes []yamlBlock         `yaml:"routes"`
		Others map[string]yamlNode `yaml:",inline"`
	}
	_, _ = unmarshal(&gateway), unmarshal(&inner)                                         // The last call reports the errors.
	routes := slices.DeleteFunc(inner.Routes, func(b yamlBlock) bool { return b == nil }) // The decoder skips empty items.

	if err := gateway.refuseOldNames(renamedInGateway); err != nil {
		return err
	}
	for _, route := range routes {
		if err := route.refuseOldNames(renamedInRoute); err != nil {
			return err
		}
	}
	type plain Config
	if err := unmarshal((*plain)(c)); err != nil {
		return err
	}
	for i, written := range routes {
		if err := c.Routes[i].implyPolicy(written); err != nil {
			return err
		}
	}
	return nil
}

// implyPolicy lets the option lookup imply on_unknown: lookup. written is the route's block in the file.
func (r *Route) implyPolicy(written yamlBlock) error {
	hasLookup := r.Probe != ""
	switch policy := r.OnUnknown; {
	case strings.EqualFold(policy, oldPolicyLookup):
		return errorAt(written.line("on_unknown"), "on_unknown: probe is no longer accepted; change it to on_unknown: lookup")
	case policy == policyLookup, policy == "" && hasLookup:
		r.OnUnknown = oldPolicyLookup
	case hasLookup && (policy == "hold" || policy == "retry"):
		return errorAt(written.line("lookup"), "lookup has no effect with on_unknown: %s; remove one of them", policy)
	}
	return nil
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

package routes

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"go.yaml.in/yaml/v3"
)

// An option that has been renamed has its present name in the tag "now". The tag "yaml" keeps the old one, so Go programs
// write and read the same files as with earlier releases. Both names set the same field, so nothing that a gateway stores
// or announces depends on the spelling.

// The policy for unknown outcomes that uses the route's lookup has two names, too. A decoded Route has the old one, because
// onced doctor compares a digest of the routes between releases.
const (
	policyLookup    = "lookup"
	oldPolicyLookup = "probe"
)

// optionName returns the present name of a field's option.
func optionName(f reflect.StructField) string { return cmp.Or(f.Tag.Get("now"), f.Tag.Get("yaml")) }

// A yamlBlock contains the names and values of a block of options, including the merged ones.
type yamlBlock map[yamlNode]yamlNode

// named returns the nodes in which the block has the name.
func (b yamlBlock) named(name string) (nodes []*yaml.Node) {
	for key := range b {
		if key.node != nil && key.node.Value == name {
			nodes = append(nodes, key.node)
		}
	}
	return nodes
}

// line returns the last line in which the block has the name, or 0.
func (b yamlBlock) line(name string) (line int) {
	for _, node := range b.named(name) {
		line = max(line, node.Line)
	}
	return line
}

// findRenamed adds the present names in a block of the type t to oldNames.
func (b yamlBlock) findRenamed(t reflect.Type, oldNames map[*yaml.Node]string) error {
	for f := range t.Fields() {
		name, old := optionName(f), f.Tag.Get("yaml")
		if name == old {
			continue
		}
		for _, node := range b.named(name) {
			if b.line(old) > 0 {
				return errorAt(b.line(old), "%s is the old name of %s, which line %d sets too; remove one of them", old, name, b.line(name))
			}
			oldNames[node] = old
		}
	}
	return nil
}

// unmarshalOptions decodes the gateway block, in which each option can have either of its names.
func (c *Config) unmarshalOptions(unmarshal func(any) error) error {
	var gateway yamlBlock
	var inner struct {
		Routes []yamlBlock         `yaml:"routes"`
		Others map[string]yamlNode `yaml:",inline"`
	}
	_, _ = unmarshal(&gateway), unmarshal(&inner)                                         // The last call reports the errors.
	routes := slices.DeleteFunc(inner.Routes, func(b yamlBlock) bool { return b == nil }) // The decoder skips empty items.

	oldNames := map[*yaml.Node]string{}
	err := gateway.findRenamed(reflect.TypeFor[Config](), oldNames)
	for _, route := range routes {
		err = cmp.Or(err, route.findRenamed(reflect.TypeFor[Route](), oldNames))
	}
	if err != nil {
		return err
	}
	swapNames := func() {
		for node, other := range oldNames {
			node.Value, oldNames[node] = other, node.Value
		}
	}
	type plain Config
	swapNames()
	err = unmarshal((*plain)(c))
	swapNames()
	for i := 0; i < len(routes) && err == nil; i++ {
		err = c.Routes[i].implyPolicy(routes[i].line("lookup"))
	}
	return err
}

// implyPolicy lets the option lookup imply on_unknown: lookup. line is 0 if the route lacks that name. The old name probe
// implies nothing, because that would change what existing files do.
func (r *Route) implyPolicy(line int) error {
	hasLookup := line > 0 && r.Probe != ""
	switch policy := r.OnUnknown; {
	case policy == policyLookup, policy == "" && hasLookup:
		r.OnUnknown = oldPolicyLookup
	case hasLookup && (policy == "hold" || policy == "retry"):
		return errorAt(line, "lookup has no effect with on_unknown: %s; remove one of them", policy)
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

package config

import (
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/usertext"
)

// spellings contains the settings that people write in several ways, with the function that returns the clean one.
var spellings = map[string]func(string) string{
	"match": CleanRequest, "lookup": CleanRequest, "authorize": cleanAuthorize, "account": cleanSource,
	"key": strings.ToLower, "scope": strings.ToLower, "contract": strings.ToLower, "on_unknown": strings.ToLower,
	"mode": strings.ToLower, "body": strings.ToLower,
}

// CleanRequest turns "post  /charge" into "POST /charge".
func CleanRequest(text string) string {
	if words := strings.Fields(text); len(words) == 2 && !strings.Contains(words[0], "/") {
		return strings.ToUpper(words[0]) + " " + words[1]
	}
	return text
}

// cleanAuthorize is CleanRequest, but also turns "OFF" and "false" into "off".
func cleanAuthorize(text string) string {
	if strings.EqualFold(text, "off") || strings.EqualFold(text, "false") {
		return "off"
	}
	return CleanRequest(text)
}

// cleanSource turns "Header:X-Account" into "header:X-Account".
func cleanSource(text string) string {
	kind, _, _ := strings.Cut(text, ":")
	return strings.ToLower(kind) + text[len(kind):]
}

// clearIfOff removes the settings that are written as off, which is how the help shows their default.
func clearIfOff(settings ...*string) {
	for _, s := range settings {
		if strings.EqualFold(*s, "off") {
			*s = ""
		}
	}
}

// cleanLevel turns "WARNING" into "warn".
func cleanLevel(level string) string {
	if level = strings.ToLower(level); level == "warning" {
		return "warn"
	}
	return level
}

// speller rewrites the values of a document in their clean form, so that all later code sees only that one. It leaves
// what it does not understand to the errors of the decoder.
type speller struct{ seen map[visit]bool }

// visit ends the recursion, because aliases can repeat a node many times, or contain themselves.
type visit struct {
	node *yaml.Node
	into reflect.Type
}

// clean rewrites a node that will be decoded into a value of type t.
func (s speller) clean(node *yaml.Node, t reflect.Type) error {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if s.seen[visit{node, t}] {
		return nil
	}
	s.seen[visit{node, t}] = true
	switch node.Kind {
	case yaml.AliasNode:
		if node.Alias.Kind != yaml.ScalarNode {
			return s.clean(node.Alias, t)
		}
		*node = *node.Alias // Change a copy, because a setting of another type can use the same anchor.
		return cleanScalar(node, t)
	case yaml.ScalarNode:
		return cleanScalar(node, t)
	case yaml.MappingNode:
		return s.cleanBlock(node, t)
	}
	if t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	for _, item := range node.Content {
		if err := s.clean(item, t); err != nil {
			return err
		}
	}
	return nil
}

func (s speller) cleanBlock(node *yaml.Node, t reflect.Type) error {
	if t.Kind() == reflect.Slice { // Some lists can be written as their only item.
		t = t.Elem()
	}
	var kept []*yaml.Node
	for pair := range slices.Chunk(node.Content, 2) {
		name, value := pair[0].Value, pair[1]
		// Templates write null for a setting that is not set. Without routes, nothing would be protected.
		if value.ShortTag() == "!!null" && value.Value != "" && name != "routes" {
			continue
		}
		kept = append(kept, pair...)
		field, ok := fieldNamed(t, name)
		if !ok {
			continue
		}
		if strings.HasSuffix(field.Tag.Get("placeholder"), ",...") {
			joinList(value)
		}
		if slices.Contains(statusLists, name) {
			cleanJSONValues(value)
		}
		if err := s.clean(value, field.Type); err != nil {
			return err
		}
		if kind := field.Tag.Get("placeholder"); (kind == "FILE" || kind == "DIR") && strings.ContainsFunc(value.Value, unicode.IsControl) {
			return fmt.Errorf("line %d: the path has a control character; %s", value.Line, backslashAdvice)
		}
		if spell := spellings[name]; spell != nil && value.Kind == yaml.ScalarNode {
			if clean := spell(value.Value); clean != value.Value {
				value.SetString(clean) // It may have been a boolean.
			}
		}
	}
	node.Content = kept
	return nil
}

// fieldNamed returns the field of t for a name in the file. The field of a merge key has the type t itself.
func fieldNamed(t reflect.Type, name string) (reflect.StructField, bool) {
	if t.Kind() != reflect.Struct {
		return reflect.StructField{}, false
	}
	for field := range t.Fields() {
		tag, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if name == cmp.Or(tag, strings.ToLower(field.Name)) {
			return field, true
		}
	}
	return reflect.StructField{Type: t}, name == "<<"
}

var (
	leadingZeros = regexp.MustCompile(`^0+(\d+)$`) // Parsers would take the number for an octal one.
	thousands    = regexp.MustCompile(`^[1-9]\d{0,2}\.000$`)
)

func cleanScalar(node *yaml.Node, t reflect.Type) error {
	switch kind := t.Kind(); {
	case node.ShortTag() == "!!null":
	case t == reflect.TypeFor[time.Duration]():
		d, err := usertext.ParseDuration(node.Value)
		if err != nil {
			return fmt.Errorf("line %d: %w", node.Line, err)
		}
		node.SetString(d.String())
	case node.Value != "" && (kind == reflect.Bool || kind == reflect.Float64 || t == reflect.TypeFor[Count]()):
		if thousands.MatchString(node.Value) {
			return fmt.Errorf("line %d: the point in %s can separate thousands or decimals; leave it out, or leave out the zeros", node.Line, node.Value)
		}
		node.Tag, node.Style, node.Value = "", 0, leadingZeros.ReplaceAllString(node.Value, "$1") // without its quotes
	}
	return nil
}

// statusLists are the options of pays that list values of a JSON field.
var statusLists = []string{"paid", "unpaid", "failed", "pending"}

// cleanJSONValues rewrites booleans and null in a list as their text in JSON. The decoder would leave out null.
func cleanJSONValues(list *yaml.Node) {
	for _, item := range list.Content {
		switch tag := item.ShortTag(); {
		case item.Kind != yaml.ScalarNode:
		case tag == "!!bool":
			item.SetString(strings.ToLower(item.Value))
		case tag == "!!null" && item.Value != "":
			item.SetString("null")
		}
	}
}

// joinList rewrites a list as one text with commas. A block, such as n1: HOST:PORT, becomes NAME=VALUE.
func joinList(node *yaml.Node) {
	items, ok := listItems(node)
	if ok && node.Kind != yaml.ScalarNode {
		*node = yaml.Node{Line: node.Line}
		node.SetString(strings.Join(items, ","))
	}
}

func listItems(node *yaml.Node) (items []string, ok bool) {
	isText := func(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() != "!!null" }
	switch node.Kind {
	case yaml.MappingNode:
		for pair := range slices.Chunk(node.Content, 2) {
			if !isText(pair[1]) {
				return nil, false
			}
			items = append(items, pair[0].Value+"="+pair[1].Value)
		}
	case yaml.SequenceNode:
		for _, item := range node.Content {
			more, ok := listItems(item)
			if !ok || len(more) != 1 {
				return nil, false
			}
			items = append(items, more...)
		}
	default:
		return []string{node.Value}, isText(node)
	}
	return items, true
}

package httpapi

import (
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// node is a part of the OpenAPI description.
type node = map[string]any

// description is the parsed OpenAPI description.
type description struct {
	root     node
	byID     map[string]described
	patterns map[string]*regexp.Regexp // those that were used
}

func readDescription() (description, error) {
	d := description{patterns: map[string]*regexp.Regexp{}}
	if err := yaml.Unmarshal(openAPI, &d.root); err != nil {
		return d, err
	}
	d.byID = d.operations()
	return d, nil
}

func (d description) pattern(text string) *regexp.Regexp {
	if d.patterns[text] == nil {
		d.patterns[text] = regexp.MustCompile(text)
	}
	return d.patterns[text]
}

// follow returns what n refers to, or n itself.
func (d description) follow(n node) node {
	ref, ok := n["$ref"].(string)
	if !ok {
		return n
	}
	at := d.root
	for step := range strings.SplitSeq(strings.TrimPrefix(ref, "#/"), "/") {
		next, ok := at[step].(node)
		if !ok {
			panic("the description refers to nothing: " + ref)
		}
		at = next
	}
	return d.follow(at)
}

// check returns an error if the value does not match the schema. Unlike in JSON Schema, members that are
// not described are errors.
func (d description) check(schema node, value any) error {
	if variants := d.variants(schema); variants != nil {
		if err := d.checkAny(variants, value); err != nil {
			return err
		}
	}
	properties, required := map[string][]node{}, []string{}
	for _, part := range d.parts(schema) {
		if err := d.checkPlain(part, value); err != nil {
			return err
		}
		if items, ok := part["items"].(node); ok {
			for i, item := range value.([]any) {
				if err := d.check(items, item); err != nil {
					return fmt.Errorf("[%d] %w", i, err)
				}
			}
		}
		for _, name := range list(part["required"]) {
			required = append(required, name.(string))
		}
		if described, ok := part["properties"].(node); ok {
			for name, property := range described {
				properties[name] = append(properties[name], property.(node))
			}
		}
	}
	object, ok := value.(map[string]any)
	if !ok || len(properties) == 0 {
		return nil
	}
	for _, name := range required {
		if _, there := object[name]; !there {
			return fmt.Errorf("lacks %s", name)
		}
	}
	for name, member := range object {
		if properties[name] == nil {
			return fmt.Errorf("has %s, which is not described", name)
		}
		for _, property := range properties[name] {
			if err := d.check(property, member); err != nil {
				return fmt.Errorf(".%s %w", name, err)
			}
		}
	}
	return nil
}

// variants returns the exact forms of a schema, or nil. They can stand beside a reference.
func (d description) variants(schema node) []any {
	return slices.Concat(list(schema["x-variants"]), list(d.follow(schema)["x-variants"]))
}

// checkAny returns an error unless the value matches one of the schemas.
func (d description) checkAny(schemas []any, value any) error {
	var errs []string
	for _, schema := range schemas {
		err := d.check(schema.(node), value)
		if err == nil {
			return nil
		}
		errs = append(errs, err.Error())
	}
	return fmt.Errorf("is none of: %s", strings.Join(errs, "; "))
}

// choicesOf returns the values that a schema allows in this release, or nil if it does not list them.
func choicesOf(schema node) []any {
	return slices.Concat(list(schema["enum"]), list(schema["x-extensible-enum"]))
}

// parts returns schema and what its allOf adds to it.
func (d description) parts(schema node) []node {
	schema = d.follow(schema)
	parts := []node{schema}
	for _, part := range list(schema["allOf"]) {
		parts = append(parts, d.parts(part.(node))...)
	}
	return parts
}

func list(v any) []any {
	l, _ := v.([]any)
	return l
}

// checkPlain compares a value other than an object or an array with its schema.
func (d description) checkPlain(schema node, value any) error {
	if kind, ok := schema["type"].(string); ok && !isOf(kind, value) {
		return fmt.Errorf("is %v: expected %s", value, kind)
	}
	if constant, ok := schema["const"]; ok && !reflect.DeepEqual(constant, value) {
		return fmt.Errorf("is %v: expected %v", value, constant)
	}
	if choices := choicesOf(schema); choices != nil && !slices.Contains(choices, value) {
		return fmt.Errorf("is %v: expected one of %v", value, choices)
	}
	if pattern, ok := schema["pattern"].(string); ok && !d.pattern(pattern).MatchString(value.(string)) {
		return fmt.Errorf("is %q: expected %s", value, pattern)
	}
	if schema["format"] == "date-time" && !d.pattern(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z$`).MatchString(value.(string)) {
		return fmt.Errorf("is %q: expected a time in UTC with milliseconds", value)
	}
	if n, ok := value.(float64); ok && (n < number(schema["minimum"], math.Inf(-1)) || n > number(schema["maximum"], math.Inf(1))) {
		return fmt.Errorf("is %v: out of bounds", n)
	}
	if s, ok := value.(string); ok && float64(len(s)) > number(schema["maxLength"], math.Inf(1)) {
		return fmt.Errorf("has %d bytes: too long", len(s))
	}
	return nil
}

func isOf(kind string, value any) bool {
	switch v := value.(type) {
	case map[string]any:
		return kind == "object"
	case []any:
		return kind == "array"
	case string:
		return kind == "string"
	case bool:
		return kind == "boolean"
	case float64:
		return kind == "number" || kind == "integer" && v == math.Trunc(v)
	}
	return false
}

// number returns a number in the description, or otherwise if it is missing.
func number(v any, otherwise float64) float64 {
	switch n := v.(type) {
	case int:
		return float64(n)
	case int64:
		return float64(n)
	case uint64:
		return float64(n)
	case float64:
		return n
	}
	return otherwise
}

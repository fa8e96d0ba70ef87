package httpapi

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/internal/wire"
)

// This file keeps out of openapi.yaml what breaks the clients of openapi-generator. e2e/generated runs those clients.

// TestOpenAPIForGenerators verifies the calls, and every schema that they use.
func TestOpenAPIForGenerators(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range d.byID {
		if !o.open && !slices.ContainsFunc(o.params, func(p node) bool { return p["name"] == wire.ClusterHeader }) {
			t.Errorf("%s lacks the parameter %s", o.id, wire.ClusterHeader)
		}
		for _, p := range o.params {
			d.lint(t, inParameter, o.id+" "+p["name"].(string), p["schema"].(node))
		}
		if o.body != nil {
			d.lint(t, inRequest, o.id+" request", o.body)
		}
		results := map[string]bool{}
		for status, answer := range o.answers {
			content, _ := answer["content"].(node)
			for _, media := range content {
				schema := media.(node)["schema"].(node)
				d.lint(t, inResponse, o.id+" "+status, schema)
				if strings.HasPrefix(status, "2") {
					results[cmp.Or(nameOf(schema), status)] = true
				} else if nameOf(schema) != "Problem" {
					t.Errorf("%s %s: the error gets a type of its own; use Problem and x-codes", o.id, status)
				}
			}
		}
		if len(results) > 1 {
			t.Errorf("%s: a generated method returns only one of %v; use one schema with x-variants", o.id, slices.Sorted(maps.Keys(results)))
		}
	}
	schemas := d.follow(node{"$ref": "#/components/schemas"})
	for name, schema := range schemas {
		if nameOf(schema.(node)) != "" {
			t.Errorf("%s: clients lack the type of a schema that is only a reference", name)
		}
		if schemas["New"+name] != nil {
			t.Errorf("New%s: in Go, that is the name of the constructor of %[1]s", name)
		}
		for key, field := range d.fieldsOf(schema.(node)) {
			if value := field.(node)["const"]; value == true || value == false {
				t.Errorf("%s.%s: a constant boolean does not compile in Java", name, key)
			}
		}
	}
	for name, field := range d.fieldsOf(node{"$ref": "#/components/schemas/Operation"}) {
		if field := d.follow(field.(node)); field["items"] != nil || field["properties"] == nil && field["additionalProperties"] != nil {
			t.Errorf("Operation.%s: Java sends an empty list or map in every operation, but only some accept the field", name)
		}
	}
}

// place is where a call uses a schema.
type place int

const (
	inParameter place = iota
	inRequest
	inResponse
)

// lint reports the faults of a schema and of those within it.
func (d description) lint(t *testing.T, where place, path string, schema node) {
	s := maps.Clone(d.follow(schema))
	maps.Copy(s, schema)
	has := func(keys ...string) bool {
		return slices.ContainsFunc(keys, func(key string) bool { return s[key] != nil })
	}
	forbid := func(found bool, why string) {
		if found {
			t.Errorf("%s: %s", path, why)
		}
	}
	isSmall := number(s["maximum"], math.Inf(1)) <= math.MaxInt32 || strings.HasSuffix(path, ".status")
	// Another client may have stored any value as a checkpoint, and an import takes the items of an export.
	mayBeAny := nameOf(schema) == "Checkpoint" && (where == inResponse || strings.HasPrefix(path, "import "))

	forbid(has("oneOf", "anyOf") || list(s["type"]) != nil, "a union may not compile; use x-variants or x-also-accepts")
	forbid(!has("type", "allOf", "properties") && !mayBeAny, "clients send null for an unset value without a type")
	forbid(s["type"] == "integer" && s["format"] != "int64" && !isSmall, "an integer has 32 bits without the format int64")
	forbid(s["type"] == "number" && s["format"] != "double", "a number has 32 bits without the format double")
	forbid(has("format") && has("pattern"), "Python applies the pattern to the parsed value")
	forbid(has("default") && where != inParameter, "clients send a default as if the caller had set it; put it in the description")
	forbid(has("enum", "const") && where == inResponse, "clients reject a value that a later release adds; use x-extensible-enum")
	if more := s["additionalProperties"]; more != nil && has("properties", "allOf") {
		forbid(more == false && where == inResponse, "clients reject a field that a later release adds; omit additionalProperties")
		forbid(more == false && nameOf(schema) == "", "Java's native library sends a closed object as {} unless it has a name; move it to the schemas")
		forbid(more != false, "Java's native library reads the object as a map, and leaves its fields null; omit additionalProperties")
	}
	for _, variant := range d.variants(schema) {
		for name, field := range d.fieldsOf(variant.(node)) {
			own, _ := d.fieldsOf(schema)[name].(node)
			forbid(nameOf(own) != nameOf(field.(node)) || own["type"] != field.(node)["type"], "the field "+name+" of a variant is missing or has another type")
		}
	}

	for _, key := range []string{"items", "additionalProperties"} {
		if element, ok := s[key].(node); ok {
			d.lint(t, where, path+"[]", element)
		}
	}
	for _, part := range list(s["allOf"]) {
		d.lint(t, where, path, part.(node))
	}
	properties, _ := s["properties"].(node)
	for name, field := range properties {
		d.lint(t, where, path+"."+name, field.(node))
	}
}

// fieldsOf returns the fields of a schema, including those that its allOf adds.
func (d description) fieldsOf(schema node) node {
	fields := node{}
	for _, part := range d.parts(schema) {
		properties, _ := part["properties"].(node)
		maps.Copy(fields, properties)
	}
	return fields
}

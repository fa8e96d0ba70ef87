package httpapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/lab/reference"
)

// This file generates the calls and objects of docs/api.md from openapi.yaml and from the roles of the endpoints.

const apiPage = "../docs/api.md"

// pageParts lists the generated parts of the page. Each has the IDs of the calls that it shows in full, the IDs of those that
// get only a row, and the schemas that get a heading. Any other schema with fields is shown in the one place that uses it.
// Any other call is only named.
var pageParts = []struct{ name, calls, rows, objects string }{
	{name: "records", objects: "Record Response Guard"},
	{name: "reserve", calls: "reserve"},
	{name: "complete", calls: "complete"},
	{name: "release", calls: "release"},
	{name: "renew", calls: "renew"},
	{name: "get", calls: "get"},
	{name: "list", rows: "list search history"},
	{name: "resolve", rows: "resolve forget allow check"},
	{name: "batch", rows: "batch"},
	{name: "errors", objects: "Problem"},
	{name: "import", rows: "import export", objects: "Item"}, // People write files of items for onced import.
	{name: "lookups", calls: "questions answer", objects: "Lookup Question"},
}

// selectedFields lists the fields that the page shows of its largest schemas. The rest serve operators, gateways, and exports.
var selectedFields = map[string]string{
	"Record": "key scope tenant state fingerprint attempt token created_at lease_expires_at unknown_reason may_run_until " +
		"completed_at expires_at response steps unfinished labels declined",
	"Item": "tenant scope key state fingerprint attempt request expires_at retention tombstone response labels once_per one_at_a_time " +
		"declined pays value",
}

// usualRoles allow most calls. The page names them once.
const usualRoles = "`client`, `gateway`, or `operator`"

// commonErrors are the responses that most calls have. The page lists them once.
var commonErrors = []string{"BadCall", "BadKeyCall", "Unauthenticated", "Forbidden", "RequestTooLarge", "Unavailable"}

func TestReference(t *testing.T) {
	p := newPageWriter(t)
	reference.Check(t, apiPage, "parameters", p.commonParameters())
	reference.Check(t, apiPage, "types", p.types())
	others := maps.Clone(p.byID)
	for _, part := range pageParts {
		blocks := []string{p.overview(strings.Fields(part.rows))}
		for id := range strings.FieldsSeq(part.calls) {
			blocks = append(blocks, p.call(p.byID[id])...)
		}
		for id := range strings.FieldsSeq(part.calls + " " + part.rows) {
			delete(others, id)
		}
		for name := range strings.FieldsSeq(part.objects) {
			schema := p.component("schemas")[name].(node)
			blocks = append(blocks, "### "+name, prose(schema["description"]), p.fieldTable("Field", name, schema))
		}
		reference.Check(t, apiPage, part.name, p.join(blocks))
	}
	reference.Check(t, apiPage, "other calls", p.byRole(others))
}

// pageWriter renders the description as Markdown.
type pageWriter struct {
	description
	t        *testing.T
	routes   map[string]methods
	sections map[string]string // the links to the sections of the specification, by their numbers
	objects  map[string]bool   // the schemas that have a heading
	shown    map[string]bool   // the other schemas whose fields are on the page
}

func newPageWriter(t *testing.T) *pageWriter {
	p := &pageWriter{t: t, sections: map[string]string{}, objects: map[string]bool{}, shown: map[string]bool{}}
	var document yaml.Node
	if err := yaml.Unmarshal(openAPI, &document); err != nil {
		t.Fatal(err)
	}
	numberKeys(&document)
	if err := document.Decode(&p.root); err != nil {
		t.Fatal(err)
	}
	p.byID = p.operations()
	p.routes = (&api{Config: newEverything(&keyring{t: t}).withDefaults()}).routes()
	for _, part := range pageParts {
		for name := range strings.FieldsSeq(part.objects) {
			p.objects[name] = true
		}
	}
	for file, target := range map[string]string{apiPage: "", "../docs/spec.md": "spec.md"} {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`(?m)^#+ ((\d+(?:\.\d+)?)\.? .*)$`).FindAllStringSubmatch(string(content), -1) {
			p.sections[m[2]] = target + "#" + strings.ToLower(strings.NewReplacer(" ", "-", ".", "", ",", "").Replace(m[1]))
		}
	}
	return p
}

// numberKeys gives each parameter, schema, and field the key "position", because decoding into maps loses their order.
func numberKeys(n *yaml.Node) {
	for i, child := range n.Content {
		numberKeys(child)
		if i == 0 || child.Kind != yaml.MappingNode || !slices.Contains([]string{"parameters", "schemas", "properties"}, n.Content[i-1].Value) {
			continue
		}
		for j := 1; j < len(child.Content); j += 2 {
			child.Content[j].Content = append(child.Content[j].Content,
				&yaml.Node{Kind: yaml.ScalarNode, Value: "position"}, &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(j)})
		}
	}
}

// inOrder returns the keys that numberKeys has numbered, in the order of the file.
func inOrder(n node) []string {
	position := func(key string) int { return n[key].(node)["position"].(int) }
	return slices.SortedFunc(maps.Keys(n), func(a, b string) int { return position(a) - position(b) })
}

func (p *pageWriter) component(kind string) node { return p.root["components"].(node)[kind].(node) }

// nameOf returns the name of the component that n refers to, or "".
func nameOf(n node) string {
	if ref, ok := n["$ref"].(string); ok {
		return path.Base(ref)
	}
	return ""
}

// prose joins the texts that are present into one.
func prose(texts ...any) string {
	var present []string
	for _, text := range texts {
		if s, _ := text.(string); s != "" {
			present = append(present, strings.TrimSpace(s))
		}
	}
	return strings.Join(present, " ")
}

// alternatives returns the values as a list with "or", each in the format.
func alternatives[T any](format string, values []T) string {
	var words []string
	for _, value := range values {
		words = append(words, fmt.Sprintf(format, value))
	}
	if len(words) < 3 {
		return strings.Join(words, " or ")
	}
	return strings.Join(words[:len(words)-1], ", ") + ", or " + words[len(words)-1]
}

// join separates the blocks that are not empty with blank lines, and turns citations of the specification into links.
func (p *pageWriter) join(blocks []string) string {
	var page strings.Builder
	for _, block := range blocks {
		if block != "" {
			page.WriteString(strings.TrimSpace(block) + "\n\n")
		}
	}
	return regexp.MustCompile(`§\d+(\.\d+)?`).ReplaceAllStringFunc(page.String(), func(citation string) string {
		return "[" + citation + "](" + p.sections[strings.TrimPrefix(citation, "§")] + ")"
	})
}

func (p *pageWriter) commonParameters() string {
	rows, all := [][]string{{"Parameter", "Type", "Description"}}, p.component("parameters")
	for _, name := range inOrder(all) {
		rows = append(rows, p.parameter(all[name].(node)))
	}
	return p.join([]string{reference.Table(rows)})
}

// types returns a table of the schemas with a title, which the other tables show as the type of a field.
func (p *pageWriter) types() string {
	rows, all := [][]string{{"Type", "Description"}}, p.component("schemas")
	for _, name := range inOrder(all) {
		if schema := all[name].(node); schema["title"] != nil {
			rows = append(rows, []string{prose(schema["title"]), prose(schema["description"])})
		}
	}
	return p.join([]string{reference.Table(rows)})
}

// overview lists the calls in a table. It returns "" if ids is empty.
func (p *pageWriter) overview(ids []string) string {
	if len(ids) == 0 {
		return ""
	}
	rows := [][]string{{"Call", "Role", "Description"}}
	for _, id := range ids {
		o := p.byID[id]
		operation := p.root["paths"].(node)[o.path].(node)[strings.ToLower(o.method)].(node)
		rows = append(rows, []string{callName(o), p.roles(o), prose(operation["summary"])})
	}
	return reference.Table(rows)
}

// byRole returns a table that names the calls, with one row for all that the same roles allow.
func (p *pageWriter) byRole(calls map[string]described) string {
	names := map[string][]string{}
	for _, id := range slices.Sorted(maps.Keys(calls)) {
		roles := p.roles(calls[id])
		names[roles] = append(names[roles], callName(calls[id]))
	}
	rows := [][]string{{"Calls", "Role"}}
	for _, roles := range slices.Sorted(maps.Keys(names)) {
		rows = append(rows, []string{strings.Join(names[roles], ", "), roles})
	}
	return reference.Table(rows)
}

func callName(o described) string { return "`" + o.method + " " + o.path + "`" }

func (p *pageWriter) roles(o described) string {
	if o.open {
		return "No API token is required."
	}
	return alternatives("`%s`", p.routes[o.path][o.method].right.Names())
}

// call returns the blocks of a call.
func (p *pageWriter) call(o described) []string {
	item := p.root["paths"].(node)[o.path].(node)
	operation := item[strings.ToLower(o.method)].(node)
	blocks := []string{"### " + callName(o), prose(operation["summary"], operation["description"])}
	if roles := p.roles(o); roles != usualRoles {
		blocks = append(blocks, "**Role:** "+roles+".")
	}
	rows := [][]string{{"Parameter", "Type", "Description"}}
	for _, parameter := range slices.Concat(list(item["parameters"]), list(operation["parameters"])) {
		if nameOf(parameter.(node)) == "" && parameter.(node)["in"] != "header" { // Only gateways send a call's own headers.
			rows = append(rows, p.parameter(parameter.(node)))
		}
	}
	if len(rows) > 1 {
		blocks = append(blocks, reference.Table(rows))
	}
	if o.body != nil {
		blocks = append(blocks, prose(p.follow(o.body)["description"]), p.fieldTable("Request field", o.id, o.body))
		blocks = append(blocks, p.examples(operation)...)
	}
	responses := operation["responses"].(node)
	for _, status := range slices.Sorted(maps.Keys(responses)) {
		if response := responses[status].(node); !slices.Contains(commonErrors, nameOf(response)) {
			blocks = append(blocks, p.response(o.id, status, p.follow(response))...)
		}
	}
	return blocks
}

// examples returns the blocks of the example bodies that have a summary. TestOpenAPIFields sends each of them to the API.
func (p *pageWriter) examples(operation node) (blocks []string) {
	examples := operation["requestBody"].(node)["content"].(node)["application/json"].(node)["examples"].(node)
	for _, name := range slices.Sorted(maps.Keys(examples)) {
		if example := examples[name].(node); example["summary"] != nil {
			body, err := json.Marshal(example["value"])
			if err != nil {
				p.t.Fatal(err)
			}
			blocks = append(blocks, prose(example["summary"]), "```json\n"+string(body)+"\n```")
		}
	}
	return blocks
}

func (p *pageWriter) response(id, status string, response node) []string {
	text := prose("**Response `"+status+"`:**", response["description"])
	if p.codes(response) != nil {
		return []string{text + " The code is " + alternatives("[`%[1]s`](errors.md#%[1]s)", p.codes(response)) + "."}
	}
	schema := response["content"].(node)["application/json"].(node)["schema"].(node)
	if variants := p.variants(schema); len(variants) == 1 {
		schema = variants[0].(node)
	}
	if link := p.link(schema); link != "" {
		return []string{text + " See " + link + "."}
	}
	return []string{prose(text, p.follow(schema)["description"]), p.fieldTable("Response field", id, schema)}
}

func (p *pageWriter) parameter(parameter node) []string {
	name := fmt.Sprintf("`%s` (%s)", parameter["name"], parameter["in"])
	return p.row("parameters", name, parameter["schema"].(node), parameter["description"], parameter["required"] == true)
}

// link returns a link to the place that describes a schema, or "" if the schema is shown where it is used.
func (p *pageWriter) link(schema node) string {
	if name := nameOf(schema); p.objects[name] {
		return "[" + name + "](#" + strings.ToLower(name) + ")"
	}
	return ""
}

// fieldTable returns the fields of a schema as a table, or "" if it has none. Neighbors with the same type and description
// share a row. owner names the schema in errors.
func (p *pageWriter) fieldTable(header, owner string, schema node) string {
	rows := [][]string{{header, "Type", "Description"}}
	for _, row := range p.fields(owner, "", schema) {
		if last := rows[len(rows)-1]; slices.Equal(last[1:], row[1:]) {
			last[0] += ", " + row[0]
		} else {
			rows = append(rows, row)
		}
	}
	if len(rows) == 1 {
		return ""
	}
	return reference.Table(rows)
}

// fields returns a row for each field of a schema, followed by those of its own fields. prefix is the path to the schema.
func (p *pageWriter) fields(owner, prefix string, schema node) (rows [][]string) {
	if p.link(schema) != "" || p.variants(schema) != nil {
		return nil
	}
	name, schema := nameOf(schema), p.follow(schema)
	if items, ok := schema["items"].(node); ok {
		if prefix != "" {
			prefix = strings.TrimSuffix(prefix, ".") + "[]."
		}
		return p.fields(owner, prefix, items)
	}
	for _, part := range list(schema["allOf"]) {
		rows = append(rows, p.fields(owner, prefix, part.(node))...)
	}
	properties, _ := schema["properties"].(node)
	keys := inOrder(properties)
	if selected, ok := selectedFields[owner]; ok && prefix == "" {
		keys = strings.Fields(selected)
	}
	for _, key := range keys {
		field := properties[key].(node)
		rows = append(rows, p.row(owner, "`"+prefix+key+"`", field, field["description"], slices.Contains(list(schema["required"]), any(key))))
		rows = append(rows, p.fields(owner, prefix+key+".", field)...)
	}
	if name != "" && len(rows) > 0 {
		if p.shown[name] {
			p.t.Errorf("the page shows the schema %s twice; give it a heading in pageParts", name)
		}
		p.shown[name] = true
	}
	return rows
}

// row returns the name, the type, and the description of a field or a parameter.
func (p *pageWriter) row(owner, name string, schema node, description any, required bool) []string {
	target := p.follow(schema)
	if target["title"] == nil && p.link(schema) == "" {
		description = cmp.Or(description, target["description"])
	}
	text := prose(description)
	if value, ok := target["const"]; ok && text == "" {
		text = fmt.Sprintf("Always `%v`.", value)
	}
	if text == "" {
		p.t.Errorf("openapi.yaml: %s of %s has no description", name, owner)
	}
	isMissing := func(value any) bool { return !strings.Contains(text, fmt.Sprintf("`%v`", value)) }
	if values := choicesOf(schema); slices.ContainsFunc(values, isMissing) {
		text += " Can be " + alternatives("`%v`", values) + "."
	}
	for _, limit := range [][2]string{{"maximum", " At most %v."}, {"maxItems", " At most %v items."}, {"maxLength", " At most %v bytes."}} {
		if value, ok := schema[limit[0]]; ok {
			text += fmt.Sprintf(limit[1], value)
		}
	}
	if value := schema["default"]; value != nil && value != false {
		text += fmt.Sprintf(" The default is `%v`.", value)
	}
	if required {
		return []string{name, p.typeOf(schema) + ", required", text}
	}
	return []string{name, p.typeOf(schema), text}
}

func (p *pageWriter) typeOf(schema node) string {
	target := p.follow(schema)
	if name := cmp.Or(p.link(schema), prose(target["title"])); name != "" {
		return name
	}
	switch {
	case nameOf(schema) == "CheckpointObject":
		return "checkpoint"
	case target["items"] != nil:
		return "array of " + p.typeOf(target["items"].(node))
	case target["format"] == "date-time":
		return "time"
	}
	return cmp.Or(prose(target["type"]), "object")
}

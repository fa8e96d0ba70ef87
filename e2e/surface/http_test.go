//go:build e2e

package surface

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// pages are the routes that openapi.yaml does not have to describe.
var pages = []string{
	"GET /healthz", "GET /readyz", "GET /metrics", "GET /openapi.yaml", "GET /problems/", "GET /problems/{}",
	"GET /ui/", "POST /ui/session", "DELETE /ui/session",
}

// listRoutes returns the routes at which a node and a standalone gateway respond.
func listRoutes(t *testing.T, b *build) (items []string) {
	node := b.startNode(t, nil)
	gateway, _ := b.startGateway(t, node, map[string]any{
		"upstream": node.url, "tenant": "single", "routes": []any{map[string]any{"match": "POST /charge"}},
	}, false)
	candidates := slices.Clone(pages)
	for route := range readOpenAPI(t, node).operations() {
		candidates = append(candidates, route)
	}
	for _, item := range b.released["routes"] {
		_, route, _ := strings.Cut(item, ": ")
		candidates = append(candidates, route)
	}
	for name, s := range map[string]server{"onced serve": node, "onced gateway": gateway} {
		for _, route := range sorted(candidates) {
			method, path, _ := strings.Cut(route, " ")
			if s.serves(t, method, strings.ReplaceAll(path, "{}", "unavailable")) { // a problem's code, a key, or a member
				items = append(items, name+": "+route)
			}
		}
	}
	return items
}

// serves reports whether the server has a route. A route can respond with 404 too, such as for an unknown key, so the
// explanation is compared with those for paths that do not exist.
func (s server) serves(t *testing.T, method, path string) bool {
	explain := func(path string) (int, string) {
		status, body := call(t, method, s.url+path, "")
		var problem struct{ Detail string }
		if json.Unmarshal([]byte(body), &problem) == nil {
			body = problem.Detail
		}
		return status, strings.ReplaceAll(body, path, "")
	}
	status, explanation := explain(path)
	_, unknown := explain("/no/such/path")
	_, unknownBelow := explain(path + "/no/such/path")
	return status != http.StatusMethodNotAllowed && (status != http.StatusNotFound || explanation != unknown && explanation != unknownBelow)
}

// An object is a part of openapi.yaml.
type object map[string]any

func readOpenAPI(t *testing.T, node server) (document object) {
	status, body := call(t, "GET", node.url+"/openapi.yaml", "")
	if status != http.StatusOK {
		t.Fatalf("GET /openapi.yaml: status %d", status)
	}
	must(t, yaml.Unmarshal([]byte(body), &document))
	return document
}

// resolve returns a value of the document as an object, which is nil for other values. It follows references.
func (document object) resolve(value any) object {
	o, _ := value.(object)
	if ref, ok := o["$ref"].(string); ok {
		o = document
		for name := range strings.SplitSeq(strings.TrimPrefix(ref, "#/"), "/") {
			o = document.resolve(o[name])
		}
	}
	return o
}

// list returns the items of a list, or a single value as one item.
func list(value any) []any {
	if items, ok := value.([]any); ok || value == nil {
		return items
	}
	return []any{value}
}

var pathVariable = regexp.MustCompile(`\{\w+\}`)

// operations returns the operations by their method and path, each with the parameters of its path.
func (document object) operations() map[string]object {
	operations := map[string]object{}
	for path, value := range document.resolve(document["paths"]) {
		item := document.resolve(value)
		for method, value := range item {
			if operation := document.resolve(value); operation != nil {
				operation["parameters"] = slices.Concat(list(item["parameters"]), list(operation["parameters"]))
				operations[strings.ToUpper(method)+" "+pathVariable.ReplaceAllString(path, "{}")] = operation
			}
		}
	}
	return operations
}

// listFields returns the parameters, headers, and JSON fields of the calls, with their types and choices. The tests of
// httpapi verify that openapi.yaml agrees with the handlers.
func listFields(t *testing.T, b *build) (items []string) {
	document := readOpenAPI(t, b.startNode(t, nil))
	var addSchema func(path string, value any)
	addSchema = func(path string, value any) {
		schema := document.resolve(value)
		if schema == nil {
			return
		}
		for _, name := range list(schema["type"]) {
			items = append(items, fmt.Sprintf("%s: %v", path, name))
		}
		for _, choice := range slices.Concat(list(schema["enum"]), list(schema["x-extensible-enum"]), list(schema["const"])) {
			items = append(items, fmt.Sprintf("%s = %v", path, choice))
		}
		for name, property := range document.resolve(schema["properties"]) {
			items = append(items, path+"."+name)
			addSchema(path+"."+name, property)
		}
		addSchema(path+"[]", schema["items"])
		for _, keyword := range []string{"allOf", "oneOf", "anyOf", "x-variants", "x-also-accepts"} {
			others := value.(object)[keyword] // It can stand beside a reference.
			if others == nil {
				others = schema[keyword]
			}
			for _, other := range list(others) {
				addSchema(path, other)
			}
		}
	}
	addMessage := func(path string, value any) {
		message := document.resolve(value)
		for name := range document.resolve(message["headers"]) {
			items = append(items, path+" header "+name)
		}
		for _, content := range document.resolve(message["content"]) {
			addSchema(path, document.resolve(content)["schema"])
		}
	}
	for route, operation := range document.operations() {
		for _, value := range list(operation["parameters"]) {
			if parameter := document.resolve(value); parameter["in"] != "path" {
				path := fmt.Sprintf("%s %s %s", route, parameter["in"], parameter["name"])
				items = append(items, path)
				addSchema(path, parameter["schema"])
			}
		}
		addMessage(route+" request", operation["requestBody"])
		for status, response := range document.resolve(operation["responses"]) {
			if strings.HasPrefix(status, "2") {
				addMessage(route+" "+status, response)
			} else {
				addMessage("error", response) // All calls have the same format for errors.
			}
		}
	}
	// A line for a type or a choice makes the line with only the name redundant, unless the type is added later.
	if b.released == nil {
		all := strings.Join(items, "\n")
		items = slices.DeleteFunc(items, func(item string) bool {
			return strings.Contains(all, item+": ") || strings.Contains(all, item+" = ")
		})
	}
	return items
}

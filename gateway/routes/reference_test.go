package routes

import (
	"go/ast"
	"go/parser"
	"go/token"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/lab/reference"
)

// optionTables describes the table in docs/routes.md for each block of options.
var optionTables = map[reflect.Type]struct {
	name, file, prefix string
	sorted             bool // required options first, and then by name
}{
	reflect.TypeFor[Config]():      {"gateway", "config.go", "", true},
	reflect.TypeFor[Route]():       {"route", "config.go", "", true},
	reflect.TypeFor[Pays]():        {"pays", "pays.go", "pays.", false},
	reflect.TypeFor[Fingerprint](): {"fingerprint", "config.go", "fingerprint.", false},
	reflect.TypeFor[Guard]():       {"guard", "guard.go", "", false},
	reflect.TypeFor[Blobs]():       {"blobs", "config.go", "blobs.", false},
	reflect.TypeFor[s3.Config]():   {"s3", "../../internal/s3/s3.go", "blobs.s3.", false},
}

// documentedOption is a field of a block with its comment.
type documentedOption struct {
	reflect.StructField
	name, description string
	byDefault         string // a value in backquotes, or words; "" if the option is required
}

var optionComment = regexp.MustCompile(`^(.+\.) (?:Required|Default: (.+))\.$`)

// optionsOf returns the options of a block in the order of its fields.
func optionsOf(t *testing.T, block reflect.Type) (options []documentedOption) {
	t.Helper()
	table, ok := optionTables[block]
	if !ok {
		t.Fatalf("optionTables lacks %s", block)
	}
	file, err := parser.ParseFile(token.NewFileSet(), table.file, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.TypeSpec)
		if !ok || spec.Name.Name != block.Name() {
			continue
		}
		for i, field := range spec.Type.(*ast.StructType).Fields.List {
			if f := block.Field(i); f.IsExported() {
				m := optionComment.FindStringSubmatch(strings.Join(strings.Fields(field.Doc.Text()), " "))
				if m == nil {
					t.Fatalf(`%s.%s needs a comment that ends with "Required." or "Default: VALUE."`, block, f.Name)
				}
				options = append(options, documentedOption{f, optionName(f), m[1], m[2]})
			}
		}
	}
	return options
}

func TestReference(t *testing.T) {
	const page = "../../docs/routes.md"
	for blocks := []reflect.Type{reflect.TypeFor[Config]()}; len(blocks) > 0; blocks = blocks[1:] {
		table := optionTables[blocks[0]]
		var required, others [][]string
		for _, o := range optionsOf(t, blocks[0]) {
			if name := "`" + table.prefix + o.name + "`"; o.byDefault == "" {
				required = append(required, []string{name, "required", o.description})
			} else {
				others = append(others, []string{name, o.byDefault, o.description})
			}
			inner := o.Type
			if kind := inner.Kind(); kind == reflect.Pointer || kind == reflect.Slice {
				inner = inner.Elem()
			}
			if inner.Kind() == reflect.Struct {
				blocks = append(blocks, inner)
			}
		}
		if table.sorted {
			slices.SortFunc(others, func(a, b []string) int { return strings.Compare(strings.Trim(a[0], "`"), strings.Trim(b[0], "`")) })
		}
		header := [][]string{{"Option", "Default", "Description"}}
		reference.Check(t, page, table.name, reference.Table(slices.Concat(header, required, others)))
	}
	oldNames := [][]string{{"Old name", "Option"}}
	for _, r := range slices.Concat(renamedInGateway, renamedInRoute) {
		oldNames = append(oldNames, []string{"`" + r.old + "`", "`" + r.present + "`"})
	}
	reference.Check(t, page, "old names", reference.Table(oldNames))
}

// TestDocumentedDefaults verifies that a configuration stays the same if it sets each option to its documented default.
func TestDocumentedDefaults(t *testing.T) {
	const file = `gateway: {GATEWAY upstream: "http://h", account: single, authorize: GET /whoami, blobs: {BLOBS dir: /d}, routes: [
		{ROUTE match: "POST /pay/{order}", fingerprint: {FINGERPRINT}, labels: {order: "path:order"}, one_at_a_time: {GUARD label: order},
		pays: {PAYS order: "path:order", lookup: "GET /orders/{order}"}}]}`
	short, long := file, file
	for block, table := range optionTables {
		var defaults string
		for _, o := range optionsOf(t, block) {
			value, isValue := strings.CutPrefix(o.byDefault, "`")
			switch isAmount := slices.Contains([]string{"Duration", "Size", "Count"}, o.Type.Name()); {
			case isValue:
				defaults += o.name + ": " + strings.TrimSuffix(value, "`") + ", "
			case o.name == "lookup_after":
				defaults += "lookup_after: " + defaultTimeout.String() + ", "
			case isAmount:
				t.Errorf("the default of %s is not a value", o.name)
			}
		}
		place := strings.ToUpper(table.name)
		if defaults != "" && !strings.Contains(file, place) {
			t.Errorf("the file has no place for %s", defaults)
		}
		short, long = strings.Replace(short, place, "", 1), strings.Replace(long, place, defaults, 1)
	}
	var settings [2]*Settings
	for i, text := range []string{short, long} {
		c, err := decode(strings.ReplaceAll(text, "\t", " "))
		if err == nil {
			settings[i], err = Compile(c, nil)
		}
		if err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		settings[i].Policies[0].Digester = nil      // not comparable
		settings[i].Policies[0].PageWait = 0        // the description of wait explains it
		settings[i].Policies[0].BreakerWait = 0     // likewise
		settings[i].Policies[0].SharesSlots = false // the page says that only an explicit max_concurrent is exact
		if longest := c.LongestTimeout(); longest != 30*time.Second {
			t.Errorf("the longest timeout is %v, want 30s", longest)
		}
	}
	if !reflect.DeepEqual(settings[0], settings[1]) {
		t.Errorf("the documented defaults differ from those that apply:\n%+v %+v\n%+v %+v", settings[1], settings[1].Policies[0], settings[0], settings[0].Policies[0])
	}
}

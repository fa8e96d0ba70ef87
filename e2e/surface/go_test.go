//go:build e2e

package surface

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

const module = "github.com/onced/onced"

// promised contains the packages that other programs can rely on.
var promised = []string{module, module + "/client", module + "/client/clienttest"}

// goPrograms contains the patterns of the complete programs that the manual links to. Each is one file.
var goPrograms = []string{"examples/go/main.go", "examples/checkout/go/main.go"}

// fragmentWrapper makes a program of a code block that has only statements. It declares what the text around such blocks
// assumes, with stand-ins for the routers Fiber and chi.
const fragmentWrapper = `package main

import (
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

type chiRouter interface {
	http.Handler
	With(...func(http.Handler) http.Handler) chiRouter
	Post(string, http.HandlerFunc)
}

var (
	cluster *client.Client
	options client.Options
	protect = client.Middleware(cluster, options)
	server  *http.Server
	charge  http.HandlerFunc
	router  chiRouter
	app     any
	adaptor struct{ FiberApp func(any) http.HandlerFunc }
)

func main() {
//line block:1
%s}
`

// importerOf returns an importer that compiles packages in the module in dir.
func importerOf(dir string) types.Importer {
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		var stderr strings.Builder
		list := exec.Command("go", "list", "-export", "-f", "{{.Export}}", path)
		list.Dir, list.Stderr = dir, &stderr
		file, err := list.Output()
		if err != nil {
			return nil, fmt.Errorf("%w: %s", err, &stderr)
		}
		return os.Open(strings.TrimSpace(string(file)))
	})
}

// typeErrors returns the reasons why a program of one file does not compile.
func typeErrors(imports types.Importer, name, source string) (errs []error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, source, 0)
	if err != nil {
		return []error{err}
	}
	config := types.Config{Importer: imports, Error: func(err error) { errs = append(errs, err) }}
	_, _ = config.Check("main", positions, []*ast.File{file}, nil) // Its error is the first of errs.
	return errs
}

// harmless matches the errors that say nothing about onced. A fragment leaves names unused, and one program has a module of
// its own, with more of pgx.
var harmless = regexp.MustCompile(`(declared|imported) and not used|could not import github\.com/jackc/`)

func TestGoExamples(t *testing.T) {
	released := testenv.Source(t, release)
	programs := readFiles(t, released, goPrograms...)
	for name, page := range readFiles(t, released, manualPages...) {
		for i, code := range blocksIn(page, "go") {
			if !strings.Contains(code, "package main\n") {
				code = fmt.Sprintf(fragmentWrapper, code)
			}
			programs[fmt.Sprintf("%s, Go block %d", name, i+1)] = code
		}
	}
	imports := importerOf(workingTree)
	for name, source := range programs {
		for _, err := range typeErrors(imports, name, source) {
			if !harmless.MatchString(err.Error()) {
				t.Errorf("%s does not compile: %v", name, err)
			}
		}
	}
	wantChecked(t, len(programs)-len(goPrograms), "code blocks")
}

// A goAPI contains the promised packages by their names. It does not matter where a name is declared, so aliases and
// promoted members count.
type goAPI map[string]*types.Package

func loadAPI(t *testing.T, dir string) goAPI {
	t.Helper()
	api, imports := goAPI{}, importerOf(dir)
	for _, path := range promised {
		pkg, err := imports.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		api[pkg.Name()] = pkg
	}
	return api
}

// has reports whether a name such as client.Options or client.Options.Wait exists.
func (api goAPI) has(name string) bool {
	pkg, rest, _ := strings.Cut(name, ".")
	declared, member, isMember := strings.Cut(rest, ".")
	if api[pkg] == nil {
		return false
	}
	object := api[pkg].Scope().Lookup(declared)
	if object != nil && isMember {
		object, _, _ = types.LookupFieldOrMethod(object.Type(), true, nil, member)
	}
	return object != nil && object.Exported()
}

// hasAnywhere reports whether any package declares the name, or has a type with such a member.
func (api goAPI) hasAnywhere(name string) bool {
	for prefix, pkg := range api {
		if api.has(prefix + "." + name) {
			return true
		}
		for _, declared := range pkg.Scope().Names() {
			if token.IsExported(declared) && api.has(prefix+"."+declared+"."+name) {
				return true
			}
		}
	}
	return false
}

// goName matches a name such as client.Step, Config.Nodes, or Wait.
var goName = regexp.MustCompile(`(?:\b(?:onced|client|clienttest)\.)?\b[A-Z]\w*(?:\.[A-Z]\w*)?`)

// lookAlikes are words of the manual that do not mean the Go name that the release also had.
var lookAlikes = []string{"API", "Location", "Members", "Redis", "Running", "onced.Route"}

// removedFromGo contains the names that are gone on purpose. The changelog must have a step for each. The fields of
// Client were those of its embedded Config.
var removedFromGo = []string{
	"client.Options.Tenant",
	"client.Client.Logger", "client.Client.Nodes", "client.Client.OnUnknown",
	"client.Client.Tenant", "client.Client.Timeout", "client.Client.Token",
}

// TestGoNames takes a name in the manual for one of Go if the release's packages have it.
func TestGoNames(t *testing.T) {
	released := testenv.Source(t, release)
	old, current := loadAPI(t, released), loadAPI(t, workingTree)
	shown := map[string]bool{}
	for _, page := range readFiles(t, released, manualPages...) {
		code := slices.Concat(spansIn(page), blocksIn(page, "go"))
		for _, name := range goName.FindAllString(strings.Join(code, "\n"), -1) {
			shown[name] = true
		}
	}
	for _, name := range lookAlikes {
		delete(shown, name)
	}

	// The manual leaves out the package in Config.Nodes, and also the type in Wait. Such a member must stay in each type
	// of the manual that had it.
	owners := []string{"client", "client.Client"}
	for name := range shown {
		if old.has(name) {
			owners = append(owners, name)
		}
	}
	wanted := map[string]bool{}
	for name := range shown {
		if old.has(name) {
			wanted[name] = true
		}
		for _, owner := range owners {
			if full := owner + "." + name; old.has(full) {
				wanted[full] = true
			}
		}
		if old.hasAnywhere(name) && !current.hasAnywhere(name) {
			t.Errorf("the manual shows %s, which no promised package has", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if !current.has(name) && !slices.Contains(removedFromGo, name) {
			t.Errorf("the manual shows %s, which is gone", name)
		}
	}
	wantChecked(t, len(wanted), "Go names")
}

//go:build e2e

package surface

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"

	"github.com/onced/onced/lab/testenv"
)

const module = "github.com/onced/onced"

// loadPackages checks the types of packages. It reads their dependencies from source too, so that nothing is compiled.
func loadPackages(dir string, patterns ...string) ([]*packages.Package, error) {
	loaded, err := packages.Load(&packages.Config{
		Mode: packages.NeedName | packages.NeedModule | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedSyntax,
		Dir:  dir,
		Env:  environment([]string{"CGO_ENABLED=0"}),
		// The bodies of the dependencies' functions would take most of the time.
		ParseFile: func(files *token.FileSet, name string, source []byte) (*ast.File, error) {
			file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
			if err == nil && !strings.HasPrefix(name, dir+string(filepath.Separator)) {
				for _, declaration := range file.Decls {
					if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil {
						f.Body.List = nil
					}
				}
			}
			return file, err
		},
	}, patterns...)
	packages.Visit(loaded, nil, func(p *packages.Package) {
		for _, e := range p.Errors {
			if e.Kind != packages.TypeError || p.Module != nil && p.Module.Main { // Empty bodies cause type errors.
				err = errors.Join(err, e)
			}
		}
	})
	return loaded, err
}

// listPackages returns the packages that other modules can import. The module of 1021528 had a path that they could not.
func listPackages(t *testing.T, b *build) (items []string) {
	for _, p := range get(t, b.packages) {
		if p.Module.Path == module && p.Name != "main" && !slices.Contains(strings.Split(p.PkgPath, "/"), "internal") &&
			slices.ContainsFunc(p.Types.Scope().Names(), token.IsExported) {
			items = append(items, p.PkgPath)
		}
	}
	return items
}

// changedNumber matches the change of a numeric constant. Limits and the numbers of formats change between releases.
var changedNumber = regexp.MustCompile(`: value changed from \d+ to \d+$`)

// incompatibleChanges returns the changes that can keep a user of the old packages from compiling.
func incompatibleChanges(old, today []*packages.Package) (changes []string) {
	for _, o := range old {
		i := slices.IndexFunc(today, func(p *packages.Package) bool { return p.PkgPath == o.PkgPath })
		if i < 0 {
			changes = append(changes, o.PkgPath+": removed")
			continue
		}
		for _, change := range apidiff.Changes(o.Types, today[i].Types).Changes {
			_, both, changed := strings.Cut(internalPath.ReplaceAllString(change.Message, ""), ": changed from ")
			from, to, _ := strings.Cut(both, " to ")
			if moved := changed && from == to && internalPath.MatchString(change.Message); !change.Compatible && !moved && !changedNumber.MatchString(change.Message) {
				changes = append(changes, o.PkgPath+": "+change.Message)
			}
		}
		offered := members(today[i].Types)
		for name, old := range members(o.Types) {
			for _, member := range old.names {
				if now := offered[name]; (old.internal || now.internal) && !slices.Contains(now.names, member) {
					changes = append(changes, o.PkgPath+": "+name+"."+member+": removed from an internal type")
				}
			}
		}
	}
	return changes
}

// internalPath matches the qualifier of a type in an internal package. Users cannot name such a type, so it can move.
var internalPath = regexp.MustCompile(`[\w./-]*/internal/[\w/]+\.`)

// A memberList contains the exported fields and methods of a type, including the methods that it gets by embedding.
type memberList struct {
	names    []string
	internal bool // whether an internal package declares the type
}

// members returns the members of the package's types, and of the internal types that it hands to its users, by the name
// of the type. apidiff compares only the name of a type that is internal, or that has become an alias of an internal one.
func members(p *types.Package) map[string]memberList {
	lists, seen := map[string]memberList{}, map[*types.Named]bool{}
	var visit func(types.Type)
	visitObject := func(owner *types.Named, o types.Object) {
		if !o.Exported() {
			return
		}
		if owner != nil {
			list := lists[owner.Obj().Name()]
			lists[owner.Obj().Name()] = memberList{append(list.names, o.Name()), list.internal}
		}
		visit(o.Type())
	}
	visit = func(t types.Type) {
		switch t := types.Unalias(t).(type) {
		case interface{ Elem() types.Type }:
			visit(t.Elem())
		case *types.Signature:
			for _, v := range slices.AppendSeq(slices.Collect(t.Params().Variables()), t.Results().Variables()) {
				visit(v.Type())
			}
		case *types.Named:
			if seen[t] || t.Obj().Pkg() != p && !internalPath.MatchString(t.Origin().String()) {
				return
			}
			seen[t] = true
			if t.Obj().Pkg() != p {
				lists[t.Obj().Name()] = memberList{lists[t.Obj().Name()].names, true}
			}
			for _, method := range typeutil.IntuitiveMethodSet(t, nil) {
				visitObject(t, method.Obj())
			}
			if s, ok := t.Underlying().(*types.Struct); ok {
				for field := range s.Fields() {
					visitObject(t, field)
				}
			}
		}
	}
	for _, name := range p.Scope().Names() {
		visitObject(nil, p.Scope().Lookup(name))
	}
	return lists
}

// program returns the packages of the module that are part of the onced command.
func (b *build) program(t *testing.T) (own []*packages.Package) {
	for _, main := range get(t, b.packages) {
		if strings.HasSuffix(main.PkgPath, "/cmd/onced") {
			packages.Visit([]*packages.Package{main}, nil, func(p *packages.Package) {
				if p.Module != nil && p.Module.Main {
					own = append(own, p)
				}
			})
		}
	}
	return own
}

// structs returns the struct types that the packages of the command declare.
func (b *build) structs(t *testing.T) (structs []*types.Struct) {
	for _, p := range b.program(t) {
		for _, name := range p.Types.Scope().Names() {
			if typeName, ok := p.Types.Scope().Lookup(name).(*types.TypeName); ok {
				if s, ok := typeName.Type().Underlying().(*types.Struct); ok {
					structs = append(structs, s)
				}
			}
		}
	}
	return structs
}

// importOnly is a types.Importer that has one package.
type importOnly struct{ *types.Package }

func (i importOnly) Import(string) (*types.Package, error) { return i.Package, nil }

// packageOf returns the package m/p with the source. It can use m/internal/NAME as i, whose source is internal.
func packageOf(t *testing.T, source, name, internal string) []*packages.Package {
	check := func(path, source string, imported *types.Package) *types.Package {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, "", source, 0)
		must(t, err)
		p, err := (&types.Config{Importer: importOnly{imported}, DisableUnusedImportCheck: true}).Check(path, files, []*ast.File{file}, nil)
		must(t, err)
		return p
	}
	other := check("m/internal/"+name, "package "+name+"; "+internal, nil)
	return []*packages.Package{{PkgPath: "m/p", Types: check("m/p", `package p; import i "`+other.Path()+`"; `+source, other)}}
}

func TestIncompatibleChangeIsNamed(t *testing.T) {
	testenv.Processes(t)
	load := func(source, internal, field string) []*packages.Package {
		return packageOf(t, "var V i.T; "+source, internal, "type T struct{ "+field+" int }")
	}
	const released = `const N, S = 1, "a"; func F(int) {}`
	for _, c := range []struct{ source, internal, field, want string }{
		{`const N, S = 2, "a"; func F(int) {}; func G() {}`, "moved", "A", ``},
		{`const N, S = 1, "a"; func G(int) {}`, "a", "A", `m/p: F: removed`},
		{`const N, S = 1, "a"; func F() {}`, "a", "A", `m/p: F: changed from func(int) to func()`},
		{`const N, S = 1, "b"; func F(int) {}`, "a", "A", `m/p: S: value changed from "a" to "b"`},
		{released, "moved", "B", `m/p: T.A: removed from an internal type`},
	} {
		changes := incompatibleChanges(load(released, "a", "A"), load(c.source, c.internal, c.field))
		if got := strings.Join(changes, "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", c.source, got, c.want)
		}
	}
}

func TestMethodCanMoveButNotVanish(t *testing.T) {
	testenv.Processes(t)
	old := packageOf(t, `type Node struct{ _ func() }; func (*Node) Get(int) {}`, "a", "")
	const embedded, alias = `type keys = i.Keys; type Node struct{ *keys }`, `type Node = i.Node`
	for _, c := range []struct{ source, internal, want string }{
		{embedded, `type Keys struct{}; func (*Keys) Get(int) {}`, ``},
		{embedded, `type Keys struct{}`, `m/p: (*Node).Get: removed`},
		{embedded, `type Keys struct{}; func (*Keys) Get() {}`, `m/p: (*Node).Get: changed from func(int) to func()`},
		{`type Node struct{ keys *i.Keys }`, `type Keys struct{}; func (*Keys) Get(int) {}`, `m/p: (*Node).Get: removed`},
		{`type Node struct{ *i.A; *i.B }`, `type A struct{}; type B struct{}; func (*A) Get(int) {}; func (*B) Get(int) {}`, `m/p: (*Node).Get: removed`},
		{alias, `type Node struct{}; func (*Node) Get(int) {}`, ``},
		{alias, `type Node struct{}`, `m/p: Node.Get: removed from an internal type`},
	} {
		if got := strings.Join(incompatibleChanges(old, packageOf(t, c.source, "a", c.internal)), "\n"); got != c.want {
			t.Errorf("%s with %s: got %q, want %q", c.source, c.internal, got, c.want)
		}
	}
}

//go:build e2e

package surface

import (
	"go/types"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// listSettings returns the path of each setting in the files of onced serve and onced gateway. In a path, [] stands
// for an item of a list, and * for any name. The type of a file is recognized by its settings, wherever it is declared.
func listSettings(t *testing.T, b *build) (items []string) {
	for _, s := range b.structs(t) {
		paths := settingsIn("", s)
		for command, own := range map[string]string{"serve": "node_id", "gateway": "nodes"} {
			if slices.Contains(paths, own) && slices.Contains(paths, "gateway.upstream") {
				for _, path := range paths {
					items = append(items, "onced "+command+": "+path)
				}
			}
		}
	}
	return items
}

// settingsIn returns the paths of the single values in a type, each with the prefix path.
func settingsIn(path string, t types.Type) (paths []string) {
	if method, _, _ := types.LookupFieldOrMethod(t, true, nil, "UnmarshalText"); method != nil {
		return []string{path}
	}
	switch u := t.Underlying().(type) {
	case *types.Pointer:
		return settingsIn(path, u.Elem())
	case *types.Map:
		return settingsIn(path+".*", u.Elem())
	case *types.Slice:
		if method, _, _ := types.LookupFieldOrMethod(t, true, nil, "UnmarshalYAML"); method != nil {
			paths = []string{path} // Such a list also accepts a single value.
		}
		return append(paths, settingsIn(path+"[]", u.Elem())...)
	case *types.Struct:
		for i := range u.NumFields() {
			tag := reflect.StructTag(u.Tag(i))
			if now := tag.Get("now"); now != "" { // Package routes also accepts this name.
				paths = append(paths, settingsIn(path+"."+now, u.Field(i).Type())...)
			}
			switch name, options, _ := strings.Cut(tag.Get("yaml"), ","); {
			case options == "inline":
				paths = append(paths, settingsIn(path, u.Field(i).Type())...)
			case name != "" && name != "-":
				paths = append(paths, settingsIn(strings.TrimPrefix(path+"."+name, "."), u.Field(i).Type())...)
			}
		}
		return paths
	}
	return []string{path}
}

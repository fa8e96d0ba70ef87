package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/usertext"
)

// document is a configuration file.
type document struct {
	path     string
	settings *yaml.Node             // the top-level block, or nil if the file is empty
	isSet    func(flag string) bool // reports whether a flag or its environment variable overrides a setting
}

// merge reads a file into settings, a pointer to a copy of parsed, and restores what flags and environment variables
// have set. It returns nil if path is empty.
func merge(path string, settings, parsed any, isSet func(flag string) bool) (*document, error) {
	if path == "" {
		return nil, nil
	}
	content, err := readFile(path)
	if err != nil {
		return nil, fmt.Errorf("config: %w", disk.Explain(err))
	}
	d := &document{path: path, isSet: isSet}
	if err := d.decode(content, settings); err != nil {
		return nil, err
	}
	to, from := reflect.ValueOf(settings).Elem(), reflect.ValueOf(parsed)
	for i := range to.NumField() {
		if name := to.Type().Field(i).Tag.Get("name"); name != "" && isSet(name) {
			to.Field(i).Set(from.Field(i))
		}
	}
	return d, nil
}

// maxFileSize limits a configuration file, whose decoding can take a hundred times its size.
const maxFileSize = 1 << 20

func readFile(path string) ([]byte, error) {
	content, err := usertext.ReadBytes(path, maxFileSize)
	if err != nil {
		return nil, err
	}
	switch content, err = usertext.Decode(content); {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", path, err)
	case !utf8.Valid(content):
		before, _, _ := bytes.Cut(bytes.ToValidUTF8(content, []byte{0}), []byte{0})
		return nil, fmt.Errorf("%s:%d: the text is not in UTF-8; save it as UTF-8", path, 1+bytes.Count(before, []byte("\n")))
	}
	return content, nil
}

// decode sets settings from the content of the file.
func (d *document) decode(content []byte, settings any) error {
	var root, next yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	if err := decoder.Decode(&root); err == io.EOF {
		return nil
	} else if err != nil {
		return d.explain(err, content)
	}
	if decoder.Decode(&next) != io.EOF {
		return fmt.Errorf("config: %s: the file must contain a single YAML document", d.path)
	}
	t := reflect.TypeOf(settings).Elem()
	err := findUnknown(content, t)
	if err == nil {
		err = speller{map[visit]bool{}}.clean(&root, t)
	}
	if err == nil {
		err = root.Decode(settings)
	}
	if err != nil {
		return d.explain(err, content)
	}
	if root.Content[0].Kind != yaml.MappingNode {
		return nil
	}
	d.settings = root.Content[0]
	return d.checkGatewayValues()
}

// findUnknown returns an error for the first setting that t does not have. The library finds those only in text, not in nodes.
// It also reports an old name, because the rest of its block is not checked then.
func findUnknown(content []byte, t reflect.Type) error {
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	decoder.KnownFields(true)
	if failed, ok := errors.AsType[*yaml.TypeError](decoder.Decode(reflect.New(t).Interface())); ok {
		for _, message := range failed.Errors {
			if m := errorLine.FindStringSubmatch(message); m != nil && (unknownField.MatchString(m[2]) || oldName.MatchString(m[2])) {
				return errors.New(message)
			}
		}
	}
	return nil
}

// checkGatewayValues returns an error if a setting or a list item of the gateway has no value. The YAML library leaves
// such items out, and the requests of a missing route would be unprotected.
func (d *document) checkGatewayValues() error {
	for i := 0; i < len(d.settings.Content); i += 2 {
		if name := d.settings.Content[i]; name.Value == "gateway" {
			if empty := emptyValue(name, d.settings.Content[i+1]); empty != nil {
				return fmt.Errorf("config: %s:%d: %s has no value; set one, or remove the line", d.path, empty.Line, cmp.Or(empty.Value, "an item"))
			}
		}
	}
	return nil
}

// emptyValue returns the name of the first setting within value that is empty, or the first empty list item. It returns
// nil if there is none.
func emptyValue(name, value *yaml.Node) *yaml.Node {
	if value.ShortTag() == "!!null" {
		return name
	}
	for i := range value.Content {
		item := value.Content[i]
		if item.Value != "" && slices.Contains(statusLists, name.Value) { // There, null is a value.
			continue
		}
		name := &yaml.Node{Line: item.Line}
		if value.Kind == yaml.MappingNode {
			if i%2 == 0 {
				continue
			}
			name = value.Content[i-1]
		}
		if empty := emptyValue(name, item); empty != nil {
			return empty
		}
	}
	return nil
}

// locate adds the line to an error about a setting in the file. It returns other errors as they are.
func (d *document) locate(err error) error {
	if err == nil || d == nil || d.settings == nil {
		return err
	}
	path, ok := routes.ErrorPath(err)
	if ok {
		path = append([]any{"gateway"}, path...)
	} else {
		name, _, _ := strings.Cut(err.Error(), ":")
		if d.isSet(strings.ReplaceAll(name, "_", "-")) || !d.has(name) {
			return err
		}
		path = []any{name}
	}
	return fmt.Errorf("config: %s:%d: %w", d.path, lineOf(d.settings, path), err)
}

// has reports whether the file has a top-level setting.
func (d *document) has(name string) bool {
	for i := 0; i < len(d.settings.Content); i += 2 {
		if d.settings.Content[i].Value == name {
			return true
		}
	}
	return false
}

// lineOf returns the line of the setting at path, which consists of names and indexes. If the setting is missing, it
// returns the line of the innermost block that exists.
func lineOf(node *yaml.Node, path []any) int {
	line := node.Line
	for _, step := range path {
		if node.Kind == yaml.AliasNode {
			node = node.Alias
		}
		var next *yaml.Node
		switch index, isIndex := step.(int); {
		case isIndex && node.Kind == yaml.SequenceNode && index < len(node.Content):
			next = node.Content[index]
			line = next.Line
		case !isIndex && node.Kind == yaml.MappingNode:
			for pair := range slices.Chunk(node.Content, 2) {
				if name := pair[0]; name.Value == step {
					next, line = pair[1], name.Line
				}
			}
		}
		if next == nil {
			break
		}
		node = next
	}
	return line
}

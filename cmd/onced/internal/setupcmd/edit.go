package setupcmd

import (
	"bytes"
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// This file reads and edits the two formats of settings: YAML, and lists of variables.

// managedKeys are the settings and variables that say where the cluster is. Of a file that was edited on a machine,
// install changes only these.
var managedKeys = []string{"cluster_id", "peers", "replace", "nodes", "ONCED_CLUSTER_ID", "ONCED_NODES"}

// isSettings reports whether a file has managedKeys.
func isSettings(path string) bool {
	return slices.Contains([]string{nodeFile, gatewayFile, serviceFile, "env"}, filepath.Base(path))
}

func isYAML(path string) bool { return isSettings(path) && filepath.Ext(path) == ".yaml" }

// document is a YAML file with its comments.
type document struct {
	root    yaml.Node
	text    []byte
	changed bool
}

func parseDocument(text []byte) (*document, error) {
	d := &document{text: text}
	if err := yaml.Unmarshal(text, new(any)); err != nil { // Only this form finds a setting that occurs twice.
		return nil, err
	}
	if err := yaml.Unmarshal(text, &d.root); err != nil {
		return nil, err
	}
	if len(d.root.Content) == 0 || d.top().Kind != yaml.MappingNode {
		return nil, errors.New("it has no settings")
	}
	keepEmptyLines(d.top(), strings.Split(string(text), "\n"))
	return d, nil
}

// keepEmptyLines marks the settings that follow an empty line, which the library would drop.
func keepEmptyLines(block *yaml.Node, lines []string) {
	for pair := range slices.Chunk(block.Content, 2) {
		key := pair[0]
		above := key.Line - 2 - len(slices.Collect(strings.Lines(key.HeadComment)))
		if above > 0 && above < len(lines) && lines[above] == "" && key != block.Content[0] {
			key.HeadComment = "\n" + key.HeadComment
		}
	}
}

func (d *document) top() *yaml.Node { return d.root.Content[0] }

// child returns the value of a key in a block, or nil.
func child(block *yaml.Node, key string) *yaml.Node {
	for pair := range slices.Chunk(block.Content, 2) {
		if pair[0].Value == key {
			return pair[1]
		}
	}
	return nil
}

func scalar(value string) *yaml.Node {
	var n yaml.Node
	n.SetString(value)
	return &n
}

// set gives a setting a value, or removes it if that is nil.
func (d *document) set(key string, value *yaml.Node) {
	top, old := d.top(), child(d.top(), key)
	switch i := slices.Index(top.Content, old); {
	case old == value:
		return
	case old == nil:
		top.Content = append(top.Content, scalar(key), value)
	case value == nil:
		top.Content = slices.Delete(top.Content, i-1, i+1)
	case old.Kind == yaml.ScalarNode && value.Kind == yaml.ScalarNode && old.Value == value.Value:
		return
	default:
		top.Content[i] = value
	}
	d.changed = true
}

// bytes returns the original text if no setting has changed.
func (d *document) bytes() []byte {
	if !d.changed {
		return d.text
	}
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	_ = encoder.Encode(&d.root) // It comes from the parser.
	return text.Bytes()
}

// withSettings returns valid YAML with other values. pairs has keys and their values, of which "" removes the key.
func withSettings(text []byte, pairs ...string) []byte {
	d, err := parseDocument(text)
	if err != nil {
		panic(err)
	}
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] == "" {
			d.set(pair[0], nil)
		} else {
			d.set(pair[0], scalar(pair[1]))
		}
	}
	return d.bytes()
}

// settingOf returns the value of a setting in YAML, or "".
func settingOf(text []byte, key string) (value string) {
	var all map[string]yaml.Node
	_ = yaml.Unmarshal(text, &all) // readFolder and install report invalid files.
	node := all[key]
	_ = node.Decode(&value)
	return value
}

// valueOf returns the value in a list of variables, or "".
func valueOf(text []byte, key string) string {
	if m := regexp.MustCompile(`(?m)^` + key + ` *[:=][ \t]*["']?([^\s"'#]+)`).FindSubmatch(text); m != nil {
		return string(m[1])
	}
	return ""
}

// withVariable returns a list of variables with another value.
func withVariable(text []byte, key, value string) []byte {
	pattern := regexp.MustCompile(`(?m)^` + key + `=\S*`)
	if pattern.Match(text) {
		return pattern.ReplaceAllLiteral(text, []byte(key+"="+value))
	}
	return appendLine(text, key+"="+value)
}

func appendLine(text []byte, line string) []byte {
	return bytes.TrimLeft(slices.Concat(bytes.TrimRight(text, "\n"), []byte("\n"+line+"\n")), "\n")
}

// withManaged returns a file of settings with the managedKeys of source.
func withManaged(name string, text, source []byte) ([]byte, error) {
	if !isYAML(name) {
		for _, key := range managedKeys {
			if value := valueOf(source, key); value != "" {
				text = withVariable(text, key, value)
			}
		}
		return text, nil
	}
	to, toErr := parseDocument(text)
	from, fromErr := parseDocument(source)
	if err := errors.Join(toErr, fromErr); err != nil {
		return nil, err
	}
	for _, key := range managedKeys {
		if value := child(from.top(), key); value != nil {
			to.set(key, value)
		}
	}
	return to.bytes(), nil
}

// plain returns the settings in YAML without the given ones, in a form that does not depend on comments and layout.
func plain(text []byte, without ...string) []byte {
	var all map[string]any
	if yaml.Unmarshal(text, &all) != nil {
		return text
	}
	for _, key := range without {
		delete(all, key)
	}
	text, _ = yaml.Marshal(all) // It comes from the parser.
	return text
}

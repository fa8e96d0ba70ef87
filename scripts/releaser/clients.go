package main

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"path"

	"github.com/BurntSushi/toml"
)

// writeNodePackage writes the package for npm, with the same files as npm pack: those that package.json lists, the
// license, and the README.
func (r *release) writeNodePackage() error {
	manifest, err := r.read("clients/node/package.json")
	if err != nil {
		return err
	}
	var fields map[string]json.RawMessage // raw, because the order of the conditions in "exports" matters
	var listed struct{ Files []string }
	if err := errors.Join(json.Unmarshal(manifest, &fields), json.Unmarshal(manifest, &listed)); err != nil {
		return fmt.Errorf("reading package.json: %w", err)
	}
	fields["version"] = fmt.Appendf(nil, "%q", r.version)
	delete(fields, "scripts") // they run the tests, which are not in the package
	if manifest, err = json.MarshalIndent(fields, "", "  "); err != nil {
		return err
	}
	files := []file{{name: "package/package.json", content: manifest}}
	for _, name := range append(listed.Files, "LICENSE", "README.md") {
		content, err := r.read(path.Join("clients/node", name))
		if err != nil {
			return err
		}
		files = append(files, file{name: path.Join("package", name), content: content})
	}
	return r.writeTarGzip(fmt.Sprintf("onced-%s.tgz", r.version), files)
}

const (
	wheelFormat   = "Wheel-Version: 1.0\nGenerator: onced-release\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
	wheelMetadata = `Metadata-Version: 2.4
Name: onced
Version: %s
Summary: %s
Project-URL: Homepage, %s
License-Expression: %s
License-File: LICENSE
Requires-Python: %s
Description-Content-Type: text/markdown

%s`
)

// writeWheel writes the package for pip. It ships the single file that is generated from the client's modules,
// and its types.
func (r *release) writeWheel() error {
	var config struct {
		Project struct {
			Description string
			Python      string `toml:"requires-python"`
		}
	}
	if _, err := toml.DecodeFile(r.source+"/clients/python/pyproject.toml", &config); err != nil {
		return fmt.Errorf("reading pyproject.toml: %w", err)
	}
	client, err := r.read("clients/python/onced.py")
	if err != nil {
		return err
	}
	stub, err := r.read("clients/python/onced-stubs/__init__.pyi")
	if err != nil {
		return err
	}
	licenseText, err := r.read("clients/python/LICENSE")
	if err != nil {
		return err
	}
	readme, err := r.read("clients/python/README.md")
	if err != nil {
		return err
	}
	name := "onced-" + r.version.python()
	metadata := fmt.Appendf(nil, wheelMetadata, r.version.python(), config.Project.Description, homepage, license, config.Project.Python, readme)
	files := []file{
		{name: "onced.py", content: client},
		{name: "onced-stubs/__init__.pyi", content: stub},
		{name: name + ".dist-info/licenses/LICENSE", content: licenseText},
		{name: name + ".dist-info/METADATA", content: metadata},
		{name: name + ".dist-info/WHEEL", content: []byte(wheelFormat)},
	}
	record := file{name: name + ".dist-info/RECORD"}
	for _, f := range files {
		sum := sha256.Sum256(f.content)
		record.content = fmt.Appendf(record.content, "%s,sha256=%s,%d\n", f.name, base64.RawURLEncoding.EncodeToString(sum[:]), len(f.content))
	}
	record.content = fmt.Appendf(record.content, "%s,,\n", record.name)
	return r.writeZip(name+"-py3-none-any.whl", append(files, record))
}

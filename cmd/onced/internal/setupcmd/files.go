package setupcmd

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/usertext"
)

// The files by which the commands recognize a folder.
const (
	nodeFile    = "onced.yaml"
	addressFile = "address" // in a node's folder
	serviceFile = "service.env"
	gatewayFile = "gateway.yaml"
	secretFile  = "gateway-secret"
	keysFile    = "encryption-keys"
)

// serviceFiles names the content of a service's folder for people.
const serviceFiles = serviceFile + ", ca.crt, and the files whose names begin with gateway"

// files contains the contents of files by their relative paths. A command collects all its files before it
// writes any, so that a refusal changes nothing.
type files map[string][]byte

// readFiles returns the files in a directory, without those that are hidden.
func readFiles(dir string) (files, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	f := files{}
	for _, entry := range entries {
		if entry.IsDir() || strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		content, err := readFile(path)
		if err != nil {
			return nil, err
		}
		if len(content) == 0 {
			return nil, fmt.Errorf("%s is empty; copy it again, or delete it", path)
		}
		f[entry.Name()] = content
	}
	return f, nil
}

// readFile reads the files that the commands edit as text. It returns all others byte for byte, because decoding could change a secret.
func readFile(path string) ([]byte, error) {
	if isSettings(path) || slices.Contains([]string{addressFile, revisionsFile, "tokens"}, filepath.Base(path)) || filepath.Ext(path) == ".cfg" {
		return usertext.Read(path)
	}
	return usertext.ReadBytes(path, usertext.MaxSize)
}

func (f files) names() []string { return slices.Sorted(maps.Keys(f)) }

// write writes the files below dir, for their owner only.
func (f files) write(dir string) error {
	for _, name := range f.names() {
		if err := writeFile(filepath.Join(dir, name), f[name], 0o600, -1); err != nil {
			return err
		}
	}
	return nil
}

// writeFile replaces a file atomically, and creates its directory. If group is -1, the file gets the default group.
func writeFile(path string, content []byte, mode fs.FileMode, group int) error {
	if err := disk.MkdirAll(filepath.Dir(path)); err != nil {
		return err
	}
	return disk.ReplaceFile(path, content, func(next *os.File) error {
		return errors.Join(next.Chown(-1, group), next.Chmod(mode))
	})
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

//go:embed templates
var templateFiles embed.FS

// alerts is a copy of deploy/alerts.yaml, which scripts/reference writes.
//
//go:embed alerts.yaml
var alerts []byte

// values are the inputs of a template.
type values map[string]any

// render panics if the template does not fit its values, which no input can cause.
func render(name string, v values) []byte {
	t := template.Must(template.ParseFS(templateFiles, "templates/"+name)).Option("missingkey=error")
	var text bytes.Buffer
	if err := t.Execute(&text, v); err != nil {
		panic(err)
	}
	return text.Bytes()
}

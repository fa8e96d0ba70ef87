package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// binary is onced, compiled for one platform.
type binary struct {
	os, arch string
	program  []byte
	licenses []byte // of onced and of the modules in it
}

// fileName returns the name of a release file for the platform of b.
func (r *release) fileName(b binary, extension string) string {
	return fmt.Sprintf("onced_%s_%s_%s.%s", r.version, b.os, b.arch, extension)
}

func (r *release) compile(ctx context.Context, platform string) (binary, error) {
	var b binary
	b.os, b.arch, _ = strings.Cut(platform, "/")
	runGo := func(args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Dir = r.source
		// These variables override any local settings that would change the binary.
		cmd.Env = append(cmd.Environ(), "GOOS="+b.os, "GOARCH="+b.arch, "CGO_ENABLED=0", "GOFLAGS=-buildvcs=false",
			"GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOFIPS140=off", "GOWORK=off")
		return output(cmd)
	}
	path := filepath.Join(r.work, b.os+"_"+b.arch)
	// The symbol table stays, because profilers and govulncheck use it.
	flags := fmt.Sprintf("-w -X main.version=v%s -X main.commit=%s", r.version, r.commit)
	if _, err := runGo("build", "-trimpath", "-ldflags", flags, "-o", path, "./cmd/onced"); err != nil {
		return b, err
	}
	modules, err := runGo("list", "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}{{end}}", "./cmd/onced")
	if err != nil {
		return b, err
	}
	if b.licenses, err = r.collectLicenses(strings.Split(modules, "\n")); err != nil {
		return b, err
	}
	b.program, err = os.ReadFile(path)
	return b, err
}

var licenseFile = regexp.MustCompile(`(?i)^(licen[sc]e|copying|notice)(-[\w.-]+)?(\.txt|\.md)?$`)

// collectLicenses returns onced's license, followed by those of the modules. Most of them require that their text
// accompanies a binary. Each module is given as its name, a space, and its directory.
func (r *release) collectLicenses(modules []string) ([]byte, error) {
	licenses, err := r.read("LICENSE")
	if err != nil {
		return nil, err
	}
	licenses = append(licenses, "\nonced contains the following Go modules. To get the source code of one, run: go mod download NAME\n"...)
	for _, module := range slices.Compact(slices.Sorted(slices.Values(modules))) {
		name, dir, _ := strings.Cut(module, " ")
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return e.IsDir() || !licenseFile.MatchString(e.Name()) })
		if len(entries) == 0 {
			return nil, fmt.Errorf("module %s has no license file; check whether onced may include it", name)
		}
		for _, entry := range entries {
			text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
			if err != nil {
				return nil, err
			}
			licenses = fmt.Appendf(licenses, "\n===== %s: %s =====\n\n%s", name, entry.Name(), text)
		}
	}
	return licenses, nil
}

func (r *release) writeArchive(b binary) error {
	return r.writeTarGzip(r.fileName(b, "tar.gz"), []file{
		{name: "onced", content: b.program, mode: 0o755},
		{name: "LICENSE", content: b.licenses},
	})
}

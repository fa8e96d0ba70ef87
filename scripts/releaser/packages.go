package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	"github.com/goreleaser/nfpm/v2/rpm"
)

var packageFormats = []struct {
	extension string
	packager  nfpm.Packager
	useradd   string // the package that contains this command
}{
	{"deb", deb.Default, "passwd"},
	{"rpm", rpm.DefaultRPM, "shadow-utils"},
}

// writePackages writes the deb and the rpm. They contain neither settings nor the data directory, so that a package
// manager never replaces or deletes those.
func (r *release) writePackages(b binary) error {
	// nfpm reads the contents of a package from files.
	program, licenses := filepath.Join(r.work, "onced"), filepath.Join(r.work, "copyright")
	if err := errors.Join(os.WriteFile(program, b.program, 0o600), os.WriteFile(licenses, b.licenses, 0o600)); err != nil {
		return err
	}
	install := func(source, destination string, mode fs.FileMode) *files.Content {
		return &files.Content{Source: source, Destination: destination, FileInfo: &files.ContentFileInfo{Mode: mode, MTime: r.time}}
	}
	nodeTemplate, err := r.writeTemplate("onced")
	if err != nil {
		return err
	}
	gatewayTemplate, err := r.writeTemplate("onced-gateway")
	if err != nil {
		return err
	}
	for _, format := range packageFormats {
		info := &nfpm.Info{
			Name: "onced", Version: string(r.version), Arch: b.arch, MTime: r.time, DisableGlobbing: true,
			Section: "net", Priority: "optional", Maintainer: "The onced maintainers", Homepage: homepage, License: license,
			Description: summary + "\nonced runs the first request with an idempotency key, stores the response,\nand returns it to every retry.",
		}
		info.RPM.BuildHost = "localhost"
		info.Depends = []string{format.useradd}
		info.Contents = files.Contents{
			install(program, "/usr/bin/onced", 0o755),
			install(licenses, "/usr/share/doc/onced/copyright", 0o644),
			install(r.source+"/deploy/onced.service", "/usr/lib/systemd/system/onced.service", 0o644),
			install(r.source+"/deploy/onced-gateway.service", "/usr/lib/systemd/system/onced-gateway.service", 0o644),
			install(nodeTemplate, "/usr/lib/systemd/system/onced@.service", 0o644),
			install(gatewayTemplate, "/usr/lib/systemd/system/onced-gateway@.service", 0o644),
		}
		info.Scripts = nfpm.Scripts{
			PostInstall: r.source + "/scripts/releaser/hooks/postinstall",
			PreRemove:   r.source + "/scripts/releaser/hooks/preremove",
			PostRemove:  r.source + "/scripts/releaser/hooks/postremove",
		}
		var content bytes.Buffer
		if err := format.packager.Package(nfpm.WithDefaults(info), &content); err != nil {
			return fmt.Errorf("building the %s: %w", format.extension, err)
		}
		if err := r.write(r.fileName(b, format.extension), content.Bytes()); err != nil {
			return err
		}
	}
	return nil
}

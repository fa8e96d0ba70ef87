package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

const imageUser = 65532

// writeImage writes an OCI archive with one image for all architectures. Docker's classic image store cannot read
// that format, so the archive also has a manifest.json, which lists the same blobs with a tag for each architecture.
func (r *release) writeImage(binaries []binary) error {
	tag := "onced:" + string(r.version)
	var index v1.ImageIndex = empty.Index
	var classic tarball.Manifest
	for _, b := range binaries {
		image, err := r.image(b)
		if err != nil {
			return err
		}
		manifest, err := image.Manifest()
		if err != nil {
			return err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add: image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: b.os, Architecture: b.arch}},
		})
		classic = append(classic, tarball.Descriptor{
			RepoTags: []string{tag + "-" + b.arch},
			Config:   "blobs/sha256/" + manifest.Config.Digest.Hex,
			Layers:   []string{"blobs/sha256/" + manifest.Layers[0].Digest.Hex},
		})
	}
	names := map[string]string{
		"org.opencontainers.image.ref.name": string(r.version),
		"io.containerd.image.name":          "localhost/" + tag, // containerd needs a name with a host
	}
	top := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: index, Descriptor: v1.Descriptor{Annotations: names}})
	dir := filepath.Join(r.work, "image")
	if _, err := layout.Write(dir, top); err != nil {
		return err
	}
	files, err := readTree(os.DirFS(dir))
	if err != nil {
		return err
	}
	manifest, err := json.Marshal(classic)
	if err != nil {
		return err
	}
	archive, err := r.tar(append(files, file{name: "manifest.json", content: manifest}))
	if err != nil {
		return err
	}
	return r.write(fmt.Sprintf("onced_%s_oci.tar", r.version), archive)
}

// image returns the image for one architecture. deploy/Dockerfile has the same settings and explains them.
func (r *release) image(b binary) (v1.Image, error) {
	archive, err := r.tarGzip([]file{
		{name: "LICENSE", content: b.licenses},
		{name: "onced", content: b.program, mode: 0o755},
		{name: "tmp/", mode: 0o1777}, // for large responses on their way to a bucket
		{name: "var/", mode: 0o755},
		{name: "var/lib/", mode: 0o755},
		{name: "var/lib/onced/", mode: 0o755, owner: imageUser},
	})
	if err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive)), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	created := v1.Time{Time: r.time}
	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	base, err = mutate.ConfigFile(base, &v1.ConfigFile{
		OS: b.os, Architecture: b.arch, Created: created, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint:   []string{"/onced"},
			Cmd:          []string{"serve"},
			User:         fmt.Sprintf("%d:%d", imageUser, imageUser),
			WorkingDir:   "/var/lib/onced",
			ExposedPorts: map[string]struct{}{"8080/tcp": {}, "8480/tcp": {}, "8481/tcp": {}},
			Healthcheck: &v1.HealthConfig{
				Test:     []string{"CMD", "/onced", "status", "--ready", "--nodes", "http://127.0.0.1:8480"},
				Interval: 5 * time.Second, Timeout: 5 * time.Second, StartPeriod: 15 * time.Second, Retries: 3,
			},
			Labels: map[string]string{
				"org.opencontainers.image.description": summary,
				"org.opencontainers.image.licenses":    license,
				"org.opencontainers.image.revision":    r.commit,
				"org.opencontainers.image.source":      homepage,
				"org.opencontainers.image.version":     string(r.version),
			},
		},
	})
	if err != nil {
		return nil, err
	}
	return mutate.Append(base, mutate.Addendum{Layer: layer, History: v1.History{Created: created, CreatedBy: "scripts/release"}})
}

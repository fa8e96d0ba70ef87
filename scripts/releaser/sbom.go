package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"debug/buildinfo"
	"fmt"
	"net/url"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// writeSBOM lists the modules that the linker has recorded in the binary. Unlike go.mod, this leaves out the modules
// of tests and of other platforms.
func (r *release) writeSBOM(b binary) error {
	info, err := buildinfo.Read(bytes.NewReader(b.program))
	if err != nil {
		return err
	}
	onced := component(info.Main.Path, "v"+string(r.version))
	onced.Type = cdx.ComponentTypeApplication
	onced.Licenses = &cdx.Licenses{{License: &cdx.License{ID: license}}}
	onced.Hashes = &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(b.program))}}

	components := []cdx.Component{component("stdlib", strings.TrimPrefix(info.GoVersion, "go"))}
	for _, module := range info.Deps {
		module = cmp.Or(module.Replace, module)
		components = append(components, component(module.Path, module.Version))
	}
	var references []string
	for _, c := range components {
		references = append(references, c.BOMRef)
	}

	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: r.time.Format(time.RFC3339), Component: &onced}
	bom.Components = &components
	bom.Dependencies = &[]cdx.Dependency{{Ref: onced.BOMRef, Dependencies: &references}}
	var encoded bytes.Buffer
	if err := cdx.NewBOMEncoder(&encoded, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6); err != nil {
		return err
	}
	return r.write(r.fileName(b, "cdx.json"), encoded.Bytes())
}

func component(module, version string) cdx.Component {
	purl := "pkg:golang/" + module + "@" + url.QueryEscape(version)
	return cdx.Component{Type: cdx.ComponentTypeLibrary, Name: module, Version: version, BOMRef: purl, PackageURL: purl}
}

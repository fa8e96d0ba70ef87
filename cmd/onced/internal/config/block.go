package config

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/disk"
)

// standaloneSettings are the settings that only the file of onced gateway has.
var standaloneSettings = []string{"nodes", "ca", "token", "token_file"}

// ErrNoBlock is the error of CheckBlock for a file whose other settings have valid names and types.
var ErrNoBlock = errors.New("has no gateway block")

// ErrLacksFile is the error of CheckBlock for a file that has nothing but a valid block, as in Git, if a file that the block
// names is missing. CheckBlock then also returns the block.
var ErrLacksFile = errors.New("a file is missing")

// CheckBlock returns the gateway block in the file of a node or a gateway, as written and compiled without a secret.
// Its errors name the line. Of the other settings, it checks only the names and types, so that secrets and the
// listeners' certificates do not have to exist on this machine.
func CheckBlock(path string) (*routes.Config, *routes.Settings, error) {
	notSet := func(string) bool { return false }
	var anything struct {
		Settings map[string]any `yaml:",inline"`
	}
	file, err := merge(path, &anything, anything, notSet)
	if err != nil {
		return nil, nil, err
	}
	if file == nil {
		return nil, nil, errors.New("--config: set it to the file with the gateway block")
	}
	var block *routes.Config
	if file.settings != nil && slices.ContainsFunc(standaloneSettings, file.has) {
		var g Gateway
		_, err = merge(path, &g, g, notSet)
		block = g.Gateway
	} else {
		var s Serve
		_, err = merge(path, &s, s, notSet)
		block = s.Gateway
	}
	if err != nil {
		return nil, nil, err
	}
	if block == nil {
		return nil, nil, fmt.Errorf("config: %s %w", path, ErrNoBlock)
	}
	if block.TLSCert != "" && block.TLSKey != "" {
		block.TLSCert, block.TLSKey = "", ""
	}
	settings, err := routes.Compile(*block, nil)
	if errors.Is(err, fs.ErrNotExist) && len(anything.Settings) == 1 {
		missing := fmt.Errorf("%w: %w", ErrLacksFile, err)
		if settings, err = routes.Compile(block.WithoutFiles(), nil); err == nil {
			return block, settings, missing
		}
	}
	return block, settings, file.locate(disk.Explain(err))
}

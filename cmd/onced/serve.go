package main

import (
	"errors"
	"fmt"

	"github.com/alecthomas/kong"
	_ "golang.org/x/crypto/x509roots/fallback"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/server"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/store"
)

type serveCommand struct {
	config.Serve
}

// Run serves until a signal arrives or the node fails.
func (c *serveCommand) Run(a *cli.App, parsed *kong.Context) error {
	hangups := server.PrepareSignals()
	load := func() (config.Serve, error) { return config.Load(c.Serve, isSet(parsed)) }
	settings, err := load()
	if err != nil {
		return restartable(cli.Refuse(err))
	}
	log, flush := logs.SummarizeRepeats(a.NewLogger(settings.LogLevel, settings.LogFormat).With("node", settings.NodeID))
	defer flush()
	process := serverProcess(a, log, hangups)
	exit := process.Exit
	process.Exit = func(err error) { exit(disk.ExplainIn(settings.DataDir, err)) }
	err = disk.Explain(server.RunNode(a.Ctx, process, server.Node{Settings: settings, Load: load}))
	if errors.Is(err, store.ErrNeedsMigration) {
		return cli.Refuse(fmt.Errorf("%w; for this node: %s", err, migrateCommand{DataDir: settings.DataDir, TokensFile: settings.TokensFile}.line()))
	}
	return restartable(err)
}

// restartable turns the refusal of a server into a failure if its cause can pass. After a refusal, systemd would leave the
// server stopped, even when the port is free or the disk has space again.
func restartable(err error) error {
	if disk.Passing(err) || errors.Is(err, store.ErrLocked) {
		return errors.New(cli.OneLine(disk.Explain(err).Error()))
	}
	return err
}

package main

import (
	"github.com/alecthomas/kong"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/server"
	"github.com/onced/onced/internal/logs"
)

type gatewayCommand struct {
	config.Gateway
}

// Run protects an upstream until a signal arrives.
func (c *gatewayCommand) Run(a *cli.App, parsed *kong.Context) error {
	hangups := server.PrepareSignals()
	load := func() (config.Gateway, error) { return config.LoadGateway(c.Gateway, isSet(parsed)) }
	settings, err := load()
	if err != nil {
		return restartable(cli.Refuse(err))
	}
	log, flush := logs.SummarizeRepeats(a.NewLogger(settings.LogLevel, settings.LogFormat))
	defer flush()
	return restartable(server.RunGateway(a.Ctx, serverProcess(a, log, hangups), settings, load))
}

package main

import (
	"github.com/alecthomas/kong"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/server"
)

type gatewayCommand struct {
	config.Gateway
}

// Run protects an upstream until a signal arrives.
func (c *gatewayCommand) Run(a *app, parsed *kong.Context) error {
	server.LimitMemory()
	hangups := server.PrepareSignals()
	load := func() (config.Gateway, error) { return config.LoadGateway(c.Gateway, isSet(parsed)) }
	settings, err := load()
	if err != nil {
		return restartable(refusal{err})
	}
	log := a.newLogger(settings.LogLevel, settings.LogFormat)
	return restartable(server.RunGateway(a.ctx, a.process(log, hangups), settings, load))
}

// Command onced runs the nodes and gateways of a cluster, and contains the tools to operate it.
//
// Its exit code is 0 for success, 1 for a failure, and 2 if the command refused to start because of invalid settings
// or an unsafe state. A refused command prints one line and has changed nothing. onced status exits with 3 if the
// cluster is degraded, onced doctor if it has only warnings, and onced compare if it has only left out a node.
package main

import (
	"context"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/keyscmd"
	"github.com/onced/onced/cmd/onced/internal/server"
	"github.com/onced/onced/cmd/onced/internal/setupcmd"
	"github.com/onced/onced/cmd/onced/internal/transfercmd"
	"github.com/onced/onced/internal/terminal"
)

type commands struct {
	Serve   serveCommand   `cmd:"" group:"Run onced" help:"Run a node. It includes a gateway if routes are configured."`
	Gateway gatewayCommand `cmd:"" group:"Run onced" help:"Run a gateway without a node, next to the service that it protects."`
	Verify  verifyCommand  `cmd:"" group:"Run onced" help:"Check a configuration file, and test its gateway and service with a sample request."`
	Secret  secretCommand  `cmd:"" group:"Run onced" help:"Create or rotate the secret that the nodes of a cluster share."`
	Token   tokenCommand   `cmd:"" group:"Run onced" help:"Create, list, and revoke API tokens."`

	Init      setupcmd.Init      `cmd:"" group:"Set up production" help:"Create a cluster, and write a folder for each node. Run it once, on the first node."`
	Install   setupcmd.Install   `cmd:"" group:"Set up production" help:"Install a node's or a service's folder on this machine, and start or reload its unit."`
	Deploy    setupcmd.Deploy    `cmd:"" group:"Set up production" help:"Install the folders on their machines, over SSH."`
	Connect   setupcmd.Connect   `cmd:"" group:"Set up production" help:"Write the folder for a service, and HAProxy's file. Run it again to change the routes or the machines."`
	Reconnect setupcmd.Reconnect `cmd:"" group:"Set up production" help:"Update the services' folders after a restore, or after the nodes have changed."`
	Retire    setupcmd.Retire    `cmd:"" group:"Set up production" help:"Revoke the tokens of a service, and move its folder aside."`
	Renew     setupcmd.Renew     `cmd:"" group:"Set up production" help:"Renew the nodes' certificates or their encryption key, or write the folder for another machine."`

	Status   statusCommand      `cmd:"" group:"Operate a cluster" help:"Show the health of the cluster and the state of its nodes."`
	Doctor   doctorCommand      `cmd:"" group:"Operate a cluster" help:"Check the machines and settings of the nodes, and say what to change."`
	Compare  compareCommand     `cmd:"" group:"Operate a cluster" help:"List the keys that differ between the nodes. It changes nothing."`
	Incident incidentCommand    `cmd:"" group:"Operate a cluster" help:"Clear an incident."`
	Keys     keyscmd.Command    `cmd:"" group:"Operate a cluster" help:"Inspect records, settle unknown outcomes, and delete records."`
	Routes   routesCommand      `cmd:"" group:"Operate a cluster" help:"List the routes of the gateways, and accept changes that hide live keys."`
	Gap      gapCommand         `cmd:"" group:"Operate a cluster" help:"Start or end a gap, the period in which routes look up each new key before they run it."`
	Members  membersCommand     `cmd:"" group:"Operate a cluster" help:"List and remove nodes."`
	Move     moveCommand        `cmd:"" group:"Operate a cluster" help:"Let a stopped node start at a new address, with its data."`
	Upgrade  upgradeCommand     `cmd:"" group:"Operate a cluster" help:"Prepare a rolling upgrade."`
	Migrate  migrateCommand     `cmd:"" group:"Operate a cluster" help:"Convert the data directory of a stopped node from onced 0.1.0."`
	Backup   backupCommand      `cmd:"" group:"Operate a cluster" help:"Save all records to a file."`
	Import   transfercmd.Import `cmd:"" group:"Operate a cluster" help:"Copy idempotency keys from Redis, PostgreSQL, or a file."`
	Export   transfercmd.Export `cmd:"" group:"Operate a cluster" help:"Write all keys to a file as JSON lines."`
	Restore  restoreCommand     `cmd:"" group:"Operate a cluster" help:"Create a new cluster from a backup."`
	Recover  recoverCommand     `cmd:"" group:"Operate a cluster" help:"Create a new cluster from one node, after a majority is lost for good."`

	Dev      devCommand      `cmd:"" group:"Try it" help:"Run a gateway for a service on this machine. Its keys are deleted when it stops."`
	Demo     demoCommand     `cmd:"" group:"Try it" help:"Send payments with and without onced, and compare what was charged."`
	Bench    benchCommand    `cmd:"" group:"Try it" help:"Measure the throughput and latency of a running cluster."`
	Provider providerCommand `cmd:"" group:"Try it" help:"Run a payment service that counts its charges."`
	Version  versionCommand  `cmd:"" group:"Operate a cluster" help:"Show the version."`

	Completion completionCommand `cmd:"" group:"Operate a cluster" help:"Print a script that completes commands and flags in bash, zsh, or fish."`
}

const description = `onced makes a sensitive HTTP operation happen once, no matter how often its request is sent.

Every flag is also an environment variable, such as ONCED_NODE_ID for --node-id. An empty variable is ignored.`

func main() {
	server.LimitMemory()
	if len(os.Args) > 1 && (os.Args[1] == "serve" || os.Args[1] == "gateway") {
		if err := server.SetTimerSlack(); err != nil {
			os.Exit((&cli.App{Stderr: os.Stderr}).Exit(err))
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	signaled, restore := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(signaled, func() {
		restore() // The next signal ends the process immediately.
		cancel()
	})
	a := &cli.App{Ctx: ctx, Stdin: os.Stdin, Stdout: terminal.NewWriter(os.Stdout), Stderr: terminal.NewWriter(os.Stderr)}
	os.Exit(run(a, os.Args[1:]))
}

// run parses the arguments, runs the command, and returns its exit code.
func run(a *cli.App, args []string) int {
	config.CleanEnvironment()
	if len(args) > 0 && args[0] == "help" {
		args = append(args[1:], "--help")
	}
	log.SetOutput(a.Guard(a.Stderr)) // Libraries use the standard logger.
	parser, err := newParser(&commands{})
	if err != nil {
		return a.Exit(err)
	}
	parsed, err := parser.Parse(args)
	if err != nil {
		return a.Exit(cli.Refuse(err))
	}
	return a.Exit(parsed.Run(a, parsed))
}

func newParser(grammar any) (*kong.Kong, error) {
	return kong.New(grammar, append(config.FlagSpellings(),
		kong.Name("onced"), kong.Description(description), kong.DefaultEnvars("ONCED"),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true}),
		kong.ValueFormatter(func(v *kong.Value) string { return v.Help }), // without the environment variables
	)...)
}

// serverProcess returns the environment of a server that writes to log.
func serverProcess(a *cli.App, log *slog.Logger, hangups <-chan os.Signal) server.Process {
	version, commit := build()
	return server.Process{Log: log, Version: version, Commit: commit, Hangups: hangups, Exit: func(err error) { os.Exit(a.Exit(err)) }}
}

// isSet returns a function that reports whether a flag was set, on the command line or in the environment.
func isSet(parsed *kong.Context) func(flag string) bool {
	return func(flag string) bool {
		_, inEnvironment := os.LookupEnv(config.EnvName(flag))
		return inEnvironment || cli.OnCommandLine(parsed, flag)
	}
}

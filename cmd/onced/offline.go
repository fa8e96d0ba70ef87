package main

import (
	"context"
	"errors"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/progress"
)

// offlineFlags are the flags of commands that change a data directory while no node uses it.
type offlineFlags struct {
	DataDir string `required:"" placeholder:"DIR" help:"Data directory of the node."`
	NodeID  string `required:"" placeholder:"NAME" help:"Name of the node."`
	Address string `name:"cluster-advertise" default:"127.0.0.1:8481" placeholder:"HOST:PORT" help:"Address at which other nodes reach this node. The node corrects the address when it becomes the leader (${default})."`
	cli.KeyFileFlag
}

func (f offlineFlags) config(a *cli.App) (cluster.OfflineConfig, error) {
	keys, err := config.ReadEncryptionKeys(f.EncryptionKeyFile, f.DataDir)
	if err != nil {
		return cluster.OfflineConfig{}, cli.Refuse(err)
	}
	return cluster.OfflineConfig{
		NodeID: f.NodeID, DataDir: f.DataDir, Address: f.Address, EncryptionKeys: &keys,
		Logger: a.NewLogger("warn", "text"),
	}, nil
}

// nextSteps is printed after a command has created a new cluster.
const nextSteps = `
Next steps:
  1. Wherever cluster_id is set, in nodes, gateways, or clients, change it to the
     new ID. Other gateways and clients switch by themselves.
  2. Start this node as usual. Until most of --nodes have joined it, commands
     need the new ID in --cluster-id or ONCED_CLUSTER_ID.
  3. Move the data directory of each other node aside, and keep it: it may have
     keys that this node lacks. Start that node with --replace and its own name.
`

// errInterrupted ends the work of a command after a signal.
var errInterrupted = errors.New("interrupted")

// recordProgress shows the steps that read every record, and ends them with its context.
type recordProgress struct {
	*progress.Bar
	ctx context.Context
}

// Advance implements store.Progress.
func (p recordProgress) Advance(done, total int) error {
	if done%1000 != 0 && done != total {
		return nil
	}
	p.Step(done, total)
	if p.ctx.Err() != nil {
		return errInterrupted
	}
	return nil
}

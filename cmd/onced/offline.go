package main

import (
	"context"
	"errors"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/terminal"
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
Next steps, as in docs/production.md#restore-a-backup:
  1. Stop the callers that have no cluster_id, such as Redis clients. They would
     use the new cluster before it has the missing keys.
  2. Move the data directory of each other node aside, and keep it: it may have
     keys that this node lacks.
  3. Give all nodes the new ID, with onced renew --restored ID and
     onced deploy nodes. Without a setup folder, use --cluster-id, and --replace
     with their own names.
  4. Start the nodes, and import the missing keys. Commands need the new ID too.
  5. Only then give gateways and clients the new ID, with onced reconnect or in
     their cluster_id, and start the callers of step 1.
`

// errInterrupted ends the work of a command after a signal.
var errInterrupted = errors.New("interrupted")

// recordProgress shows the steps that read every record, and ends them with its context.
type recordProgress struct {
	*terminal.Bar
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

//go:build linux

// Command chaos injects faults into a cluster of real nodes while clients use it, and checks that
// onced conforms to its specification. Start it with scripts/chaos.
//
// A campaign consists of rounds. In each round, clients call all nodes and record what they send
// and receive, while faults are injected and repaired (package nemesis). After the round, the
// campaign waits until the cluster is healthy and checks the recorded history (package check). It
// ends at the first violation and keeps the history and the logs. After a pause that is too long or
// a false alarm of a node, it continues, and fails at the end.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/chaos/nemesis"
	"github.com/onced/onced/lab/faults"
)

type options struct {
	Duration   time.Duration `default:"2m" help:"How long to inject faults (default: ${default}). The checks take additional time."`
	Round      time.Duration `default:"25s" help:"Time between two checks (default: ${default})."`
	Seed       uint64        `help:"Selects the faults. The default is a random seed."`
	Faults     []string      `placeholder:"NAME,..." help:"Inject only these faults. A name can end in *. With none, write at full load on the disk of $TMPDIR, and fail if there is an election."`
	Skip       []string      `placeholder:"NAME,..." help:"Do not inject these faults. A name can end in *."`
	List       bool          `help:"List all faults."`
	Isolated   bool          `help:"Exit with code 77 if this machine has no network namespaces, instead of skipping some faults."`
	Compose    bool          `help:"Test containers of the shipped image instead of processes."`
	Encrypt    bool          `help:"Encrypt the files of the nodes, rotate the key in each round, and make the nodes purge their files."`
	OneService bool          `help:"Leave out the private service, which runs beside the default one with the same keys."`
	Prove      bool          `help:"Add each known bug to the nodes, one at a time, and verify that the campaign finds it."`
	Bug        string        `placeholder:"NAME" help:"Add a known bug to the nodes. The bugs are in lab/chaos/bugs."`
	Out        string        `placeholder:"DIR" type:"path" help:"Write the report to DIR/campaign.md and DIR/campaign.json."`
}

var (
	errViolation   = errors.New("onced violated its specification")
	errUnsupported = errors.New("not supported on this machine")
)

func main() {
	var o options
	kong.Parse(&o, kong.Name("scripts/chaos"), kong.UsageOnError(),
		kong.Description("Injects faults into a cluster of three nodes while clients use it, and checks that onced conforms to its specification."))
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // the first signal ends the round, and the second one kills the process
	err := run(ctx, o)
	switch {
	case err == nil:
		return
	case errors.Is(err, errViolation):
		os.Exit(1)
	}
	fmt.Fprintln(os.Stderr, "chaos:", err)
	if errors.Is(err, errUnsupported) {
		os.Exit(77)
	}
	os.Exit(2)
}

func run(ctx context.Context, o options) error {
	var faults []nemesis.Fault
	var err error
	if !o.isFullLoad() {
		faults, err = nemesis.Named(o.Faults)
	}
	if err == nil {
		faults, err = nemesis.Without(faults, o.Skip)
	}
	switch {
	case err != nil:
		return err
	case o.List:
		for _, f := range faults {
			fmt.Printf("%-20s %s\n", f.Name, f.Description)
		}
		return nil
	case len(faults) == 0 && !o.isFullLoad():
		return errors.New("--skip leaves no fault")
	case o.Duration <= 0 || o.Round <= 0:
		return errors.New("--duration and --round must be positive")
	case o.Compose && (o.Prove || o.Bug != ""):
		return errors.New("--compose tests the shipped image, which has no known bugs")
	case o.Encrypt && (o.Compose || o.Prove):
		return errors.New("--encrypt works with neither --compose nor --prove")
	case o.isFullLoad() && (o.Prove || o.Out != ""):
		return errors.New("--faults none prints its result, and works with neither --prove nor --out")
	case o.Isolated && !cluster.Isolated():
		return fmt.Errorf("network namespaces are %w: they require root, ip (iproute2), and unshare", errUnsupported)
	case o.Prove:
		return prove(ctx, o.Seed)
	}
	if o.Seed == 0 {
		o.Seed = uint64(time.Now().UnixNano()) % 1_000_000
	}
	dir, err := os.MkdirTemp("", "onced-chaos-")
	if err != nil {
		return err
	}
	c := &campaign{options: o, dir: dir}
	c.report = report{Seed: o.Seed, Containers: o.Compose, Encrypted: o.Encrypt, Effects: map[string][]interruption{}}
	if o.isFullLoad() {
		err = c.fullLoad(ctx)
	} else {
		err = c.run(ctx, faults)
	}
	if c.cluster != nil {
		if closeErr := c.cluster.Close(); closeErr != nil {
			fmt.Fprintln(os.Stderr, "chaos: removing the cluster:", closeErr)
		}
	}
	if err == nil || errors.Is(err, errUnsupported) {
		return errors.Join(err, os.RemoveAll(dir))
	}
	fmt.Printf("\nThe nodes' logs are in %s.\n", dir)
	return err
}

// repeatCommand returns the command that injects the same faults again.
func (o options) repeatCommand() string {
	command := fmt.Sprintf("scripts/chaos --seed %d --duration %s --round %s", o.Seed, o.Duration, o.Round)
	if len(o.Faults) > 0 {
		command += " --faults '" + strings.Join(o.Faults, ",") + "'"
	}
	if len(o.Skip) > 0 {
		command += " --skip '" + strings.Join(o.Skip, ",") + "'"
	}
	if o.Bug != "" {
		command += " --bug " + o.Bug
	}
	if o.Encrypt {
		command += " --encrypt"
	}
	if o.OneService {
		command += " --one-service"
	}
	if o.Compose {
		command += " --compose"
	}
	return command
}

// newCluster builds the nodes and creates a cluster.
func newCluster(ctx context.Context, o options, dir string) (*cluster.Cluster, error) {
	settings := cluster.Options{
		Dir: dir, Seed: o.Seed, Binary: filepath.Join(dir, "onced"), Plain: o.isFullLoad(), Encrypt: o.Encrypt, Duration: o.Duration,
		Private: !o.OneService && !o.Compose && !o.isFullLoad(),
	}
	if o.Compose {
		if out, err := exec.CommandContext(ctx, "docker", "info").CombinedOutput(); err != nil {
			return nil, fmt.Errorf("containers are %w: %w: %s", errUnsupported, err, out)
		}
		fmt.Println("building the image and starting its containers")
		return cluster.NewContainers(settings)
	}
	var overlay faults.Overlay
	if o.Bug != "" {
		b, err := bugNamed(o.Bug)
		if err != nil {
			return nil, err
		}
		if overlay, err = b.apply(".", dir); err != nil {
			return nil, err
		}
	}
	if err := overlay.Build(ctx, "-o", settings.Binary, faults.Command); err != nil {
		return nil, err
	}
	return cluster.New(settings)
}

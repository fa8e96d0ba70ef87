//go:build e2e && linux

package mistakes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// gapTimeout is the timeout of the operations in TestOnceInGap. The gap becomes quiet after about the same time. It must be
// long enough for a busy machine to start the workers and to finish an operation with two steps.
const gapTimeout = 10 * time.Second

// A gapWorker calls once until it has a result, and returns that. A key that ends in "steps" has two steps, and others have
// a lookup. The provider is a directory with a file for each key that it has seen, and a line for each execution.
type gapWorker func(ctx context.Context, provider, key string) (string, error)

const gapWorkerNode = `
const fs = require('node:fs')
const { Client } = require('../../clients/node/onced.cjs')
const [url, provider, timeout, key] = process.argv.slice(1)
const charge = ({ key }) => (fs.appendFileSync(provider + '/' + key, 'charge\n'), 'ran')
const lookup = ({ key }) => fs.existsSync(provider + '/' + key) ? 'found' : null
const checkout = async ({ step }) => await step('stock', charge, { lookup }) + ' ' + await step('charge', charge, { lookup })
const [work, options] = key.endsWith('steps') ? [checkout, { steps: true }] : [charge, { lookup, lookupByAccount: true }]
const client = new Client({ nodes: url })
const attempt = () => client.once(key, work, { account: 'ann', timeout, ...options }).then(console.log, error => {
  if (error.code !== 'request_in_progress' || error.retry !== 'same_key') throw error
  setTimeout(attempt, 200)
})
attempt()
`

const gapWorkerPython = `
import pathlib, sys, time
sys.path.insert(0, "../../clients/python")
import onced
url, provider, timeout, key = sys.argv[1:]

def charge(key):
    with open(pathlib.Path(provider, key), "a") as file:
        file.write("charge\n")
    return "ran"

def lookup(question):
    return "found" if pathlib.Path(provider, question.key).exists() else onced.NOT_FOUND

def checkout(operation):
    return " ".join(operation.step(name, lambda step: charge(step.key), lookup=lookup) for name in ("stock", "charge"))

work, options = lambda: charge(key), {"lookup": lookup, "lookup_by_account": True}
if key.endswith("steps"):
    work, options = checkout, {"steps": True}
client = onced.Client(url)
while True:
    try:
        print(client.once(key, work, account="ann", timeout=timeout, **options))
        break
    except onced.OncedError as error:
        if (error.code, error.retry) != ("request_in_progress", "same_key"):
            raise
        time.sleep(0.2)
`

func gapProgram(args ...string) gapWorker {
	return func(ctx context.Context, provider, key string) (string, error) {
		command := exec.CommandContext(ctx, args[0], args[1:]...)
		command.Args = append(command.Args, provider, gapTimeout.String(), key)
		var log strings.Builder
		command.Stderr = &log
		result, err := command.Output()
		if err != nil {
			return "", fmt.Errorf("%w: %s", err, &log)
		}
		return strings.TrimSpace(string(result)), nil
	}
}

func gapWorkerGo(keeper onced.Keeper) gapWorker {
	return func(ctx context.Context, provider, key string) (string, error) {
		charge := func(_ context.Context, a client.Attempt) (string, error) {
			file, err := os.OpenFile(filepath.Join(provider, a.Key), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
			if err != nil {
				return "", err
			}
			_, err = file.WriteString("charge\n")
			return "ran", errors.Join(err, file.Close())
		}
		lookup := func(_ context.Context, q client.Question) (string, error) {
			_, err := os.Stat(filepath.Join(provider, q.Key))
			if os.IsNotExist(err) {
				return "", client.ErrNotFound
			}
			return "found", err
		}
		work, options := charge, client.OnceOptions[string]{Account: "ann", Timeout: gapTimeout}
		if options.Steps = strings.HasSuffix(key, "steps"); options.Steps {
			work = func(ctx context.Context, _ client.Attempt) (string, error) {
				stock, err1 := client.Step(ctx, "stock", charge, &client.StepOptions[string]{Lookup: lookup})
				paid, err2 := client.Step(ctx, "charge", charge, &client.StepOptions[string]{Lookup: lookup})
				return stock + " " + paid, cmp.Or(err1, err2)
			}
		} else {
			options.Lookup, options.LookupByAccount = lookup, true
		}
		for {
			result, err := client.Once(ctx, keeper, key, work, &options)
			if onced.CodeOf(err) != onced.CodeRequestInProgress || onced.AsProblem(err).Advice() != onced.RetrySameKey {
				return result, err
			}
			time.Sleep(200 * time.Millisecond)
		}
	}
}

// TestOnceInGap restores a backup that lacks completed operations, and retries them with the client of each language.
func TestOnceInGap(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "node", "python3")
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	n, provider, file := c.Nodes[0], t.TempDir(), filepath.Join(c.Dir, "backup")
	workers := map[string]gapWorker{
		"node":   gapProgram("node", "-e", gapWorkerNode, c.URLs()[0]),
		"python": gapProgram("python3", "-B", "-c", gapWorkerPython, c.URLs()[0]),
		"go":     gapWorkerGo(c.Keeper),
	}
	wantResults := func(results map[string]string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), rig.Timeout)
		defer cancel()
		var calls sync.WaitGroup
		for language, worker := range workers {
			for key, want := range results {
				calls.Go(func() {
					if got, err := worker(ctx, provider, language+"-"+key); got != want || err != nil {
						t.Errorf("%s-%s: got %q and the error %v, want %q", language, key, got, err, want)
					}
				})
			}
		}
		calls.Wait()
	}

	c.Succeed("backup", file)
	wantResults(map[string]string{"lost": "ran", "lost-steps": "ran ran"})
	n.Kill()
	c.Must(os.Rename(n.Data, n.Data+".old"))
	rig.Run(t, "restore", "--data-dir", n.Data, "--node-id", n.Name, file).Want(t, 0, "starts with a gap")
	restored := time.Now()
	c.StartNodes()
	wantResults(map[string]string{"lost": "found", "lost-steps": "found found", "new": "ran", "new-steps": "ran ran"})

	charges, err := os.ReadDir(provider)
	c.Must(err)
	if want := 6 * len(workers); len(charges) != want {
		t.Errorf("the provider has seen %d keys, want %d", len(charges), want)
	}
	for _, charge := range charges {
		info, err := charge.Info()
		c.Must(err)
		if executions := int(info.Size()) / len("charge\n"); executions != 1 {
			t.Errorf("%s has run %d times", charge.Name(), executions)
		}
		if after := info.ModTime().Sub(restored); after > 0 && after < gapTimeout {
			t.Errorf("%s has run %s after the restore, before the gap was quiet", charge.Name(), after)
		}
	}
}

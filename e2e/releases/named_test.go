//go:build e2e && long && linux

package releases

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
)

const namedInNode = `
const { Client } = require('./onced.cjs')
const call = new Client({ nodes: [process.argv[1]] }).operation('ship', ({ step }, item) => {
  console.log('running')
  return step('pack', () => item)
}, { timeout: '30s' })
call('node', 'tea', { account: 'ann' }).then(console.log, (error) => console.log('error:', error.code, error.message))`

const namedInPython = `
import sys, onced
def ship(operation, item):
    print("running")
    return operation.step("pack", lambda _: item)
call = onced.Client([sys.argv[1]]).operation("ship", ship, timeout=30)
try:
    print(call("python", "tea", account="ann"))
except onced.OncedError as error:
    print("error:", error.code, error)`

func namedInGo(url string) (output string, err error) {
	ctx := context.Background()
	c, err := client.New(client.Config{Nodes: []string{url}})
	if err != nil {
		return "", err
	}
	defer c.Close(ctx)
	ship, err := client.RegisterOperation(ctx, c, "ship", func(ctx context.Context, item string) (string, error) {
		output += "running\n"
		return client.Step(ctx, "pack", func(context.Context, client.Attempt) (string, error) { return item, nil }, nil)
	}, client.OperationOptions[string, string]{Timeout: 30 * time.Second})
	if err != nil {
		return "", err
	}
	item, err := ship.Call(ctx, "ann", "go", "tea")
	if err != nil {
		return output + fmt.Sprintln("error:", err), nil
	}
	return output + item + "\n", nil
}

// namedCalls call a named operation at one node with the clients of the working tree, always with the same key. The output has
// a line if the function has run, and then the result or the error.
var namedCalls = map[string]func(url string) (string, error){
	"Go":      namedInGo,
	"Node.js": func(url string) (string, error) { return run("../../clients/node", "node", "-e", namedInNode, url) },
	"Python": func(url string) (string, error) {
		return run("../../clients/python", "python3", "-Bc", namedInPython, url)
	},
}

// wantNamedRun verifies that named calls run once, and that the other nodes replay them.
func wantNamedRun(t *testing.T, list []*harness.Node) {
	want := "running\ntea\n"
	for _, n := range list {
		for language, call := range namedCalls {
			if got, err := call("http://" + n.API); err != nil || got != want {
				t.Errorf("after the upgrade, a named call of %s at %s prints %q, want %q (error: %v)", language, n.Name, got, want, err)
			}
		}
		want = "tea\n"
	}
}

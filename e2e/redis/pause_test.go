//go:build e2e && linux

package redis

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestRedisDeleteAtFrozenNode sends deletes and a result to a frozen node with ioredis, which times out and hangs up.
// Retries store their results on another node. After the node has continued, all results must exist.
func TestRedisDeleteAtFrozenNode(t *testing.T) {
	t.Parallel()
	modules := testenv.NodeModules(t, "ioredis")
	c := rig.StartCluster(t, func(n *harness.Node) { n.Settings["redis_addr"] = n.Redis })
	leader := c.AwaitLeader()
	frozen := c.Except(leader)[0]
	var keys []string
	for i := range 20 {
		keys = append(keys, fmt.Sprint("order-", i))
	}

	app := exec.CommandContext(t.Context(), "node", append([]string{"apps/abandon.cjs", frozen.Redis}, keys...)...)
	app.Env, app.Stderr = append(os.Environ(), "NODE_PATH="+modules), t.Output()
	input, err := app.StdinPipe()
	c.Must(err)
	output, err := app.StdoutPipe()
	c.Must(err)
	c.Must(app.Start())
	_, err = bufio.NewReader(output).ReadString('\n')
	c.Must(err)
	c.Must(frozen.Signal(syscall.SIGSTOP))
	c.Must(input.Close())
	c.Must(app.Wait())

	conn, err := net.Dial("tcp", leader.Redis)
	c.Must(err)
	retries := rig.NewRedisConn(t, conn)
	for _, key := range keys {
		retries.Want("SET "+key+" result", "+OK")
	}
	c.Must(frozen.Signal(syscall.SIGCONT))

	// The abandoned SET is the last command, so the node has then processed the deletes.
	replies := bufio.NewReader(conn)
	rig.Eventually(t, func() error {
		fmt.Fprint(conn, "EXISTS abandoned\r\n")
		if reply, err := replies.ReadString('\n'); reply != ":1\r\n" {
			return fmt.Errorf("the abandoned result is missing: reply %q, error %v", reply, err)
		}
		return nil
	})
	retries.Want("EXISTS "+strings.Join(keys, " "), ":20")
}

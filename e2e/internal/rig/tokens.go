//go:build e2e

package rig

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/tokens"
)

// SecuredCluster requires tokens. Its tokens file has only root.
type SecuredCluster struct {
	*Cluster
	Root string
}

// AsRoot runs a command against the cluster.
func (c SecuredCluster) AsRoot(args ...string) Output {
	return Run(c.T, append(args, "--nodes", strings.Join(c.URLs(), ","), "--token", c.Root)...)
}

// Create returns a new token of the cluster.
func (c SecuredCluster) Create(name string, flags ...string) (token string) {
	c.T.Helper()
	token, _, _ = strings.Cut(c.AsRoot(append([]string{"token", "create", "--name", name}, flags...)...).Want(c.T, 0, "Created").Text, "\n")
	return token
}

// Open sends a GET request with a token.
func (c SecuredCluster) Open(n *harness.Node, token, path string) *http.Response {
	c.T.Helper()
	r, err := http.NewRequestWithContext(c.T.Context(), http.MethodGet, "http://"+n.API+path, nil)
	c.Must(err)
	r.Header.Set("Authorization", "Bearer "+token)
	response, err := (&http.Client{Timeout: Timeout, Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
	c.Must(err)
	c.T.Cleanup(func() { response.Body.Close() })
	return response
}

// WantStatus checks the status with which a node responds to a token.
func (c SecuredCluster) WantStatus(n *harness.Node, token string, want int) {
	c.T.Helper()
	if got := c.Open(n, token, "/v1/whoami").StatusCode; got != want {
		c.T.Errorf("%s responds with %d, want %d", n.Name, got, want)
	}
}

// RedisSession returns a function that sends a command on one connection, and checks the beginning of its reply.
func (c SecuredCluster) RedisSession(n *harness.Node, token string) func(command, want string) {
	conn, err := net.Dial("tcp", n.Redis)
	c.Must(err)
	c.T.Cleanup(func() { conn.Close() })
	replies := bufio.NewReader(conn)
	do := func(command, want string) {
		c.T.Helper()
		c.Must(conn.SetDeadline(time.Now().Add(Timeout)))
		fmt.Fprintf(conn, "%s\r\n", command)
		if got, err := replies.ReadString('\n'); !strings.HasPrefix(got, want) {
			c.T.Errorf("%.8s: got %q, %v, want %s", command, got, err, want)
		}
	}
	do("AUTH "+token, "+OK")
	return do
}

// NewToken returns a token and its line for the tokens file.
func NewToken(t *testing.T, tenant string, role tokens.Roles) (token, line string) {
	t.Helper()
	stdout, stderr, code := Invoke(t, nil, "token", "new", "--tenant", tenant, "--role", role.String())
	lines := strings.SplitAfter(stdout, "\n")
	limited := role == tokens.RoleClient || role == tokens.RoleSupport
	if strings.Contains(stderr, "--tenant does not limit the role") == limited {
		t.Errorf("the note for the role %s is %q", role, stderr)
	}
	if code != ExitDone || len(lines) != 3 || lines[2] != "" {
		t.Fatalf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	return strings.TrimSpace(lines[0]), lines[1]
}

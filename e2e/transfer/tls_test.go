//go:build e2e && linux

package transfer

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

// TestImportRedisTLS reads from a Redis that has a private authority and requires client certificates.
func TestImportRedisTLS(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "redis-server", "redis-cli")
	authority, dir, notAfter := certtest.New(t), t.TempDir(), time.Now().Add(time.Hour)
	file := func(name string) string { return filepath.Join(dir, name) }
	authority.Issue(t, file("server.crt"), file("server.key"), "redis", notAfter)
	authority.IssueClient(t, file("client.crt"), file("client.key"), "import", notAfter)
	certtest.New(t).IssueClient(t, file("other.crt"), file("other.key"), "import", notAfter)
	plainPort, port := rig.FreePort(t), rig.FreePort(t)
	rig.StartRedis(t, "127.0.0.1", plainPort, "--requirepass", sourcePassword, "--tls-port", port,
		"--tls-cert-file", file("server.crt"), "--tls-key-file", file("server.key"), "--tls-ca-cert-file", authority.File)
	rig.Eventually(t, func() error {
		if reply := rig.RedisCLI("127.0.0.1", plainPort, "--no-auth-warning", "-a", sourcePassword, "set", "idem:POST:/charge:k", `["paid", 201]`); reply != "OK" {
			return fmt.Errorf("the reply to SET is %s", reply)
		}
		return nil
	})
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	from := func(start string, flags ...string) rig.Output {
		return importer(c, "redis", start+"127.0.0.1:"+port, "--for", "middleware", "--scope=", "--account", "acme").run(flags...)
	}
	const secure = "rediss://:" + sourcePassword + "@"
	ca := "--source-ca=" + authority.File
	as := func(name string) []string {
		return []string{ca, "--source-cert", file(name + ".crt"), "--source-key", file(name + ".key")}
	}
	from(secure).Want(t, 2, "set --source-ca")
	from(secure, ca).Want(t, 2, "requires a client certificate")
	from("rediss://", ca).Want(t, 2, "requires a client certificate")
	from(secure, as("other")...).Want(t, 2, "has refused the client certificate")
	from("rediss://:wrong@", as("client")...).Want(t, 2, "WRONGPASS")
	from("redis://").Want(t, 2, "begin the URL with rediss://")
	from("redis://", ca).Want(t, 2, "require TLS")
	from(secure, as("client")...).Want(t, 0, "1 added")
	if r := middlewareOf(c)("acme", "k"); r.Body != "paid" {
		t.Errorf("the retry got %s", r)
	}
}

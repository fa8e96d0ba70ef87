//go:build e2e && linux

package redis

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// redisClients lists the clients that the docs advise on.
var redisClients = []struct{ title, library, file string }{
	{"ioredis", "ioredis", "apps/app.cjs"},
	{"node-redis", "node-redis", "apps/app.cjs"},
	{"redis-py", "redis-py", "apps/app.py"},
	{"go-redis", "go-redis", "../../redisapi/clienttest/app/main.go"},
	{"Laravel", "laravel", "apps/app.php"},
	{"Lettuce", "lettuce", "apps/App.java"},
}

// TestRedisAdviceIsMeasured verifies that the applications contain each setting from the table of clients in the docs.
func TestRedisAdviceIsMeasured(t *testing.T) {
	_, section, _ := strings.Cut(redisDocs(t), "\n## Configure your client\n")
	for _, client := range redisClients {
		source, err := os.ReadFile(client.file)
		if err != nil {
			t.Fatal(err)
		}
		row := regexp.MustCompile(`(?m)^\| ` + client.title + `\b.*`).FindString(section)
		settings := regexp.MustCompile("`(.+?)`").FindAllStringSubmatch(row, -1)
		if len(settings) == 0 {
			t.Errorf("the docs have no settings for %s", client.title)
		}
		for _, setting := range settings {
			if !strings.Contains(string(source), setting[1]) {
				t.Errorf("%s does not contain %s", client.file, setting[0])
			}
		}
	}
}

// TestRedisResending verifies that the settings do what the docs say if the reply to SET NX is lost: the command fails, or
// its repetition finds the marker, which only a unique marker lets the application recognize.
func TestRedisResending(t *testing.T) {
	t.Parallel()
	testRedisResending(t, rig.Short)
}

func testRedisResending(t *testing.T, form rig.Form) {
	var names []string
	for _, client := range redisClients {
		mustBeBuilt := client.library == "lettuce" || client.library == "go-redis"
		if form == rig.Long || !mustBeBuilt {
			names = append(names, client.library+" once", client.library+" resend", client.library+" unique")
		}
	}
	c := rig.NewCluster(t, 1, func(n *harness.Node) { n.Settings["redis_addr"] = n.Redis })
	c.StartNodes()
	r := startRelay(t, c.Nodes[0].Redis)
	for i, a := range startRedisApps(t, r.env, names...) {
		r.cut.Store(true)
		want := map[string]string{"once": "error ", "resend": "busy", "unique": "charge"}[a.setting]
		if line, err := a.exchange(0, fmt.Sprint(cutOrder, i)); !strings.HasPrefix(line, want) || r.cut.Load() {
			t.Errorf("%s sent %q, error %v; want %q after a cut connection", a, line, err, want)
		}
	}
}

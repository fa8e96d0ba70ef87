//go:build e2e && slow && linux

package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestRecipesWithFrozenNode freezes the node that the recipes for Flask and Express use, while they get ten new keys and
// ten requests for an unprotected page per second. ONCED_E2E_CLIENTS can name the directory clients of another release.
func TestRecipesWithFrozenNode(t *testing.T) {
	testenv.NodeModules(t, "express")
	testenv.Python(t, "flask", "gunicorn")
	for _, role := range []string{"leader", "follower"} {
		for _, file := range []string{"shop.py", "server.mjs"} {
			t.Run(role+"-"+file, func(t *testing.T) {
				c := rig.StartCluster(t, nil)
				used := []*harness.Node{c.AwaitLeader()}
				if used = append(used, c.Except(used...)...); role == "follower" {
					used = used[1:] // A client that knows the leader would prefer it.
				}
				addr := startRecipe(c, file, used)
				slowest := sendRecipeTraffic(t, addr, func() { c.Must(used[0].Signal(syscall.SIGSTOP)) })
				t.Logf("counted %s with a frozen %s: the slowest request took %.1f s", file, role, slowest.Seconds())
				if slowest > 6*time.Second {
					t.Error("a request took more than six seconds")
				}
			})
		}
	}
}

// startRecipe runs a file of the manual's recipes, and returns its address.
func startRecipe(c *rig.Cluster, file string, used []*harness.Node) string {
	manual, err := os.ReadFile("../../docs/recipes.md")
	c.Must(err)
	source := regexp.MustCompile("(?s)<!-- test: file " + file + " -->\n```\\w+\n(.*?)```")
	clients, err := filepath.Abs(cmp.Or(os.Getenv("ONCED_E2E_CLIENTS"), "../../clients"))
	c.Must(err)
	addr, err := harness.FreeAddr()
	c.Must(err)
	_, port, _ := strings.Cut(addr, ":")
	var urls []string
	for _, n := range used {
		urls = append(urls, "http://"+n.API)
	}
	app := &harness.Process{Log: filepath.Join(c.Dir, "recipe.log"), Env: []string{
		"ONCED_NODES=" + strings.Join(urls, ","), "PORT=" + port, "PYTHONPATH=" + filepath.Join(clients, "python"), "PYTHONDONTWRITEBYTECODE=1",
	}}
	for _, match := range source.FindAllSubmatch(manual, -1) {
		switch text := string(match[1]); {
		case strings.Contains(text, "import flask"):
			app.Args = []string{"python3", "-m", "gunicorn", "--threads", "8", "--bind", addr, "--chdir", c.Dir, "shop:app"}
		case strings.Contains(text, "import express"):
			app.Args = []string{"node", filepath.Join(c.Dir, file)}
		default:
			continue
		}
		c.Must(os.WriteFile(filepath.Join(c.Dir, file), match[1], 0o600))
		break
	}
	if app.Args == nil {
		c.T.Fatalf("the recipes have no %s", file)
	}
	modules := filepath.Join(c.Dir, "node_modules")
	c.Must(os.Mkdir(modules, 0o700))
	c.Must(os.Symlink(filepath.Join(testenv.NodeModules(c.T), "express"), filepath.Join(modules, "express")))
	c.Must(os.Symlink(filepath.Join(clients, "node"), filepath.Join(modules, "onced")))
	c.Must(app.Start())
	c.T.Cleanup(app.KillGroup)
	rig.Eventually(c.T, func() error { return callRecipe(addr, "/charge", "first", http.StatusCreated) })
	return addr
}

// sendRecipeTraffic calls fault after a second, and continues for eight more. It returns the time of the slowest request.
func sendRecipeTraffic(t *testing.T, addr string, fault func()) (slowest time.Duration) {
	var requests sync.WaitGroup
	var mu sync.Mutex
	for i := range 90 {
		if i == 10 {
			fault()
		}
		for path, status := range map[string]int{"/charge": http.StatusCreated, "/unprotected": http.StatusNotFound} {
			requests.Go(func() {
				began := time.Now()
				if err := callRecipe(addr, path, fmt.Sprint("key-", i), status); err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				slowest = max(slowest, time.Since(began))
			})
		}
		time.Sleep(100 * time.Millisecond)
	}
	requests.Wait()
	return slowest
}

func callRecipe(addr, path, key string, status int) error {
	r, err := http.NewRequest(http.MethodPost, "http://"+addr+path, strings.NewReader(`{"amount": 1299}`))
	if err != nil {
		return err
	}
	r.Close = true
	r.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer alice-token"}, "Idempotency-Key": {key}}
	response, err := (&http.Client{Timeout: time.Minute}).Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != status {
		return errors.Join(err, fmt.Errorf("%s with %s: got %d %s", path, key, response.StatusCode, body))
	}
	return err
}

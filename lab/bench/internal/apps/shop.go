package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/onced/onced/internal/harness"
)

// protection is what keeps a retry from running again.
type protection string

const (
	unprotected protection = "none"
	byRedis     protection = "redis"
	byOnced     protection = "onced"

	// With these, an application is a worker: a request makes workerCalls calls, each with the items of ITEMS_FILE.
	byOnce       protection = "once"
	byOperation  protection = "operation" // a named operation with one step
	byPlainCalls protection = "plain"     // a reserve and a complete, without a client
)

const workerCalls = 20

// These applications have no Report.
const (
	goApp        = "Go"
	nodeWorker   = "Node.js"
	pythonWorker = "Python"
	javaWorker   = "Java"
)

// shop is a running application. POST /charge returns the request's amount and a note, and GET /status returns a
// shopStatus. The variable PROTECTION selects its protection, which finds its store in REDIS_URL or ONCED_NODES.
type shop struct {
	addr       string
	secureAddr string // with TLS, if the Go application has a CA_FILE
	process    *harness.Process
	worker     int // ID of the process that handles requests; with gunicorn, it is a child of process
	versions   []string
	charges    int // how often the handler should have run
}

type shopStatus struct {
	Charges    int
	PID        int
	Versions   []string
	SecureAddr string
}

// root returns the directory of the repository.
func root() string {
	_, file, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(file), "../../../..")
}

func shopDir() string { return filepath.Join(root(), "lab/bench/internal/apps/shop") }

// command returns the command that starts an application, as in docs/recipes.md. built is the result of its build, if any.
func command(name, host, port, built string) []string {
	dir := shopDir()
	python := filepath.Join(root(), ".packages/python/bin/python3")
	if _, err := os.Stat(python); err != nil {
		python = "python3"
	}
	switch name {
	case goApp:
		return []string{built}
	case javaWorker:
		return []string{"java", "-Dsun.net.httpserver.nodelay=true", "-cp", built, filepath.Join(dir, "Worker.java")}
	case nodeWorker:
		return []string{"node", filepath.Join(dir, "worker.cjs")}
	case pythonWorker:
		return []string{python, "-B", filepath.Join(dir, "worker.py")}
	case "fastapi":
		return []string{python, "-B", "-m", "uvicorn", "--app-dir", dir, "--host", host, "--port", port,
			"--workers", "1", "--no-access-log", "fastapi_shop:app"}
	case "flask":
		return []string{python, "-B", "-m", "gunicorn", "--chdir", dir, "--bind", net.JoinHostPort(host, port),
			"--workers", "1", "--threads", "8", "--no-control-socket", "flask_shop:app"}
	case "hono", "handler":
		return []string{"node", filepath.Join(dir, "hono.cjs"), name}
	}
	return []string{"node", filepath.Join(dir, "express.cjs")}
}

// startShop starts an application with the clients of the source tree in the directory source.
func (s *setup) startShop(ctx context.Context, app string, p protection, source string) (*shop, error) {
	addr, err := harness.FreeAddr()
	if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(addr)
	var built string
	if app == goApp || app == javaWorker {
		if built, err = s.Builds.build(ctx, app, source); err != nil {
			return nil, err
		}
	}
	process := &harness.Process{Args: command(app, host, port, built), Env: []string{
		fmt.Sprint("CALLS=", workerCalls),
		"PORT=" + port,
		"PROTECTION=" + string(p),
		"REDIS_URL=redis://" + s.redisAddr,
		"NODE_PATH=" + cmp.Or(os.Getenv("ONCED_NODE_MODULES"), filepath.Join(root(), ".packages/node/node_modules")),
		"NODE_CLIENT=" + filepath.Join(source, "clients/node"),
		"PYTHONPATH=" + filepath.Join(source, "clients/python/src"),
	}}
	process.Env = append(process.Env, s.shopEnv...)
	if p != unprotected && p != byRedis {
		leader, err := s.cluster.WaitLeader(ctx)
		if err != nil {
			return nil, err
		}
		process.Env = append(process.Env, "ONCED_NODES="+strings.Join(s.cluster.URLs(), ","), "LEADER="+leader.API)
	}
	if err := s.start(ctx, process, addr); err != nil {
		return nil, fmt.Errorf("starting the application (scripts/test bench installs its packages): %w", err)
	}
	started := &shop{addr: addr, process: process}
	status, err := started.status()
	if err != nil {
		return nil, fmt.Errorf("starting the application: %w\n%s", err, process.LogTail(logLines))
	}
	started.worker, started.versions, started.secureAddr = status.PID, status.Versions, status.SecureAddr
	return started, nil
}

// pids returns the IDs of all processes of the application.
func (s *shop) pids() []int { return slices.Compact([]int{s.process.PID(), s.worker}) }

func (s *shop) status() (status shopStatus, err error) {
	client := http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get("http://" + s.addr + "/status")
	if err != nil {
		return status, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&status)
	return status, err
}

// verifyCharges returns an error unless the handler has run as often as it should have.
func (s *shop) verifyCharges() error {
	status, err := s.status()
	if err != nil {
		return err
	}
	if status.Charges != s.charges {
		return fmt.Errorf("the handler ran %d times instead of %d", status.Charges, s.charges)
	}
	return nil
}

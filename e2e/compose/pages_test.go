//go:build e2e

package compose

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// The two paths through the quick start, in the words of the page.
const withCompose, withoutDocker = "with Compose", "without Docker"

// TestReadme runs the commands of the README, while another program has port 8080. The checks demo and quick cover its
// first screen.
func TestReadme(t *testing.T) {
	testenv.Programs(t, "curl")
	r := newReader(t, withoutDocker)
	other, err := net.Listen("tcp", r.movePorts("127.0.0.1:8080"))
	must(t, err)
	defer other.Close()
	_, page, _ := strings.Cut(r.read("README.md"), "\n## ")
	r.follow(regexp.MustCompile("(?s)```yaml\n.*?```").ReplaceAllString(page, ""))

	// A second start must leave the running cluster as it is.
	testenv.MatchOutput(t, r.run("! deploy/cluster/start\nkill -0 $(<deploy/cluster/data/n2.pid)\n"), "is already running")
}

func TestQuickStartWithoutDocker(t *testing.T) { testQuickStart(t, withoutDocker) }

func testQuickStart(t *testing.T, path string) {
	testenv.Programs(t, "curl", "haproxy")
	r := newReader(t, path)
	page := r.read("docs/quickstart.md")

	host := "127.0.0.1"
	r.settings = r.find(page, "or without Docker in `(.*?)`")
	if path == withCompose {
		host = r.find(page, "must then listen on `(.*?)`")
		r.settings = r.find(page, "block in `(.*?)`")
		page = strings.Replace(page, "upstream: http://127.0.0.1", "upstream: http://"+r.find(page, "write `(.*?)` instead of"), 1)
	}
	listener, err := net.Listen("tcp", host+":"+r.ports["8000"])
	must(t, err)
	var calls atomic.Int64
	ownService := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) })}
	go ownService.Serve(listener)
	defer ownService.Close()

	r.follow(page)
	if calls.Load() != 1 {
		t.Errorf("the reader's service got %d requests, want 1", calls.Load())
	}
}

// reader follows a page in one shell, in a copy of the files that the page uses. Free ports replace
// those of the page, and a copy of the tested binary replaces the build.
type reader struct {
	t        *testing.T
	ctx      context.Context
	path     string // withCompose or withoutDocker
	dir      string
	ports    map[string]string // by the port of the page
	settings string            // the file whose gateway block the page replaces
	stdin    io.Writer
	stdout   *bufio.Scanner
	stop     func() // stops deploy/cluster/start
}

var (
	pagePort  = regexp.MustCompile(`\b(3000|8000|808[0-3]|8482|849[1-3]|8888|948[1-3])\b`)
	codeBlock = regexp.MustCompile("(?s)((?:[^\n]+\n)*)\n```(\\w+)\n(.*?)```")
)

func newReader(t *testing.T, path string) *reader {
	binary := buildOnced(t)
	ctx, cancel := context.WithTimeout(context.Background(), 4*time.Minute)
	t.Cleanup(cancel)
	r := &reader{t: t, ctx: ctx, path: path, dir: t.TempDir(), ports: map[string]string{}, stop: func() {}}
	r.write("bin/go", fmt.Sprintf("#!/bin/sh\nmkdir -p \"$(dirname \"$3\")\" && cp %q \"$3\"\n", binary)) // go build -o FILE
	t.Setenv("PATH", filepath.Join(r.dir, "bin")+":"+os.Getenv("PATH"))
	r.write(".curlrc", "no-progress-meter\n") // as in a terminal
	t.Setenv("CURL_HOME", r.dir)
	prelude := "set -euo pipefail\n"
	if path == withCompose {
		r.ports["8080"] = "8080" // inside the containers
		for _, name := range []string{"docker-compose.yml", "deploy/compose/onced.yaml", "deploy/Dockerfile", "deploy/data/.gitkeep", "scripts/compose-up"} {
			text, err := fs.ReadFile(repository, name)
			must(t, err)
			r.write(name, string(text))
		}
		for name, addr := range defaultPorts {
			t.Setenv(name, r.movePorts(addr))
		}
		if exec.Command("docker", "compose", "version").Run() != nil {
			prelude += `docker() { shift; docker-compose "$@"; }` + "\n"
		}
		t.Cleanup(func() { run(t, prelude+"docker compose down --volumes --timeout 0") })
	} else {
		for _, name := range []string{"start", "onced.yaml", "gateway.yaml"} {
			r.write("deploy/cluster/"+name, r.read("deploy/cluster/"+name))
		}
	}
	r.stdin, r.stdout, _ = r.start("bash")
	fmt.Fprint(r.stdin, prelude)
	return r
}

// follow runs the shell commands of a page, saves its settings, and compares the output with its
// text blocks. It skips a block whose introduction, or a line whose comment, names the other path.
func (r *reader) follow(page string) {
	other := map[string]string{withCompose: withoutDocker, withoutDocker: withCompose}[r.path]
	output, compared := "", 0
	for _, block := range codeBlock.FindAllStringSubmatch(page, -1) {
		introduction, language, text := block[1], block[2], block[3]
		if strings.HasPrefix(strings.ToLower(introduction), "**"+strings.ToLower(other)) {
			continue
		}
		switch language {
		case "sh":
			output = r.run(regexp.MustCompile("(?m)^.*# "+other+".*\n").ReplaceAllString(text, ""))
		case "text":
			testenv.MatchOutput(r.t, output, text)
			compared++
		case "yaml":
			old, err := os.ReadFile(filepath.Join(r.dir, r.settings))
			must(r.t, err)
			before, _, _ := strings.Cut(string(old), "\ngateway:")
			r.write(r.settings, before+"\n"+text)
		case "haproxy":
			r.write("haproxy.cfg", text)
		default:
			r.t.Fatalf("cannot follow a block in %s", language)
		}
	}
	if want := strings.Count(page, "```text"); compared == 0 || compared != want {
		r.t.Errorf("compared %d of %d outputs", compared, want)
	}
}

// run runs commands and returns their output. A server in the first line gets a terminal of its own.
func (r *reader) run(commands string) (output string) {
	first, rest, _ := strings.Cut(commands, "\n")
	switch {
	case strings.HasPrefix(first, "deploy/cluster/start"):
		r.stop()
		_, stdout, stop := r.start("exec " + first)
		r.stop, commands = stop, rest
		r.readUntil(stdout, "Press Ctrl-C", first)
	case strings.HasPrefix(first, "haproxy "):
		r.start("exec " + first)
		eventually(r.t, "HAProxy", func() bool {
			conn, err := net.Dial("tcp", r.movePorts("127.0.0.1:8888"))
			return err == nil && conn.Close() == nil
		})
		commands = rest
	}
	const end = "end of the block"
	fmt.Fprintf(r.stdin, "{ :\n%s} </dev/null\necho %s\n", commands, end)
	return r.readUntil(r.stdout, end, commands)
}

// start runs a command until the test ends or calls stop.
func (r *reader) start(command string) (stdin io.Writer, stdout *bufio.Scanner, stop func()) {
	cmd := exec.CommandContext(r.ctx, "bash", "-c", command)
	cmd.Dir, cmd.SysProcAttr = r.dir, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	in, err := cmd.StdinPipe()
	must(r.t, err)
	out, err := cmd.StdoutPipe()
	must(r.t, err)
	cmd.Stderr = cmd.Stdout
	must(r.t, cmd.Start())
	stop = func() {
		if cmd.ProcessState == nil {
			syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) // A test in the background would ignore SIGINT.
			cmd.Wait()
		}
	}
	r.t.Cleanup(stop)
	return in, bufio.NewScanner(out), stop
}

// readUntil returns the output up to the first line that contains mark.
func (r *reader) readUntil(lines *bufio.Scanner, mark, commands string) (output string) {
	for lines.Scan() {
		if output += lines.Text() + "\n"; strings.Contains(lines.Text(), mark) {
			r.t.Logf("%s\n%s", commands, output)
			return output
		}
	}
	r.t.Fatalf("these commands failed or timed out:\n%s\n%s", commands, output)
	return ""
}

// read returns a file of the repository, with free ports.
func (r *reader) read(name string) string {
	text, err := fs.ReadFile(repository, name)
	must(r.t, err)
	return r.movePorts(string(text))
}

func (r *reader) movePorts(text string) string {
	return pagePort.ReplaceAllStringFunc(text, func(port string) string {
		if r.ports[port] == "" {
			_, r.ports[port], _ = strings.Cut(freeAddr(r.t), ":")
		}
		return r.ports[port]
	})
}

// write creates a file that can be a script, and that the user of the containers can read.
func (r *reader) write(name, text string) {
	path := filepath.Join(r.dir, name)
	must(r.t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(r.t, os.WriteFile(path, []byte(text), 0o755))
}

// find returns the value that the prose of a page gives.
func (r *reader) find(page, pattern string) string {
	match := regexp.MustCompile(strings.ReplaceAll(pattern, " ", `\s`)).FindStringSubmatch(page)
	if match == nil {
		r.t.Fatalf("the page does not match %q", pattern)
	}
	return match[1]
}

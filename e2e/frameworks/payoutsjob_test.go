//go:build e2e && long && linux

package frameworks

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

// lightJVM has the options with which a short-lived JVM needs the least CPU time.
const lightJVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"

// buildPayoutJob builds a release from a copy of the working tree, installs its jar, and returns the jar of examples/spring.
func buildPayoutJob(t *testing.T) string {
	repository := t.TempDir() // The developer's own must not get a client that claims to be a release.
	maven := fmt.Sprintf("MAVEN_OPTS=%s %s -Dmaven.repo.local=%s", os.Getenv("MAVEN_OPTS"), lightJVM, repository)
	clone, project := t.TempDir(), t.TempDir()
	sh := func(dir, script string) {
		t.Helper()
		must(t, run(dir, "env", "-u", "GIT_DIR", "-u", "GIT_WORK_TREE", "-u", "GIT_INDEX_FILE", maven, "CLONE="+clone, "bash", "-eo", "pipefail", "-c", script))
	}

	t.Log("building the clients of a release")
	sh(root, `git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$CLONE"`)
	sh(clone, `git init && git add . && git -c user.name=test -c user.email=test@example.com commit --quiet --no-gpg-sign -m test
		scripts/release --clients-only 1.3.0`)
	t.Log("compiling examples/spring with the client from a clone")
	sh(project, strings.ReplaceAll(installCommand(t, "Java from a clone"), "/path/to/onced", `"$CLONE"`))
	sh(project, `cp -R "$CLONE"/examples/spring/. . && mvn --batch-mode --quiet compile && rm -r target`)
	t.Log("building examples/spring with the jar of the release")
	installed := filepath.Join(repository, "io/github/onced")
	sh(filepath.Join(clone, "dist/1.3.0"), installCommand(t, "Java"))
	must(t, os.RemoveAll(installed)) // A build server has only the files in the project.
	sh(project, `cp -R "$CLONE"/dist/1.3.0 third_party`)
	sh(project, installCommand(t, "Java on a build server"))
	sh(project, "mvn --batch-mode --quiet -Donced.version=1.3.0 package")
	return filepath.Join(project, "target/payouts.jar")
}

// installCommand returns the command under a heading of docs/install.md.
func installCommand(t *testing.T, heading string) string {
	page, err := os.ReadFile(root + "/docs/install.md")
	must(t, err)
	m := regexp.MustCompile("# " + heading + "\n[^#]*?```sh\n(.*)\n```").FindSubmatch(page)
	if m == nil {
		t.Fatalf("docs/install.md has no command under %q", heading)
	}
	return string(m[1])
}

// worker is a process of examples/spring.
type worker struct {
	*testing.T
	cmd   *exec.Cmd
	input io.WriteCloser
	log   string        // the path of the file
	done  chan struct{} // closed when the process has ended
	sent  int           // lines
}

// startWorker starts a worker, which calls the bank with its name. clusterID can be empty.
func (d *payday) startWorker(name, clusterID string) *worker {
	w := &worker{T: d.T, log: filepath.Join(d.TempDir(), "worker.log"), done: make(chan struct{})}
	w.cmd = exec.Command("java", append(strings.Fields(lightJVM), "-jar", d.jar, "--provider.url="+d.transfers+name, "--provider.timeout=5s",
		"--spring.http.clients.read-timeout=5s",
		"--spring.task.execution.pool.core-size=64", // Most threads wait for another worker.
		"--logging.level.com.example=debug", "--logging.pattern.console=%m%n", "--logging.charset.console=UTF-8")...)
	w.cmd.Env = append(d.environment(), "ONCED_CLUSTER_ID="+clusterID)
	log, err := os.Create(w.log)
	must(d.T, err)
	defer log.Close()
	w.cmd.Stdout, w.cmd.Stderr = log, log
	w.input, err = w.cmd.StdinPipe()
	must(d.T, err)
	must(d.T, w.cmd.Start())
	go func() {
		defer close(w.done)
		_ = w.cmd.Wait() // finish checks the exit code.
	}()
	d.Cleanup(func() {
		if w.kill(); d.Failed() {
			d.Logf("the log of worker %s ends with:\n%s", name, (&harness.Process{Log: w.log}).LogTail(15))
		}
	})
	return w
}

// environment returns the variables for a client, without the developer's own settings for onced.
func (d *payday) environment() []string {
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "ONCED_") })
	return append(inherited, "ONCED_NODES="+d.nodes(), "no_proxy=127.0.0.1")
}

func (w *worker) send(payouts ...payout) {
	for _, p := range payouts {
		_, err := fmt.Fprintln(w.input, p)
		must(w.T, err)
		w.sent++
	}
}

func (w *worker) kill() {
	_ = w.cmd.Process.Kill() // fails only if the process has ended
	<-w.done
}

// These patterns match lines of a worker's log. The first group is the key.
var (
	resultLine = regexp.MustCompile(`(?m)^(payout-\S+): (.*)\n`)
	retryLine  = regexp.MustCompile(`(?m)^Retrying (\S+) after ([\w ]+).*\n`)
)

func (w *worker) logged(line *regexp.Regexp) [][]string {
	text, err := os.ReadFile(w.log)
	must(w.T, err)
	return line.FindAllStringSubmatch(string(text), -1)
}

// awaitResults waits until the worker has a result for each line, and returns the last one.
func (w *worker) awaitResults() (last string) {
	w.Helper()
	eventually(w.T, func() error {
		select {
		case <-w.done:
			return harness.Permanent(errors.New("a worker has ended early"))
		default:
		}
		results := w.logged(resultLine)
		if len(results) != w.sent {
			return fmt.Errorf("a worker has %d results for %d lines", len(results), w.sent)
		}
		last = results[w.sent-1][2]
		return nil
	})
	return last
}

// pay sends one payout, and returns its result.
func (w *worker) pay(p payout) string {
	w.Helper()
	w.send(p)
	return w.awaitResults()
}

// finish ends the worker's input, and checks its exit code.
func (w *worker) finish(want int) {
	w.Helper()
	must(w.T, w.input.Close())
	awaitEvent(w.T, w.done, "the end of a worker")
	if got := w.cmd.ProcessState.ExitCode(); got != want {
		w.Errorf("a worker has exited with code %d, want %d", got, want)
	}
}

func awaitEvent(t *testing.T, event <-chan struct{}, name string) {
	t.Helper()
	select {
	case <-event:
	case <-time.After(timeout):
		t.Fatalf("still waiting for %s after %s", name, timeout)
	}
}

package kubetest

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
)

const (
	guide      = "../../docs/kubernetes.md"
	repository = "localhost/onced-test"
	patience   = 5 * time.Minute // for a command, a condition, or the retries of a charge
)

var namespaces = []string{"onced", "payments", "monitoring"}

// cluster is a Kubernetes cluster, and the shell of the user who follows the guide.
type cluster struct {
	t     *testing.T
	dir   string   // the user's copy of deploy/kubernetes
	env   []string // of the user's shell
	input string   // what the user types

	disconnect func() // ends the guide's port forwarding
}

// openCluster returns the cluster of ONCED_KUBECONFIG. The shell inherits only PATH, so that neither kubectl nor onced
// can find another cluster.
func openCluster(t *testing.T) (*cluster, error) {
	config := os.Getenv("ONCED_KUBECONFIG")
	file, err := os.Stat(config)
	if err != nil || !filepath.IsAbs(config) {
		return nil, fmt.Errorf("ONCED_KUBECONFIG must be the absolute path of a file, but is %q", config)
	}
	if usual, err := os.Stat(os.ExpandEnv("$HOME/.kube/config")); err == nil && os.SameFile(file, usual) {
		return nil, fmt.Errorf("%s is your usual kubeconfig; give the disposable cluster a file of its own", config)
	}
	c := &cluster{t: t, dir: t.TempDir(), disconnect: func() {}}
	c.env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "KUBECONFIG=" + config}
	// Without a context, kubectl would try a default address.
	if _, err := c.try("kubectl config view --minify --flatten >kubeconfig"); err != nil {
		return nil, fmt.Errorf("ONCED_KUBECONFIG selects no cluster: %w", err)
	}
	c.env = append(c.env, "KUBECONFIG="+c.dir+"/kubeconfig") // The original can select another cluster during the test.
	var existing core.NamespaceList
	must(t, json.Unmarshal([]byte(c.shell("kubectl get --raw /api/v1/namespaces")), &existing))
	for _, namespace := range existing.Items {
		if slices.Contains(namespaces, namespace.Name) {
			return nil, fmt.Errorf("the namespace %s exists already; use a disposable cluster", namespace.Name)
		}
	}
	must(t, os.CopyFS(c.dir, os.DirFS(manifests)))
	return c, nil
}

// cleanUp deletes the guide's namespaces.
func (c *cluster) cleanUp() {
	if c.t.Failed() {
		c.t.Log(c.try(`kubectl get nodes,pods,pvc -A -o wide; kubectl get events -A --field-selector type=Warning
			for n in onced payments; do kubectl -n $n logs -l app.kubernetes.io/name --prefix --tail 30 --ignore-errors; done`))
	}
	c.shell("kubectl delete namespace --ignore-not-found --wait=false " + strings.Join(namespaces, " "))
}

// machines does what kubectl cannot do. See kind.sh.
func (c *cluster) machines(action, argument string) {
	c.t.Log(action, argument)
	output(c.t, exec.Command(cmp.Or(os.Getenv("ONCED_KUBE_MACHINES"), "./kind.sh"), action, argument))
}

// build is a program that all machines have as an image.
type build struct {
	tag string
	dir string // contains the binary
}

func (b build) image() string { return repository + ":" + b.tag }

// build compiles the Go package in source, and loads its image.
func (c *cluster) build(name, source string) build {
	dir := c.t.TempDir()
	b := build{tag: name + "-" + rand.Text()[:8], dir: dir + "/dist"}
	compile := exec.Command("go", "build", "-C", source, "-o", b.dir+"/onced")
	compile.Env = append(os.Environ(), "CGO_ENABLED=0")
	output(c.t, compile)
	must(c.t, os.MkdirAll(dir+"/deploy/data", 0o755))
	output(c.t, exec.Command("docker", "build", "--file", "../Dockerfile", "--target", "prebuilt", "--tag", b.image(), dir))
	defer output(c.t, exec.Command("docker", "rmi", b.image()))
	output(c.t, exec.Command("docker", "save", "--output", dir+"/image.tar", b.image()))
	c.machines("load", dir+"/image.tar")
	return b
}

// use installs a build of onced on the user's computer, and names it in the kustomizations.
func (c *cluster) use(b build) {
	c.env = append(c.env, "PATH="+b.dir+":"+os.Getenv("PATH"))
	for _, file := range []string{"nodes/kustomization.yaml", "gateway/kustomization.yaml"} {
		c.set(file, "newName", repository)
		c.set(file, "newTag", b.tag)
	}
}

// set changes a value in the user's copy of a YAML file.
func (c *cluster) set(file, name, value string) {
	text := readFile(c.t, filepath.Join(c.dir, file))
	find(c.t, "(?m)^( *"+name+"):", text)
	c.write(file, regexp.MustCompile("(?m)^( *"+name+"):.*").ReplaceAllString(text, fmt.Sprintf("$1: %q", value)))
}

func (c *cluster) write(file, text string) {
	must(c.t, os.WriteFile(filepath.Join(c.dir, file), []byte(text), 0o644))
}

// commands returns the commands under a heading of the guide. The pairs replace the names in its examples.
func (c *cluster) commands(heading string, pairs ...string) (lines []string) {
	_, section, _ := strings.Cut(readFile(c.t, guide), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)\n *```").FindAllStringSubmatch(section, -1) {
		for line := range strings.Lines(block[1]) {
			lines = append(lines, strings.NewReplacer(pairs...).Replace(strings.TrimSpace(line)))
		}
	}
	if len(lines) == 0 {
		c.t.Fatalf("the guide has no commands under the heading %q", heading)
	}
	c.t.Logf("## %s (%s)", heading, time.Now().Format(time.TimeOnly))
	return lines
}

// follow runs the commands under a heading of the guide.
func (c *cluster) follow(heading string, pairs ...string) { c.run(c.commands(heading, pairs...)...) }

// begin is like follow, but returns the last command instead of running it.
func (c *cluster) begin(heading string, pairs ...string) string {
	lines := c.commands(heading, pairs...)
	c.run(lines[:len(lines)-1]...)
	return lines[len(lines)-1]
}

// run runs commands as the user would, and returns the output of the last one.
func (c *cluster) run(lines ...string) (out string) {
	for _, line := range lines {
		c.t.Log("$ " + line)
		if variable, ok := strings.CutPrefix(line, "export "); ok {
			c.env = append(c.env, c.shell("echo "+variable))
		} else if strings.Contains(line, " port-forward ") {
			c.disconnect()
			_, c.disconnect = c.forward(line)
		} else if out = c.shell(line); out != "" {
			c.t.Log(out)
		}
	}
	return out
}

// forward starts kubectl port-forward, and returns its address. If another program has the port, kubectl may listen only
// on IPv6. The test then fails, so that it sends nothing to that program.
func (c *cluster) forward(line string) (addr string, stop func()) {
	cmd := c.command(c.t.Context(), "exec "+line+" 2>&1")
	out, err := cmd.StdoutPipe()
	must(c.t, err)
	must(c.t, cmd.Start())
	stop = sync.OnceFunc(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	c.t.Cleanup(stop)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		c.t.Log(lines.Text())
		if strings.HasPrefix(lines.Text(), "Forwarding") {
			go io.Copy(io.Discard, out)
			return find(c.t, `from (127\.0\.0\.1:\d+)`, lines.Text()), stop
		}
	}
	c.t.Fatalf("%s has ended", line)
	return "", stop
}

func (c *cluster) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-o", "pipefail", "-c", line)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.WaitDelay = c.dir, c.env, strings.NewReader(c.input), 10*time.Second
	return cmd
}

// try returns the output of a command, even if the command fails.
func (c *cluster) try(line string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return tryOutput(c.command(ctx, line))
}

func (c *cluster) shell(line string) string {
	c.t.Helper()
	out, err := c.try(line)
	must(c.t, err)
	return out
}

// await repeats a command until its output matches the pattern, and returns that output.
func (c *cluster) await(line, pattern string) string {
	c.t.Helper()
	wanted := regexp.MustCompile(pattern)
	for start := time.Now(); ; time.Sleep(time.Second) {
		out, err := c.try(line)
		if wanted.MatchString(out) {
			return out
		}
		if time.Since(start) > patience {
			c.t.Fatalf("%s: got %q and error %v, want %s", line, out, err, pattern)
		}
	}
}

// find returns the first group of a pattern.
func find(t *testing.T, pattern, text string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("%q does not match %s", text, pattern)
	}
	return match[1]
}

package kubetest

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// dnsDelay is the time until a name points to a new pod. Go caches /etc/hosts for another 5 seconds, and the sum is the
// time for which CoreDNS lets others cache its responses.
const dnsDelay = 25 * time.Second

// cluster imitates a Kubernetes cluster with Docker.
type cluster struct {
	t     *testing.T
	name  string   // of the image and the network, and the prefix of the containers
	dir   string   // the user's copy of deploy/kubernetes
	env   []string // of the user's shell
	input string   // what the user types

	applied map[string]objects      // by the directory of the kustomization
	secrets map[string]*core.Secret // by namespace/name
	nodeEnv map[string]string       // from kubectl set env
	claims  map[string]string       // the directory of each persistent volume
	pods    map[string]*pod
	hosts   string                // the file that all pods use instead of DNS
	dns     map[string]netip.Addr // by the name of the pod
	lastIP  netip.Addr
}

type pod struct {
	objects    // from which the pod was created
	ip         netip.Addr
	started    time.Time
	containers []string // in the order of their start
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{
		t: t, name: fmt.Sprintf("onced-kubetest-%d", os.Getpid()), dir: t.TempDir(), hosts: filepath.Join(t.TempDir(), "hosts"),
		applied: map[string]objects{}, secrets: map[string]*core.Secret{}, nodeEnv: map[string]string{},
		claims: map[string]string{}, pods: map[string]*pod{}, dns: map[string]netip.Addr{},
	}
	must(t, os.CopyFS(c.dir, os.DirFS(manifests)))
	must(t, os.WriteFile(c.hosts, nil, 0o644))
	c.buildImage()
	// Docker assigns fixed addresses only in a subnet that the user has chosen, so let it find a free one first.
	c.docker("network", "create", "--internal", c.name)
	subnet := c.docker("network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", c.name)
	c.docker("network", "rm", c.name)
	c.docker("network", "create", "--internal", "--subnet", subnet, c.name)
	c.lastIP = netip.MustParsePrefix(subnet).Addr().Next() // the host
	t.Cleanup(func() {
		for name, p := range c.pods {
			if t.Failed() {
				t.Logf("log of %s:\n%s", name, c.logs(name))
			}
			c.docker(append([]string{"rm", "--force"}, p.containers...)...)
		}
		c.docker("network", "rm", c.name)
	})
	return c
}

func (c *cluster) buildImage() {
	c.t.Log("building the image")
	dir := c.t.TempDir()
	build := exec.Command("go", "build", "-C", "../..", "-trimpath", "-o", dir+"/dist/onced", "./cmd/onced")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	output(c.t, build)
	must(c.t, os.MkdirAll(dir+"/deploy/data", 0o755))
	c.docker("build", "--file", "../Dockerfile", "--target", "prebuilt", "--tag", c.name, dir)
	c.t.Cleanup(func() { c.docker("rmi", c.name) })
	c.env = append(os.Environ(), "PATH="+dir+"/dist:"+os.Getenv("PATH"), "NO_PROXY=*")
}

func (c *cluster) docker(args ...string) string {
	c.t.Helper()
	return output(c.t, exec.Command("docker", args...))
}

// start creates a pod with an IP address that no pod has had before.
func (c *cluster) start(name string, o objects) {
	c.lastIP = c.lastIP.Next()
	p := &pod{objects: o, ip: c.lastIP, started: time.Now()}
	c.pods[name] = p
	spec := o.template().Spec
	// Nothing listens at the DNS server's address, so that queries for unknown names fail and stay in the pod.
	network := []string{"--network", c.name, "--ip", p.ip.String(), "--hostname", name, "--dns", "127.0.0.1"}
	for _, container := range slices.Concat(spec.InitContainers, spec.Containers) {
		id := c.name + "-" + name + "-" + container.Name
		p.containers = append(p.containers, id)
		c.docker(slices.Concat([]string{"run", "--detach", "--name", id}, network, c.runArgs(name, o, container))...)
		network = []string{"--network", "container:" + p.containers[0]}
	}
}

// runArgs translates a container to arguments of docker run.
func (c *cluster) runArgs(podName string, o objects, container core.Container) []string {
	user, security := o.template().Spec.SecurityContext, container.SecurityContext
	args := []string{
		"--restart=on-failure", "--no-healthcheck", "--volume=" + c.hosts + ":/etc/hosts:ro",
		fmt.Sprintf("--user=%d:%d", *user.RunAsUser, *user.RunAsGroup),
		fmt.Sprintf("--read-only=%t", *security.ReadOnlyRootFilesystem),
		fmt.Sprintf("--security-opt=no-new-privileges:%t", !*security.AllowPrivilegeEscalation),
		fmt.Sprintf("--cap-drop=%s", security.Capabilities.Drop[0]),
		fmt.Sprintf("--memory=%d", container.Resources.Limits.Memory().Value()),
	}
	for _, m := range container.VolumeMounts {
		args = append(args, fmt.Sprintf("--mount=type=bind,src=%s,dst=%s,readonly=%t", c.volume(podName, o, m.Name), m.MountPath, m.ReadOnly))
	}
	var references []string
	for _, v := range container.Env {
		if v.ValueFrom != nil {
			want(c.t, "the source of "+v.Name, v.ValueFrom.FieldRef.FieldPath, "metadata.name")
			v.Value = podName
		}
		args = append(args, "--env="+v.Name+"="+v.Value)
		references = append(references, "$("+v.Name+")", v.Value)
	}
	if o.statefulSet != nil {
		for name, value := range c.nodeEnv {
			args = append(args, "--env="+name+"="+value)
		}
	}
	args = append(args, c.name)
	for _, arg := range container.Args {
		args = append(args, strings.NewReplacer(references...).Replace(arg))
	}
	return args
}

// volume returns the directory with the content of a pod's volume.
func (c *cluster) volume(podName string, o objects, name string) string {
	spec := o.template().Spec
	i := slices.IndexFunc(spec.Volumes, func(v core.Volume) bool { return v.Name == name })
	if i < 0 {
		return c.claim(name+"-"+podName, *spec.SecurityContext.FSGroup)
	}
	dir := c.t.TempDir()
	if spec.Volumes[i].EmptyDir != nil {
		must(c.t, os.Chmod(dir, 0o777))
		return dir
	}
	if secret := spec.Volumes[i].Secret; secret != nil {
		for file, content := range c.secret(o.service.Namespace, secret.SecretName) {
			must(c.t, os.WriteFile(filepath.Join(dir, file), content, 0o644))
		}
		return dir
	}
	for file, content := range o.configMap.Data {
		must(c.t, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o644))
	}
	return dir
}

// claim returns the directory of a persistent volume. A new one belongs to root, and the pod's fsGroup can write to it.
func (c *cluster) claim(name string, fsGroup int64) string {
	if c.claims[name] == "" {
		dir := c.t.TempDir()
		must(c.t, os.Chown(dir, 0, int(fsGroup)))
		must(c.t, os.Chmod(dir, 0o775|os.ModeSetgid))
		c.claims[name] = dir
	}
	return c.claims[name]
}

func (c *cluster) secret(namespace, name string) map[string][]byte {
	secret := c.secrets[namespace+"/"+name]
	if secret == nil {
		c.t.Fatalf("the namespace %s has no Secret %s", namespace, name)
	}
	return secret.Data
}

// stop deletes a pod. A pod that was ready must exit without an error in its grace period.
func (c *cluster) stop(name string) {
	p, ready := c.pods[name], c.ready(name)
	for _, id := range slices.Backward(p.containers) {
		c.docker("stop", "-t", fmt.Sprint(*p.template().Spec.TerminationGracePeriodSeconds), id)
		state := c.docker("inspect", "--format", "exit code {{.State.ExitCode}}, {{.RestartCount}} restarts", id)
		if ready && state != "exit code 0, 0 restarts" {
			c.t.Errorf("%s: %s\n%s", name, state, c.logs(name))
		}
	}
	c.docker(append([]string{"rm"}, p.containers...)...)
	delete(c.pods, name)
}

// logs returns the end of the log of a pod's main container, or Docker's error.
func (c *cluster) logs(name string) string {
	ids := c.pods[name].containers
	text, _ := exec.Command("docker", "logs", "--tail", "40", ids[len(ids)-1]).CombinedOutput()
	return string(text)
}

// updateDNS publishes the addresses of the nodes that have run for dnsDelay.
func (c *cluster) updateDNS() {
	nodes := c.applied["nodes"]
	var hosts strings.Builder
	for _, name := range nodes.podNames() {
		if p := c.pods[name]; time.Since(p.started) > dnsDelay && (nodes.service.Spec.PublishNotReadyAddresses || c.ready(name)) {
			c.dns[name] = p.ip
		}
		if ip, ok := c.dns[name]; ok {
			host := name + "." + nodes.service.Name
			fmt.Fprintf(&hosts, "%-15s %s %s.%s.svc\n", ip, host, host, nodes.service.Namespace)
		}
	}
	// The content never becomes shorter, and truncating the file would let pods read an empty one.
	file, err := os.OpenFile(c.hosts, os.O_WRONLY, 0)
	must(c.t, err)
	defer file.Close()
	_, err = file.WriteString(hosts.String())
	must(c.t, err)
}

// dnsHasSettled reports whether all pods have had enough time to find each other.
func (c *cluster) dnsHasSettled() bool {
	for _, p := range c.pods {
		if time.Since(p.started) < dnsDelay+10*time.Second {
			return false
		}
	}
	return true
}

// waitUntil keeps DNS up to date until the condition is true.
func (c *cluster) waitUntil(what string, condition func() bool) {
	c.t.Helper()
	start := time.Now()
	for !condition() {
		if time.Since(start) > 4*time.Minute {
			c.t.Fatalf("timed out waiting until %s", what)
		}
		c.updateDNS()
		time.Sleep(500 * time.Millisecond)
	}
	c.t.Logf("  %s after %.0f s", what, time.Since(start).Seconds())
}

func (c *cluster) ready(name string) bool {
	return c.probe(name, c.pods[name].template().Spec.Containers[0].ReadinessProbe)
}

func (c *cluster) alive(name string) bool {
	return c.probe(name, c.pods[name].template().Spec.Containers[0].LivenessProbe)
}

func (c *cluster) probe(name string, probe *core.Probe) bool {
	if time.Since(c.pods[name].started) < time.Duration(probe.InitialDelaySeconds)*time.Second {
		return false
	}
	_, _, err := send(http.MethodGet, c.url(name, probe.HTTPGet.Port)+probe.HTTPGet.Path, nil, "")
	return err == nil
}

func (c *cluster) url(name string, port intstr.IntOrString) string {
	p := c.pods[name]
	return fmt.Sprintf("http://%s:%d", p.ip, p.port(c.t, port))
}

// client does not use a proxy. It does not reuse connections, because net/http would then retry requests by itself.
var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}

// send returns the body and the header of a response. It returns an error unless the status is 2xx.
func send(method, url string, header http.Header, body string) (string, http.Header, error) {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return "", nil, err
	}
	request.Header = header
	response, err := client.Do(request)
	if err != nil {
		return "", nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if response.StatusCode/100 != 2 {
		err = fmt.Errorf("%s: %s: %s", url, response.Status, content)
	}
	return string(content), response.Header, err
}

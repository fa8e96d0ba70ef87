package kubetest

import (
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// follow runs the commands under a heading of the guide, and returns the output of the last one.
func (c *cluster) follow(heading string) (last string) {
	_, section, _ := strings.Cut(readFile(c.t, "../../docs/kubernetes.md"), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)\n *```").FindAllStringSubmatch(section, -1)
	if len(blocks) == 0 {
		c.t.Fatalf("the guide has no commands under the heading %q", heading)
	}
	c.t.Log("## " + heading)
	for _, block := range blocks {
		for line := range strings.Lines(block[1]) {
			last = c.run(strings.TrimSpace(line))
		}
	}
	return last
}

// run runs a command as the user would, and returns its output.
func (c *cluster) run(line string) (out string) {
	c.t.Log("$ " + line)
	switch program, args, _ := strings.Cut(line, " "); program {
	case "kubectl":
		out = c.kubectl(strings.Fields(args))
	case "export":
		c.env = append(c.env, c.shell("echo "+args))
	default:
		out = c.shell(line)
	}
	if out != "" {
		c.t.Log(out)
	}
	return out
}

func (c *cluster) shell(line string) string {
	cmd := exec.Command("bash", "-o", "pipefail", "-c", line)
	cmd.Dir, cmd.Env, cmd.Stdin = c.dir, c.env, strings.NewReader(c.input)
	return output(c.t, cmd)
}

// kubectl imitates the commands that the guide uses.
func (c *cluster) kubectl(args []string) string {
	namespace := "default"
	if args[0] == "-n" {
		namespace, args = args[1], args[2:]
	}
	switch command, operands := args[0]+" "+args[1], args[2:]; command {
	case "create namespace": // Docker has no equivalent.
	case "apply -f":
		decode(c.t, readFile(c.t, filepath.Join(c.dir, operands[0])))
	case "apply -k":
		c.applied[operands[0]] = render(c.t, filepath.Join(c.dir, operands[0]))
	case "label namespace":
		set, err := labels.ConvertSelectorToLabelsMap(operands[1])
		must(c.t, err)
		wantMatch(c.t, "the rule for clients", c.applied["nodes"].networkPolicy.Spec.Ingress[1].From[0].NamespaceSelector, set)
	case "create secret":
		secret := decode(c.t, c.shell("kubectl "+strings.Join(args, " ")+" --dry-run=client --output=yaml")).secret
		c.secrets[namespace+"/"+secret.Name] = secret
	case "rollout status":
		c.rollOut(c.workload(namespace, operands[0]))
	case "port-forward onced-0":
		c.env = append(c.env, "ONCED_NODES="+c.url(args[1], intstr.Parse(operands[0])))
	case "set env":
		c.workload(namespace, operands[0])
		for _, variable := range operands[1:] {
			if name, value, ok := strings.Cut(variable, "="); ok {
				c.nodeEnv[name] = value
			} else {
				delete(c.nodeEnv, strings.TrimSuffix(name, "-"))
			}
		}
	case "delete pvc":
		for _, name := range operands {
			if c.claims[name] == "" && name != "--wait=false" {
				c.t.Fatalf("there is no claim %s", name)
			}
			delete(c.claims, name)
		}
	case "delete pod":
		for _, name := range operands {
			c.stop(name)
		}
		for _, name := range operands {
			c.start(name, c.applied["nodes"])
		}
	case "exec -i":
		// A user is slower than DNS, and the pod must still run when it can find the others.
		c.waitUntil("the pod runs", func() bool { return c.dnsHasSettled() && c.alive(operands[0]) })
		return c.shell("docker exec -i " + c.pods[operands[0]].containers[0] + " " + strings.Join(operands[2:], " "))
	default:
		c.t.Fatalf("the test does not know kubectl %s", command)
	}
	return ""
}

// workload returns the objects that contain a StatefulSet or Deployment, such as "statefulset/onced".
func (c *cluster) workload(namespace, name string) objects {
	for _, o := range c.applied {
		found := o.statefulSet != nil && name == "statefulset/"+o.statefulSet.Name ||
			o.deployment != nil && name == "deployment/"+o.deployment.Name
		if found && o.service.Namespace == namespace {
			return o
		}
	}
	c.t.Fatalf("the namespace %s has no %s", namespace, name)
	return objects{}
}

// rollOut starts all missing pods at once. It then replaces outdated pods one at a time, beginning with the last one.
func (c *cluster) rollOut(o objects) {
	for _, name := range o.podNames() {
		if c.pods[name] == nil {
			c.start(name, o)
		}
	}
	for _, name := range slices.Backward(o.podNames()) {
		if !reflect.DeepEqual(c.pods[name].template(), o.template()) {
			c.stop(name)
			c.start(name, o)
		}
		c.waitUntil(name+" is alive", func() bool { return c.alive(name) })
		c.waitUntil(name+" is ready", func() bool {
			if !c.alive(name) {
				c.t.Fatalf("the liveness probe of %s fails while the pod waits", name)
			}
			return c.ready(name)
		})
	}
}

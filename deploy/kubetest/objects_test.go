package kubetest

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"

	"github.com/onced/onced/lab/testenv"
)

const manifests = "../kubernetes/"

// objects contains the objects of a kustomization, which has at most one of each kind.
type objects struct {
	namespace      *core.Namespace
	configMap      *core.ConfigMap
	service        *core.Service
	statefulSet    *apps.StatefulSet
	deployment     *apps.Deployment
	budget         *policy.PodDisruptionBudget
	networkPolicy  *networking.NetworkPolicy
	serviceMonitor *monitoring.ServiceMonitor
	podMonitor     *monitoring.PodMonitor
}

func needKubectl(t *testing.T) {
	t.Helper()
	testenv.Processes(t)
	if _, err := exec.LookPath("kubectl"); err != nil {
		testenv.Missing(t, "kubectl", "kubernetes-client")
	}
}

// render returns the objects of the kustomization in dir.
func render(t *testing.T, dir string) objects {
	t.Helper()
	needKubectl(t)
	return decode(t, output(t, exec.Command("kubectl", "kustomize", dir)))
}

// decode returns the objects in a stream of YAML documents.
func decode(t *testing.T, stream string) (o objects) {
	t.Helper()
	targets := map[string]any{
		"v1 Namespace":                            &o.namespace,
		"v1 ConfigMap":                            &o.configMap,
		"v1 Service":                              &o.service,
		"apps/v1 StatefulSet":                     &o.statefulSet,
		"apps/v1 Deployment":                      &o.deployment,
		"policy/v1 PodDisruptionBudget":           &o.budget,
		"networking.k8s.io/v1 NetworkPolicy":      &o.networkPolicy,
		"monitoring.coreos.com/v1 ServiceMonitor": &o.serviceMonitor,
		"monitoring.coreos.com/v1 PodMonitor":     &o.podMonitor,
	}
	for document := range strings.SplitSeq(stream, "\n---\n") {
		var header meta.TypeMeta
		must(t, yaml.Unmarshal([]byte(document), &header))
		kind := header.APIVersion + " " + header.Kind
		if targets[kind] == nil {
			t.Fatalf("the kind %q is unknown or appears twice", kind)
		}
		decodeStrictly(t, document, targets[kind])
		delete(targets, kind)
	}
	return o
}

// decodeStrictly uses the decoder of the API server, which refuses unknown fields and respects the case of names.
func decodeStrictly(t *testing.T, document string, target any) {
	t.Helper()
	data, err := yaml.YAMLToJSONStrict([]byte(document))
	must(t, err)
	if violations, err := json.UnmarshalStrict(data, target); err != nil || len(violations) > 0 {
		t.Fatalf("decoding %T: %v, error %v", target, violations, err)
	}
}

// template returns the pod template of the StatefulSet or the Deployment.
func (o objects) template() *core.PodTemplateSpec {
	if o.statefulSet != nil {
		return &o.statefulSet.Spec.Template
	}
	return &o.deployment.Spec.Template
}

// port returns the number of a port that the main container declares.
func (o objects) port(t *testing.T, port intstr.IntOrString) int32 {
	t.Helper()
	for _, p := range o.template().Spec.Containers[0].Ports {
		if p.Name == port.StrVal || p.ContainerPort == port.IntVal {
			return p.ContainerPort
		}
	}
	t.Fatalf("the container has no port %s", port.String())
	return 0
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := tryOutput(cmd)
	must(t, err)
	return out
}

func tryOutput(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, stdout, &stderr)
	}
	return strings.TrimSpace(string(stdout)), err
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

package kubetest

import (
	"crypto/x509"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	security "k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/yaml"

	"github.com/onced/onced/lab/testenv"
)

// TestEveryFileIsUsed finds manifests that the other tests would not see.
func TestEveryFileIsUsed(t *testing.T) {
	testenv.Processes(t)
	files, err := filepath.Glob(manifests + "*/*.yaml")
	must(t, err)
	for _, file := range files {
		dir, name := filepath.Split(file)
		if name != "kustomization.yaml" && !strings.Contains(readFile(t, dir+"kustomization.yaml"), name) {
			t.Errorf("%s is not in its kustomization", file)
		}
	}
}

func TestPods(t *testing.T) {
	namespace := decode(t, readFile(t, manifests+"namespace.yaml")).namespace
	want(t, "the security level", namespace.Labels[security.EnforceLevelLabel], string(security.LevelRestricted))
	evaluator, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	must(t, err)
	restricted := security.LevelVersion{Level: security.LevelRestricted, Version: security.LatestVersion()}
	for _, dir := range []string{"nodes", "gateway"} {
		t.Run(dir, func(t *testing.T) {
			o := render(t, manifests+dir)
			pod := o.template()
			if r := policy.AggregateCheckResults(evaluator.EvaluatePod(restricted, &pod.ObjectMeta, &pod.Spec)); !r.Allowed {
				t.Errorf("the pod is not restricted: %s", r.ForbiddenDetail())
			}
			want(t, "enableServiceLinks", *pod.Spec.EnableServiceLinks, false)
			wantMatch(t, "the Service", &meta.LabelSelector{MatchLabels: o.service.Spec.Selector}, pod.Labels)
			for _, p := range o.service.Spec.Ports {
				o.port(t, p.TargetPort)
			}
			c := pod.Spec.Containers[0]
			for _, probe := range []*core.Probe{c.StartupProbe, c.LivenessProbe} {
				if probe != nil {
					want(t, "the path of a probe that restarts the pod", probe.HTTPGet.Path, "/healthz")
					want(t, "its port", o.listenAddr(t, probe.HTTPGet.Port), o.setting(t, "http_addr"))
				}
			}
			want(t, "the path of the readiness probe", c.ReadinessProbe.HTTPGet.Path, "/readyz")
			config := strings.TrimPrefix(c.Args[1], "--config=")
			want(t, "the source of --config", o.source(config), "ConfigMap "+o.configMap.Name)
			want(t, "the ConfigMap has the file", o.configMap.Data[path.Base(config)] != "", true)
		})
	}
}

func TestNodes(t *testing.T) {
	o := render(t, manifests+"nodes")
	set, pod := o.statefulSet.Spec, o.template()
	want(t, "podManagementPolicy", set.PodManagementPolicy, apps.ParallelPodManagement)
	want(t, "serviceName", set.ServiceName, o.service.Name)
	want(t, "clusterIP", o.service.Spec.ClusterIP, core.ClusterIPNone)
	want(t, "publishNotReadyAddresses", o.service.Spec.PublishNotReadyAddresses, true)
	want(t, "maxUnavailable", o.budget.Spec.MaxUnavailable.IntVal, (*set.Replicas-1)/2)
	want(t, "the readiness port", o.listenAddr(t, pod.Spec.Containers[0].ReadinessProbe.HTTPGet.Port), o.setting(t, "http_addr"))
	want(t, "the source of data_dir", o.source(o.setting(t, "data_dir")), "claim data")
	want(t, "the source of cluster_secret_file", o.source(o.setting(t, "cluster_secret_file")), "Secret onced")
	want(t, "the source of tokens_file", o.source(o.setting(t, "tokens_file")), "Secret onced")

	var peers []string
	for _, name := range o.podNames() {
		peers = append(peers, name+"="+name+"."+set.ServiceName+o.setting(t, "cluster_addr"))
	}
	want(t, "peers", o.setting(t, "peers"), strings.Join(peers, ","))

	rules := o.networkPolicy.Spec.Ingress
	want(t, "the port for nodes", o.listenAddr(t, *rules[0].Ports[0].Port), o.setting(t, "cluster_addr"))
	want(t, "the port for clients", o.listenAddr(t, *rules[1].Ports[0].Port), o.setting(t, "http_addr"))
	for name, selector := range map[string]*meta.LabelSelector{
		"the StatefulSet":       set.Selector,
		"the disruption budget": o.budget.Spec.Selector,
		"the network policy":    &o.networkPolicy.Spec.PodSelector,
		"the rule for nodes":    rules[0].From[0].PodSelector,
		"the anti-affinity":     pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution[0].LabelSelector,
		"the spread constraint": pod.Spec.TopologySpreadConstraints[0].LabelSelector,
	} {
		wantMatch(t, name, selector, pod.Labels)
	}
}

func TestGateway(t *testing.T) {
	nodes, o := render(t, manifests+"nodes"), render(t, manifests+"gateway")
	wantMatch(t, "the Deployment", o.deployment.Spec.Selector, o.template().Labels)
	want(t, "the source of temporary files", o.source("/tmp/blob"), "emptyDir")
	want(t, "the source of token_file", o.source(o.setting(t, "token_file")), "Secret onced-gateway")
	want(t, "the source of gateway_secret_file", o.source(o.setting(t, "gateway_secret_file")), "Secret onced-gateway")
	want(t, "the readiness port", o.template().Spec.Containers[0].ReadinessProbe.HTTPGet.Port, o.service.Spec.Ports[0].TargetPort)
	var urls []string
	for _, name := range nodes.podNames() {
		urls = append(urls, fmt.Sprintf("http://%s.%s.%s.svc%s", name, nodes.service.Name, nodes.service.Namespace, nodes.setting(t, "http_addr")))
	}
	want(t, "nodes", o.setting(t, "nodes"), strings.Join(urls, ","))
}

func TestMonitoring(t *testing.T) {
	nodes, gateway, o := render(t, manifests+"nodes"), render(t, manifests+"gateway"), render(t, manifests+"monitoring")
	want(t, "the namespace of the ServiceMonitor", o.serviceMonitor.Namespace, nodes.service.Namespace)
	wantMatch(t, "the ServiceMonitor", &o.serviceMonitor.Spec.Selector, nodes.service.Labels)
	wantMatch(t, "the PodMonitor", &o.podMonitor.Spec.Selector, gateway.template().Labels)
	ofNodes, ofGateways := o.serviceMonitor.Spec.Endpoints[0], o.podMonitor.Spec.PodMetricsEndpoints[0]
	api := nodes.service.Spec.Ports[0]
	want(t, "the port of the ServiceMonitor", ofNodes.Port, api.Name)
	want(t, "its target", nodes.listenAddr(t, api.TargetPort), nodes.setting(t, "http_addr"))
	want(t, "the port of the PodMonitor", gateway.listenAddr(t, intstr.FromString(*ofGateways.Port)), gateway.setting(t, "http_addr"))

	want(t, "the gateways get the namespace of the nodes", slices.ContainsFunc(ofGateways.RelabelConfigs, func(r monitoring.RelabelConfig) bool {
		return r.TargetLabel == "namespace" && *r.Replacement == nodes.service.Namespace
	}), true)
	var jobs []string
	for _, r := range slices.Concat(ofNodes.RelabelConfigs, ofGateways.RelabelConfigs) {
		if r.TargetLabel == "job" {
			jobs = append(jobs, *r.Replacement)
		}
	}
	alerts := readFile(t, "../alerts.yaml")
	decodeStrictly(t, alerts, &monitoring.PrometheusRuleSpec{})
	used := regexp.MustCompile(`job="([^"]*)"`).FindAllStringSubmatch(alerts, -1)
	want(t, "the alerts use a job", len(used) > 0, true)
	for _, job := range used {
		if !slices.Contains(jobs, job[1]) {
			t.Errorf("the alerts use the job %s, but the monitors create %v", job[1], jobs)
		}
	}
}

// TestMonitoringWithTLS verifies that the guide's server name matches the guide's certificate.
func TestMonitoringWithTLS(t *testing.T) {
	testenv.Processes(t)
	text := readFile(t, guide)
	var endpoint monitoring.Endpoint
	decodeStrictly(t, find(t, "(?s)```yaml\n(scheme:.*?)```", text), &endpoint)
	certificate := x509.Certificate{DNSNames: []string{find(t, "certificate for\\s`(.*?)`", text)}}
	must(t, certificate.VerifyHostname(*endpoint.TLSConfig.ServerName))
}

// podNames returns the names of a StatefulSet's pods.
func (o objects) podNames() (names []string) {
	for i := range *o.statefulSet.Spec.Replicas {
		names = append(names, fmt.Sprintf("%s-%d", o.statefulSet.Name, i))
	}
	return names
}

// setting returns a setting of onced from the ConfigMap.
func (o objects) setting(t *testing.T, name string) string {
	var settings map[string]any
	for _, file := range o.configMap.Data {
		must(t, yaml.Unmarshal([]byte(file), &settings))
	}
	return fmt.Sprint(settings[name])
}

func (o objects) listenAddr(t *testing.T, port intstr.IntOrString) string {
	t.Helper()
	return fmt.Sprintf(":%d", o.port(t, port))
}

// source describes the volume that is mounted on the parent directory of a file.
func (o objects) source(file string) string {
	sources := map[string]string{}
	for _, v := range o.template().Spec.Volumes {
		switch {
		case v.ConfigMap != nil:
			sources[v.Name] = "ConfigMap " + v.ConfigMap.Name
		case v.EmptyDir != nil:
			sources[v.Name] = "emptyDir"
		case v.Secret != nil:
			sources[v.Name] = "Secret " + v.Secret.SecretName
		}
	}
	if o.statefulSet != nil {
		for _, claim := range o.statefulSet.Spec.VolumeClaimTemplates {
			sources[claim.Name] = "claim " + claim.Name
		}
	}
	for _, mount := range o.template().Spec.Containers[0].VolumeMounts {
		if mount.MountPath == path.Dir(file) {
			return sources[mount.Name]
		}
	}
	return "no volume"
}

func want[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func wantMatch(t *testing.T, owner string, selector *meta.LabelSelector, set labels.Set) {
	t.Helper()
	s, err := meta.LabelSelectorAsSelector(selector)
	if err != nil || s.Empty() || !s.Matches(set) {
		t.Errorf("%s selects %q, but the labels are %q (error %v)", owner, s, set, err)
	}
}

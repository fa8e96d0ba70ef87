package kubetest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"
)

var clusterID = regexp.MustCompile(`cluster ([0-9a-f]{32})`)

// TestGuide follows docs/kubernetes.md from the installation to a restore. It takes about ten minutes, most of which
// it waits for DNS and probes.
func TestGuide(t *testing.T) {
	if os.Getenv("ONCED_KUBERNETES_TEST") == "" {
		t.Skip("not in this run: scripts/test kubernetes runs this test")
	}
	c := newCluster(t)
	c.follow("Install")
	id := clusterID.FindStringSubmatch(c.follow("Connect to the cluster"))[1]
	c.follow("Run the gateway as a sidecar")
	c.follow("Monitoring")
	c.scrape()
	charges := &charges{t: t, responses: map[int64]string{}, url: c.url("payments", c.applied["gateway"].service.Spec.Ports[0].TargetPort)}
	verify := func() {
		status := c.follow("Connect to the cluster")
		want(t, "the cluster", clusterID.FindStringSubmatch(status)[1], id)
		want(t, "the number of voters", strings.Count(status, " yes "), 3)
		charges.verify()
	}

	// onced-0 is the node that creates clusters. It must not create a second one, even without cluster_id.
	charges.during(func() { c.follow("Replace a lost volume") })
	verify()

	c.configure("cluster_id", id)
	charges.during(func() { c.follow("Upgrade or change a setting") })
	verify()

	t.Log("## The leader crashes and loses its volume")
	leader := regexp.MustCompile(`leader (onced-\d)`).FindStringSubmatch(c.shell("onced status"))[1]
	charges.during(func() {
		c.docker("rm", "--force", c.pods[leader].containers[0])
		delete(c.pods, leader)
		c.run("kubectl -n onced delete pvc data-" + leader)
		c.run("kubectl -n onced rollout status statefulset/onced")
	})
	verify()

	t.Log("## All nodes start with a wrong path")
	dataDir := c.applied["nodes"].setting(t, "data_dir")
	c.wantRefusal("/not-mounted", "read-only file system")
	c.wantRefusal(dataDir+"-empty", "no peer belongs to cluster "+id)
	if _, _, err := charges.send(0); err == nil || !strings.Contains(err.Error(), "503 Service Unavailable") {
		t.Errorf("a retry without a cluster: got error %v, want 503", err)
	}
	want(t, "the application is ready without a cluster", c.ready("payments"), true)
	c.configure("data_dir", dataDir)
	c.follow("All volumes appear empty")
	verify()

	c.follow("Back up")
	for _, repair := range []string{"Recover from one volume", "Restore a backup"} {
		c.follow("Pause the nodes")
		c.input = id + "\n" // onced recover asks for it
		_, created, _ := strings.Cut(c.follow(repair), "Created the new")
		id = clusterID.FindStringSubmatch(created)[1]
		c.configure("cluster_id", id)
		c.follow("Resume the nodes")
		verify()
	}
	c.stop("payments")
}

// configure changes a setting in the user's copy of onced.yaml.
func (c *cluster) configure(name, value string) {
	file := filepath.Join(c.dir, "nodes/onced.yaml")
	text := regexp.MustCompile("(?m)^"+name+":.*").ReplaceAllString(readFile(c.t, file), fmt.Sprintf("%s: %q", name, value))
	must(c.t, os.WriteFile(file, []byte(text), 0o644))
}

// wantRefusal restarts all nodes with another data directory, and waits until one of them prints the message.
func (c *cluster) wantRefusal(dataDir, message string) {
	c.configure("data_dir", dataDir)
	c.run("kubectl apply -k nodes")
	c.run("kubectl -n onced delete pod onced-0 onced-1 onced-2")
	c.waitUntil(fmt.Sprintf("a node prints %q", message), func() bool {
		return slices.ContainsFunc(c.applied["nodes"].podNames(), func(name string) bool {
			return strings.Contains(c.logs(name), message)
		})
	})
}

// scrape reads the metrics with the ports and credentials of the monitors.
func (c *cluster) scrape() {
	monitors := c.applied["monitoring"]
	endpoint := monitors.serviceMonitor.Spec.Endpoints[0]
	url := c.url("onced-0", intstr.FromString(endpoint.Port)) + "/metrics"
	if _, _, err := send(http.MethodGet, url, nil, ""); err == nil {
		c.t.Error("the API does not require a token")
	}
	source := endpoint.Authorization.Credentials
	token := c.secret(monitors.serviceMonitor.Namespace, source.Name)[source.Key]
	_, _, err := send(http.MethodGet, url, http.Header{"Authorization": {"Bearer " + string(token)}}, "")
	must(c.t, err)
	url = c.url("payments", intstr.FromString(*monitors.podMonitor.Spec.PodMetricsEndpoints[0].Port)) + "/metrics"
	_, _, err = send(http.MethodGet, url, nil, "")
	must(c.t, err)
}

// charges sends payments through the gateway and remembers their responses.
type charges struct {
	t   *testing.T
	url string

	orders    atomic.Int64 // the number of orders that were sent
	mu        sync.Mutex
	responses map[int64]string // by order
}

func (c *charges) send(order int64) (string, http.Header, error) {
	key := fmt.Sprint("order-", order)
	header := http.Header{"Idempotency-Key": {key}, "X-Account": {"acme"}, "Content-Type": {"application/json"}}
	return send(http.MethodPost, c.url+"/charge", header, fmt.Sprintf(`{"order":%q,"amount":1299}`, key))
}

// during sends charges while action runs. Each one must succeed without a retry.
func (c *charges) during(action func()) {
	var clients sync.WaitGroup
	var done atomic.Bool
	var slowest time.Duration
	defer func() {
		done.Store(true)
		clients.Wait()
		c.t.Logf("the slowest charge took %s", slowest.Round(time.Millisecond))
	}()
	for range 2 {
		clients.Go(func() {
			for !done.Load() {
				order, start := c.orders.Add(1)-1, time.Now()
				body, _, err := c.send(order)
				if err != nil {
					c.t.Errorf("order %d: %v", order, err)
					return
				}
				c.mu.Lock()
				c.responses[order], slowest = body, max(slowest, time.Since(start))
				c.mu.Unlock()
			}
		})
	}
	action()
}

// verify retries every charge, and checks that the payment service has run each one once.
func (c *charges) verify() {
	for order, first := range c.responses {
		body, header, err := c.send(order)
		if err != nil || body != first || header.Get("Idempotency-Replayed") != "true" {
			c.t.Fatalf("the retry of order %d: got %q and error %v, want a replay of %q", order, body, err, first)
		}
	}
	counts, _, err := send(http.MethodGet, c.url+"/charges", nil, "")
	must(c.t, err)
	want(c.t, "the counts of the payment service", counts, fmt.Sprintf(`{"charges":%d,"keys":%[1]d}`+"\n", len(c.responses)))
	if c.t.Failed() {
		c.t.FailNow()
	}
	c.t.Logf("%d charges ran once and were replayed", len(c.responses))
}

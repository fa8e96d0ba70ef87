//go:build e2e

package compose

import (
	"io/fs"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/testenv"
)

var repository = os.DirFS("../..")

// TestServices runs the services as processes, and kills the leader while clients send payments.
// Each payment must be charged exactly once, and must be replayed after all services have restarted.
func TestServices(t *testing.T) {
	binary := buildOnced(t)
	useFreePorts(t)
	p, err := newProject(t, repository, binary)
	must(t, err)
	must(t, p.up())
	verifyPublishedPorts(t)

	killed := startPayments("kill")
	killed.wait(t, 50)
	leader := currentLeader(t)
	p.processes[leader].Kill()
	killed.wait(t, 50)
	must(t, p.processes[leader].Start())
	must(t, p.waitHealthy(leader))
	killed.wait(t, 50)
	killed.stop(t)

	// The gateways settle the payments that the leader left unknown by querying the payment service.
	for key := range killed.unknown {
		eventually(t, "the outcome of "+key, func() bool {
			_, err := charge(key)
			return err == nil
		})
		killed.charged = append(killed.charged, key)
	}
	killed.replay(t)
	want := 1 + int(killed.keys.Load()) // verifyPublishedPorts made one payment
	if got := charges(t); got != (ledger{Charges: want, Keys: want}) {
		t.Errorf("%d keys were charged %d times, want %d and %d", got.Keys, got.Charges, want, want)
	}

	must(t, p.down())
	must(t, p.up())
	killed.replay(t)
	if got := charges(t); got.Charges != 0 { // the restarted payment service counts from zero
		t.Errorf("%d charges were repeated", got.Charges)
	}
}

// verifyPublishedPorts verifies that the API and the gateway of every node are reachable. Payments
// alone would not show this, because they move on to the next gateway.
func verifyPublishedPorts(t *testing.T) {
	t.Helper()
	_, err := charge("first")
	must(t, err)
	for _, name := range members {
		prefix := strings.ToUpper(name)
		var status admin.ClusterStatus
		must(t, getJSON("http://"+os.Getenv(prefix+"_API")+"/v1/cluster", &status))
		if status.NodeID != name || len(status.Members) != len(members) {
			t.Fatalf("%s_API reaches %s, with %d members", prefix, status.NodeID, len(status.Members))
		}
		eventually(t, "a replay from the gateway of "+name, func() bool {
			response, err := post(os.Getenv(prefix+"_GATEWAY"), "first")
			must(t, err)
			defer response.Body.Close()
			return response.StatusCode == http.StatusCreated && response.Header.Get("Idempotency-Replayed") == "true"
		})
	}
}

// TestDefaults verifies what users get who set no variable, and what scripts/compose-up gets.
func TestDefaults(t *testing.T) {
	testenv.Processes(t)
	for _, env := range []map[string]string{nil, {"ONCED_BUILD": "prebuilt"}} {
		file, err := readCompose(repository, func(name string) string { return env[name] })
		must(t, err)
		var published []string
		for name, s := range file.Services {
			for _, port := range s.Ports {
				published = append(published, port.published)
			}
			if s.Command[0] != s.image.program {
				t.Errorf("%s runs %s, but its image has %s", name, s.Command[0], s.image.program)
			}
		}
		slices.Sort(published)
		if want := slices.Sorted(maps.Values(defaultPorts)); !slices.Equal(published, want) {
			t.Errorf("got the published ports %v, want %v", published, want)
		}
	}
}

// TestGracePeriod verifies that a node has time to finish its slowest request before it is killed.
func TestGracePeriod(t *testing.T) {
	testenv.Processes(t)
	const shutdownDelay, handOver = 8 * time.Second, 10 * time.Second
	file, err := readCompose(repository, func(string) string { return "" })
	must(t, err)
	text, err := fs.ReadFile(repository, "deploy/compose/onced.yaml")
	must(t, err)
	var settings struct {
		Gateway struct {
			Routes []struct{ Timeout time.Duration }
		}
	}
	must(t, yaml.Unmarshal(text, &settings))
	if len(settings.Gateway.Routes) == 0 {
		t.Fatal("the gateway has no routes")
	}
	for _, route := range settings.Gateway.Routes {
		for _, name := range members {
			if grace := file.Services[name].StopGracePeriod; grace < shutdownDelay+route.Timeout+handOver {
				t.Errorf("%s gets %s to stop, but a request may take %s", name, grace, route.Timeout)
			}
		}
	}
}

// TestBrokenFiles verifies that the services do not start as processes if a mistake would keep them
// from working as containers, or if the files use something that this package does not understand.
func TestBrokenFiles(t *testing.T) {
	const compose, config, dockerfile = "docker-compose.yml", "deploy/compose/onced.yaml", "deploy/Dockerfile"
	binary := buildOnced(t)
	for _, c := range []struct{ name, file, old, new, want string }{
		{"unknown key of a service", compose, "  restart:", "  init: true\n  restart:", "field init not found"},
		{"unknown key of the file", compose, "\nvolumes:", "\nnetworks: {}\nvolumes:", "field networks not found"},
		{"unknown key of a health check", compose, "      test:", "      disable: true\n      test:", "field disable not found"},
		{"variable without a default", compose, "${ONCED_BUILD:-source}", "${ONCED_BUILD}", "unsupported variable"},
		{"missing stage", compose, ":-source}", ":-sources}", "has no stage"},
		{"public port", compose, "${PROVIDER:-127.0.0.1:3000}", "3000", "not published on loopback"},
		{"undeclared volume", compose, "\n  n3:\n  secret:", "\n  secret:", "n3 is not declared"},
		{"volume that root would own", compose, `["secret:/var/lib/onced"]`, `["secret:/secret"]`, "would not belong"},
		{"missing dependency", compose, "depends_on:", "# depends_on:", "no such file"},
		{"failing dependency", compose, "[secret, ", "[secrets, ", "on which n1 depends"},
		{"unknown flag", compose, "--config,", "--configuration,", "n1 has ended"},
		{"missing node ID", compose, "ONCED_NODE_ID: n1", "ONCED_NODE_ID: n4", "n1 has ended"},
		{"unknown setting", config, "no_auth:", "noauth:", "unknown setting"},
		{"data outside the volume", config, "data_dir: /var/lib/onced", "data_dir: /data", "not in a volume"},
		{"listener on loopback", config, "http_addr: 0.0.0.0", "http_addr: 127.0.0.1", "not a port of a service"},
		{"unknown host", config, "//provider:", "//payments:", "not a port of a service"},
		{"wrong entry point", dockerfile, `ENTRYPOINT ["/onced"]`, `ENTRYPOINT ["/bin/onced"]`, "only program"},
		{"wrong variable of the image", dockerfile, "\nWORKDIR /var", "\nENV ONCED_LOG_LEVEL=loud\nWORKDIR /var", "loud"},
		{"unknown instruction", dockerfile, "\nUSER ", "\nSTOPSIGNAL SIGKILL\nUSER ", "unsupported instruction"},
	} {
		t.Run(c.name, func(t *testing.T) {
			useFreePorts(t)
			broken := fstest.MapFS{}
			for _, name := range []string{compose, config, dockerfile} {
				text, err := fs.ReadFile(repository, name)
				must(t, err)
				broken[name] = &fstest.MapFile{Data: text}
			}
			text := string(broken[c.file].Data)
			if !strings.Contains(text, c.old) {
				t.Fatalf("%s does not contain %q", c.file, c.old)
			}
			broken[c.file].Data = []byte(strings.Replace(text, c.old, c.new, 1))
			p, err := newProject(t, broken, binary)
			if err == nil {
				err = p.up()
			}
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got the error %v, want %q", err, c.want)
			}
		})
	}
}

// buildOnced returns ONCED_BINARY, or builds the command.
func buildOnced(t *testing.T) string {
	t.Helper()
	testenv.Processes(t)
	binary, err := testenv.Binary(t.TempDir())
	must(t, err)
	return binary
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

//go:build e2e && slow

package compose

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

// TestContainers starts the containers, kills the leader, updates one node at a time, and restarts
// everything with new IP addresses, all while clients send payments. No key may be charged twice,
// and no response may be lost.
func TestContainers(t *testing.T) {
	needEngine(t)
	useFreePorts(t)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(run(t, "docker-compose logs --tail 40 || docker compose logs --tail 40"))
		}
		run(t, "docker-compose down --volumes --timeout 0 || docker compose down --volumes --timeout 0")
	})

	run(t, "scripts/compose-up")
	killed := startPayments("kill")
	killed.wait(t, 50)
	leader := container(t, currentLeader(t))
	run(t, "docker kill "+leader)
	killed.wait(t, 50)
	run(t, "docker start "+leader)
	killed.wait(t, 50)
	killed.stop(t)

	updated := startPayments("update")
	before := container(t, "n3")
	for _, name := range []string{"N1_API", "N2_API", "N3_API"} {
		t.Setenv(name, freeAddr(t)) // a change that recreates the container
	}
	run(t, "scripts/compose-up --no-build")
	if container(t, "n3") == before {
		t.Error("compose-up did not apply the change")
	}
	updated.stop(t)
	if len(updated.unknown) > 0 {
		t.Errorf("outcomes are unknown, although every node was stopped gracefully: %v", updated.unknown)
	}

	charged := charges(t)
	if charged.Charges != charged.Keys {
		t.Errorf("%d keys were charged %d times", charged.Keys, charged.Charges)
	}

	addresses := ipAddresses(t)
	network := os.Getenv("COMPOSE_PROJECT_NAME") + "_default"
	subnet := run(t, "docker network inspect --format '{{(index .IPAM.Config 0).Subnet}}' "+network)
	run(t, "docker-compose down || docker compose down")
	run(t, "docker network create --subnet "+strings.TrimSpace(subnet)+" "+os.Getenv("COMPOSE_PROJECT_NAME")+"_other")
	run(t, "scripts/compose-up --no-build")
	if slices.ContainsFunc(ipAddresses(t), func(address string) bool { return slices.Contains(addresses, address) }) {
		testenv.Inconclusive(t, "the restart must change every IP address, but Docker has reused one of %q", addresses)
	}
	for _, p := range []*payments{killed, updated} {
		p.replay(t)
	}
	if got := charges(t); got.Charges != 0 { // the restarted payment service counts from zero
		t.Errorf("%d charges were repeated", got.Charges)
	}
}

func TestQuickStartWithCompose(t *testing.T) {
	needEngine(t)
	testQuickStart(t, withCompose)
}

// ownProject matches the names that scripts/compose-test gives its projects.
var ownProject = regexp.MustCompile(`^onced-test-\d+$`)

// needEngine skips a test unless scripts/compose-test has found a Docker engine, and has named a project and an image for it.
// With any other names, the test would delete the volumes of a user's project, or replace a user's image.
func needEngine(t *testing.T) {
	t.Helper()
	testenv.Processes(t)
	project := os.Getenv("COMPOSE_PROJECT_NAME")
	if !ownProject.MatchString(project) || os.Getenv("ONCED_IMAGE") != project+":node" {
		testenv.NotInThisRun(t, "scripts/compose-test runs this test in a Compose project of its own")
	}
}

// container returns the ID of a service's container.
func container(t *testing.T, service string) string {
	t.Helper()
	id := strings.TrimSpace(run(t, "docker ps -aq --filter label=com.docker.compose.project=$COMPOSE_PROJECT_NAME "+
		"--filter label=com.docker.compose.service="+service))
	if id == "" || strings.Contains(id, "\n") {
		t.Fatalf("got containers %q for %s, want one", id, service)
	}
	return id
}

func ipAddresses(t *testing.T) (addresses []string) {
	t.Helper()
	for _, node := range members {
		format := "'{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "
		addresses = append(addresses, run(t, "docker inspect --format "+format+container(t, node)))
	}
	return addresses
}

//go:build e2e && long

package install

import (
	"fmt"
	"strings"

	"github.com/onced/onced/internal/harness"
)

const imageSettings = `
http_addr: 0.0.0.0:8480
no_auth: true
gateway:
  addr: 0.0.0.0:8080
  service: shop
  upstream: http://provider:3000
  account: header:X-Account
  routes:
    - match: POST /charge
`

// installClients returns a project outside the checkout, with the clients and the programs in testdata.
// TestPayouts in e2e/frameworks covers the Java client.
func (s *site) installClients() shell {
	h := host(s.t, s.t.TempDir())
	h.run("cp %q/1.3.0/onced-* %q/e2e/install/testdata/pay.* .; echo {} >package.json; python3 -m venv venv", s.dist, s.repository)
	h.run("export npm_config_offline=true\n%s", s.documented("Node.js"))
	h.expect("...onced@1.3.0", `node -e 'require("onced"); import("onced/fetch-once")'; npm ls`)
	h.run("export PIP_NO_INDEX=1; . venv/bin/activate\n%s", s.documented("Python"))
	h.expect("...Version: 1.3.0\n...", "venv/bin/python -c 'from onced import send_once'; venv/bin/pip show onced")

	// The Go client's release is a tag. It must not get into the developer's module cache, which only provides the dependencies.
	host(s.t, s.repository).run("git tag --no-sign v1.3.0; go mod download")
	h.expect("github.com/onced/onced v1.3.0", `export GOPROXY=file://$(go env GOMODCACHE)/cache/download
		export GOMODCACHE=%q GOFLAGS=-modcacherw GOSUMDB=off GOWORK=off GIT_ALLOW_PROTOCOL=file
		go mod init example.com/shop
		%s%s
		go build -trimpath -o pay pay.go
		go list -m github.com/onced/onced`,
		s.t.TempDir(), strings.ReplaceAll(s.documented("Go from a clone"), "/path/to/onced", s.repository), s.documented("Go"))
	return h
}

// payWithImage makes one payment through the image's gateway, and one with each client. It then kills the container,
// and retries the payments at a new one that has the same volume.
func (s *site) payWithImage(clients shell) {
	// The tag must be free, because the test removes it.
	image := "onced:1.3.0-" + arch
	plain, bank, first, second := uniqueName("plain"), uniqueName("provider"), uniqueName("first"), uniqueName("second")
	s.host.expect("", "docker images --quiet %s", image)
	defer s.host.run("for c in %s %s %s %s; do docker rm --force --volumes $c; done; docker rmi --force %s", plain, bank, second, first, image)
	s.host.expect("...onced v1.3.0\n...", "%s", s.documented("Container image"))
	serve := func(container, options, command string) {
		s.host.run("docker run --detach --read-only --name %s %s %s %s", container, options, image, command)
		s.host.await("docker inspect --format '{{.State.Health.Status}}' %s | grep -x healthy", container)
	}
	serve(plain, "--network none --volume /var/lib/onced", "")

	s.host.run("docker run --detach --name %s --network %s --network-alias provider %s provider --addr 0.0.0.0:3000", bank, s.network, image)
	s.host.await(": </dev/tcp/%s/3000", s.address(bank))
	providerURL := "http://" + s.address(bank) + ":3000"
	pay := func(container, volumes string) map[string]string {
		serve(container, "--network "+s.network+" "+volumes, "serve --node-id n1 --config /onced.yaml")
		ip := s.address(container)
		receipt, err := charge(machine{ip: ip}, "image")
		if err != nil {
			s.t.Fatal(err)
		}
		receipts := map[string]string{"image": receipt}
		for key, program := range map[string]string{"node": "node pay.mjs", "python": "venv/bin/python pay.py", "go": "./pay"} {
			receipts[key] = clients.run(`env -i PATH="$PATH" ONCED_NODES=http://%s:8480 PROVIDER=%s %s`, ip, providerURL, program)
		}
		return receipts
	}
	settings := clients.run("echo '%s' >onced.yaml; chmod 644 onced.yaml; realpath onced.yaml", imageSettings)
	receipts := pay(first, fmt.Sprintf("--volume /var/lib/onced --volume %q:/onced.yaml:ro", settings))
	s.host.run("docker kill %s", first)
	retries := pay(second, "--volumes-from "+first)

	ledger, err := harness.ReadLedger(s.t.Context(), providerURL)
	if err != nil {
		s.t.Fatal(err)
	}
	for key, receipt := range receipts {
		if charges := ledger.Of(key); len(charges) != 1 || !strings.Contains(receipt, charges[0]) || retries[key] != receipt {
			s.t.Fatalf("%s: the charges are %q, the receipt is %q, and the retry got %q", key, charges, receipt, retries[key])
		}
	}
	s.t.Logf("counted image, Node.js, Python, and Go: %d payments were repeated: %d charges, %d charged twice",
		len(receipts), ledger.Total(), ledger.ChargedTwice())
}

package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/internal/provider"
)

// TestFirstPagesPassVerify checks each gateway block of the pages under "Start here" in the index, and of the
// guide to payments. The only accepted warning is that a plain route has no lookup.
func TestFirstPagesPassVerify(t *testing.T) {
	t.Parallel()
	_, group, _ := strings.Cut(readFile(t, root+"/docs/README.md"), "## Start here\n")
	group, _, _ = strings.Cut(group, "\n## ")
	found := 0
	for _, link := range regexp.MustCompile(`\]\((.*?)\)`).FindAllStringSubmatch(group+"](payments.md)", -1) {
		for _, block := range regexp.MustCompile("(?s)\n(gateway:\n.*?)```").FindAllStringSubmatch(readFile(t, root+"/docs/"+link[1]), -1) {
			found++
			stdout, stderr, code := invoke(t, nil, "verify", "--config", writeFile(t, block[1]))
			wantCode, want := exitDone, "0 errors, 0 warnings"
			if !strings.Contains(block[1], "lookup:") {
				wantCode, want = exitDegraded, "(?s)it has no lookup.*0 errors, 1 warning"
			}
			if code != wantCode || !regexp.MustCompile(want).MatchString(stdout) {
				t.Errorf("%s: exit code %d\n%s%s", link[1], code, stdout, stderr)
			}
		}
	}
	if found < 5 {
		t.Errorf("found only %d configurations", found)
	}
}

// sampleRequest begins the command of the checklist that tests a running gateway.
const sampleRequest = "onced verify --config /etc/onced/gateway.yaml 'http"

// TestProductionChecklist follows docs/production.md with TLS and tokens. It pays an order at the gateway, and then tries
// to pay it with the jobs of docs/payments.md.
func TestProductionChecklist(t *testing.T) {
	t.Parallel()
	g := newGuide(t)
	g.tls = true
	g.setUpNodes()

	service, err := provider.New("127.0.0.1:0", 0)
	if err != nil {
		t.Fatal(err)
	}
	defer service.Close()
	g.write(1, "/etc/onced/gateway.yaml", strings.Replace(hexID.ReplaceAllString(g.settings("nodes:"), g.clusterID), "http://127.0.0.1:3000", service.URL(), 1))
	g.run(1, "onced verify --config", "0 errors, 0 warnings")
	gateway := g.start(1, "onced gateway --config").gateway
	g.run(1, sampleRequest, "0 errors, 0 warnings, 0 skipped", "http://127.0.0.1:8080", gateway, "--json", "--yes --json")
	want := func(script, text string) {
		t.Helper()
		if out, _ := g.shell(1, g.serviceExports+"\n"+script); !strings.Contains(out, text) {
			t.Errorf("%s: want %q in\n%s", script, text, out)
		}
	}
	pay := "curl -s -X POST " + gateway + "/orders/7/pay -H 'X-Account: ann' -H 'Idempotency-Key: %s'"
	want(fmt.Sprintf(pay, "click-1"), `"charge"`)
	want(fmt.Sprintf(pay, "click-2"), "guard_already_done")

	installClients(t, g.dir)
	_, g.pages, _ = strings.Cut(readFile(t, root+"/docs/payments.md"), "\n## Jobs\n")
	g.write(1, "/etc/onced/job.mjs", "const order = process.argv[2], runId = 'node-' + order, lookup = () => 'unpaid'\n"+
		"const charge = order => console.log('charged', order) ?? {}\n"+g.blocks("js")[0])
	g.write(1, "/etc/onced/job.py", "import onced, sys\norder = sys.argv[1]\nrun_id, lookup = 'python-' + order, lambda order: 'unpaid'\n"+
		"charge = lambda order, key: {'status': print('charged', order)}\n"+g.blocks("python")[0])
	for i, job := range []string{"node job.mjs ", "python3 job.py "} {
		want(job+"7", "guard_already_done")
		want(fmt.Sprint(job, 8+i), fmt.Sprint("charged ", 8+i))
	}
}

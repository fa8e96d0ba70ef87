package setupcmd

import (
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/internal/tokens"
)

// token returns the token in a service's folder.
func (m machine) token(service string) string {
	return valueOf([]byte(m.read("setup/"+service+"/"+serviceFile)), "ONCED_TOKEN")
}

// wantToken checks a token's tenant on all nodes. The tenant "" means that they refuse it.
func (m machine) wantToken(token, tenant string) {
	m.t.Helper()
	for _, node := range []string{"n1", "n2", "n3"} {
		table, err := tokens.Parse([]byte(m.read("setup/" + node + "/tokens")))
		if err != nil {
			m.t.Fatal(err)
		}
		if c, _ := table.Lookup(token); c.Tenant != tenant || c.Creates != strings.Contains(tenant, "/") {
			m.t.Errorf("%s gives the token %+v, want the tenant %q", node, c, tenant)
		}
	}
}

func TestFurtherServiceNeedsAChoice(t *testing.T) {
	m := installed(t)
	const connect = "connect --setup ROOT/setup "
	m.refuses(connect+"billing", "Programs that pay or ship the same orders must share")
	m.refuses(connect+"billing --private --share payments", "can't be used together")
	m.refuses(connect+"billing --share paymnets", `no token of "paymnets"; the services are payments`)
	m.refuses(connect+"default --private", "choose another name")

	m.must(connect + "billing --private")
	m.must(connect + "reminders --share billing")
	m.must(connect + "jobs --share payments")
	for service, tenant := range map[string]string{
		"payments": "payments", "jobs": "payments", "billing": "billing/default", "reminders": "billing/default",
	} {
		m.wantToken(m.token(service), tenant)
	}
	m.refuses(connect+"jobs --private --config ROOT/routes.yaml 10.0.2.1", "keeps its keys")
}

func TestFirstServiceNeedsNoChoice(t *testing.T) {
	m := newMachine(t)
	m.must("init --root ROOT --setup ROOT/setup NET1 NET2 NET3" + backups)
	m.must("connect shop --setup ROOT/setup")
	m.wantToken(m.token("shop"), "shop")
}

// TestSharingGatewaysShareTheirSecret matters because accounts and fingerprints can depend on the secret.
func TestSharingGatewaysShareTheirSecret(t *testing.T) {
	m := installed(t)
	const connect = "connect --setup ROOT/setup --config ROOT/routes.yaml "
	m.must("connect billing --private --setup ROOT/setup")
	m.must(connect + "reminders --share billing 10.0.2.1")
	m.must(connect + "billing 10.0.2.2")
	m.must(connect + "kiosk --share payments 10.0.2.3")
	secret := func(service string) string { return m.read("setup/" + service + "/" + secretFile) }
	if secret("kiosk") != secret("payments") || secret("billing") != secret("reminders") || secret("billing") == secret("payments") {
		t.Error("the secrets do not follow the keys")
	}
}

func TestReplaceToken(t *testing.T) {
	m := installed(t)
	m.must("connect billing --private --setup ROOT/setup")
	m.must("connect billing-2 --share billing --setup ROOT/setup")
	m.must("replace billing-2 --setup ROOT/setup") // This replacement stays open.
	for service, tenant := range map[string]string{"payments": "payments", "billing": "billing/default"} {
		first := m.token(service)
		m.must("replace " + service + " --setup ROOT/setup")
		second := m.token(service)
		m.must("replace " + service + " --setup ROOT/setup")
		third := m.token(service)
		if first == second || second == third {
			t.Fatalf("%s keeps its token", service)
		}
		for _, token := range []string{first, second, third} {
			m.wantToken(token, tenant)
		}
		m.must("replace " + service + " --revoke-old --setup ROOT/setup")
		m.wantToken(first, "")
		m.wantToken(second, "")
		m.wantToken(third, tenant)
	}
	m.want("setup/payments/gateway-token", m.token("payments"))
	m.want("setup/n1/tokens", " billing-2.old private\n")

	m.refuses("replace billing --revoke-old --setup ROOT/setup", "has no old token")
	m.refuses("replace biling --setup ROOT/setup", "biling")
	m.refuses("replace n1 --setup ROOT/setup", "lack the token")
	m.edit("setup/billing/"+serviceFile, m.token("billing"), "onced_c_stored")
	m.refuses("replace billing --setup ROOT/setup", "its tenant is unknown")
}

// editTokens replaces a pattern in the tokens files of all nodes.
func (m machine) editTokens(pattern, next string) {
	for _, file := range []string{"setup/n1/tokens", "setup/n2/tokens", "setup/n3/tokens"} {
		m.write(file, regexp.MustCompile(pattern).ReplaceAllString(m.read(file), next))
	}
}

func TestChoiceIsNeededBesideAStoredToken(t *testing.T) {
	m := installed(t)
	m.editTokens(`.* payments\n`, "")
	m.refuses("connect billing --setup ROOT/setup", "must share")
}

func TestServicesOfEarlierReleasesKeepTheirOrdersApart(t *testing.T) {
	m := installed(t)
	m.must("connect tickets --share payments --setup ROOT/setup")
	m.editTokens("payments gateway tickets", "tickets gateway tickets")
	m.refuses("connect tickets --setup ROOT/setup --config ROOT/routes.yaml 10.0.2.1", `payments already uses the name "payment"`)
}

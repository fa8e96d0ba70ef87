//go:build e2e && linux

package security

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// twoServices is a node with the default service, whose tokens have the tenant shop, and the private service billing.
type twoServices struct {
	rig.SecuredCluster
	shop, billing rig.Orders
}

func startTwoServices(t *testing.T) twoServices {
	c := twoServices{SecuredCluster: startSecuredCluster(t, 1, nil)}
	c.shop = rig.OrdersAt(t, c.URLs()[0], c.addFileToken("--tenant", "shop"))
	c.billing = rig.OrdersAt(t, c.URLs()[0], c.addFileToken("--service", "billing", "--private"))
	return c
}

// addFileToken returns a gateway token once the node knows it.
func (c twoServices) addFileToken(flags ...string) string {
	out, _, _ := rig.Invoke(c.T, nil, append([]string{"token", "new", "--role", "gateway"}, flags...)...)
	token, line, _ := strings.Cut(out, "\n")
	n := c.Nodes[0]
	file := n.Settings["tokens_file"].(string)
	c.Save(file, c.Read(file)+"\n"+line)
	c.Must(n.Signal(syscall.SIGHUP))
	rig.Eventually(c.T, func() error {
		if c.Open(n, token, "/v1/whoami").StatusCode == http.StatusUnauthorized {
			return os.ErrNotExist
		}
		return nil
	})
	return token
}

// both leaves equal keys in both services. With the status 0, they are unknown.
func (c twoServices) both(key, order string, status int) onced.ReserveRequest {
	r := rig.Guarded("7", key, "POST /ship", order)
	c.shop.Finish(r, status)
	c.billing.Finish(r, status)
	return r
}

// wantStates checks a key in both services.
func (c twoServices) wantStates(key onced.Key, want string) {
	c.T.Helper()
	var got []string
	for _, service := range []rig.Orders{c.shop, c.billing} {
		r, _ := service.Get(c.T.Context(), onced.GetRequest{ID: onced.ID{Tenant: "7", Key: key}})
		if got = append(got, r.State.String()); r.ErasedAt != 0 {
			got[len(got)-1] = "erased"
		}
	}
	if strings.Join(got, " ") != want {
		c.T.Errorf("%s is %q, want %q", key, got, want)
	}
}

// paste runs the first command of onced keys in an output.
func (c twoServices) paste(out rig.Output) rig.Output {
	c.T.Helper()
	command := regexp.MustCompile(`onced (keys .*)`).FindStringSubmatch(out.Text)
	if command == nil {
		c.T.Fatalf("there is no command in %s", out.Text)
	}
	return c.AsRoot(strings.Fields(strings.ReplaceAll(command[1], "'", ""))...)
}

const asks = "add --service shop or --service billing"

func TestCommandsActOnOneService(t *testing.T) {
	t.Parallel()
	c := startTwoServices(t)
	c.both("stuck", "1", 0)
	c.both("done", "2", http.StatusCreated)
	c.AsRoot("keys", "list", "--account=7").Want(t, 0, "billing/7", "4 records")

	complete := []string{"keys", "resolve", "--all-tenants", "--route=POST /ship", "--outcome=completed", "--status=200", "--reason=r", "--yes"}
	c.AsRoot(complete...).Want(t, rig.ExitRefused, asks)
	c.AsRoot(append(complete, "--service=biling")...).Want(t, rig.ExitRefused, "has no keys of its own")
	list := filepath.Join(c.Dir, "unknown.json")
	c.Save(list, c.AsRoot("keys", "list", "--all-tenants", "--state=unknown", "--output=json").Text)
	c.AsRoot(append(complete, "--service=billing", "--from", list)...).Want(t, 0, "1 settled")
	c.wantStates("stuck", "unknown completed")
	rig.Eventually(t, func() error { return rig.ContainsAll(c.AsRoot("status").Text, "--service=shop --all-tenants --group") })
	c.AsRoot(append(complete, "--service=shop")...).Want(t, 0, "1 settled")
	c.AsRoot("keys", "resume", "--all-tenants", "--reason=r", "--yes").Want(t, rig.ExitRefused, asks)
	c.AsRoot("gap", "end", "--yes").Want(t, rig.ExitRefused, asks)
	c.AsRoot("gap", "start", "--yes").Want(t, rig.ExitRefused, asks)

	allow := []string{"keys", "allow", "--label=order=2", "--reason=r"}
	c.AsRoot(allow...).Want(t, rig.ExitRefused, asks)
	c.AsRoot(append(allow, "--tenant=billing/7")...).Want(t, 0, "can run once")
	c.billing.Want("", rig.Guarded("7", "again", "POST /ship", "2"))
	c.shop.Want(onced.CodeGuardDone, rig.Guarded("7", "again", "POST /ship", "2"))

	erase := []string{"keys", "erase", "--reason=r", "--yes"}
	c.AsRoot(append(erase, "done", "--tenant=7")...).Want(t, rig.ExitRefused, asks)
	c.paste(c.AsRoot(append(erase, "done", "--service=shop")...)).Want(t, 0, "of the tenant 7.")
	c.wantStates("done", "erased completed")
	c.AsRoot(append(erase, "--everything", "--account=7", "--service=billing")...).Want(t, 0, "2 records of the tenant billing/7")
	c.wantStates("stuck", "completed erased")
	if log := c.Read(c.Nodes[0].Log); !strings.Contains(log, "billing/7") {
		t.Errorf("the audit log does not name the service:\n%s", log)
	}
}

func TestImportsAndExportsKeepTheService(t *testing.T) {
	t.Parallel()
	c, next := startTwoServices(t), startTwoServices(t)
	path := func(name string) string { return filepath.Join(c.Dir, name) }
	state := "--state-file=" + path("state.json")
	c.Save(path("keys.csv"), "key,status,response,account\ncsv,201,{},7\n")
	c.Save(path("keys.jsonl"), `{"tenant":"7","scope":"","key":"line","response":{"status":201}}`)
	csv, lines := []string{"import", "csv", path("keys.csv"), "--for=middleware", "--scope=", state}, []string{"import", "jsonl", path("keys.jsonl"), state}
	c.AsRoot(csv...).Want(t, rig.ExitRefused, asks)
	c.AsRoot(append(csv, "--service=billing")...).Want(t, 0, "1 added")
	c.wantStates("csv", "absent completed")
	c.Save(path("keys.csv"), "key,status,response\nshared,201,{}\n")
	c.AsRoot(append(csv, "--service=billing", "--account=billing/default")...).Want(t, 0, "1 added")
	if _, err := c.billing.Get(t.Context(), onced.GetRequest{ID: rig.ID("shared")}); err != nil {
		t.Errorf("a call without an account gets %v", err)
	}
	c.AsRoot(lines...).Want(t, rig.ExitFailed, "add --service")
	c.AsRoot(append(lines, "--service=shop")...).Want(t, 0, "1 added")
	c.wantStates("line", "completed absent")

	c.AsRoot("export", path("all")).Want(t, 0, "3 in total")
	c.AsRoot("export", path("shop"), "--service=shop").Want(t, 0, "1 in total")
	next.AsRoot("import", "jsonl", path("shop"), state, "--service=billing").Want(t, rig.ExitFailed, "cannot move to another service")
	next.AsRoot("import", "jsonl", path("shop"), state, "--tenant=billing/7").Want(t, rig.ExitFailed, "cannot move to another service")
	next.AsRoot("import", "jsonl", path("all"), state).Want(t, 0, "3 added")
	next.wantStates("csv", "absent completed")
	next.wantStates("line", "completed absent")
	startSecuredCluster(t, 1, nil).AsRoot("import", "jsonl", path("all"), state).Want(t, rig.ExitFailed, `no private service "billing"`)

	// A program that does not know services must not import into the first one.
	if status, body := rig.Request(t, http.MethodPost, c.URLs()[0]+"/v1/import", c.Root, `{"items":[]}`); status != http.StatusBadRequest {
		t.Errorf("an import without a service gets %d: %s", status, body)
	}
}

func TestNoTokenLeadsToAnEmptyTable(t *testing.T) {
	t.Parallel()
	c := startTwoServices(t)
	n, request := c.Nodes[0], c.both("done", "1", http.StatusCreated)
	create := []string{"token", "create", "--name=wrong", "--role=gateway"}
	c.AsRoot(create...).Want(t, rig.ExitRefused, asks)
	if status, body := rig.Request(t, http.MethodPost, c.URLs()[0]+"/v1/tokens", c.Root, `{"name":"wrong","roles":["gateway"]}`); status != http.StatusBadRequest {
		t.Errorf("a token without a service gets %d: %s", status, body)
	}
	c.addFileToken("--service", "billing", "--name", "job")
	c.AsRoot(append(create, "--service=job", "--private")...).Want(t, rig.ExitFailed, "cannot become a private service")
	c.AsRoot(append(create, "--service=biling")...).Want(t, rig.ExitRefused, "has no keys of its own")
	c.AsRoot(append(create, "--default-tenant=biling/default")...).Want(t, rig.ExitFailed, "no private service")
	c.AsRoot(append(create, "--default-tenant=billing", "--service=shop")...).Want(t, rig.ExitFailed, "--service billing")
	c.AsRoot(append(create, "--service=shop", "--private")...).Want(t, rig.ExitFailed, "cannot become a private service")
	c.AsRoot("token", "create", "--name=wrong", "--role=operator", "--service=billing").Want(t, rig.ExitFailed)
	rig.Run(t, "token", "new", "--role=gateway", "--service=billing", "--tenant=billing").Want(t, rig.ExitRefused, "billing/default")
	rig.Run(t, "token", "new", "--role=gateway", "--service=default").Want(t, rig.ExitRefused, "--tenant")
	c.WantStatus(n, c.addFileToken("--service", "biling"), http.StatusForbidden)

	// The service outlives the token that has created it.
	file := n.Settings["tokens_file"].(string)
	c.Save(file, regexp.MustCompile(`.* private\n`).ReplaceAllString(c.Read(file), ""))
	c.WantStatus(n, c.addFileToken("--tenant", "billing"), http.StatusForbidden)
	for _, token := range []string{c.addFileToken("--service", "billing"), c.Create("next", "--role=gateway", "--service=billing")} {
		if r, err := rig.OrdersAt(t, c.URLs()[0], token).Reserve(t.Context(), request); !r.Replayed {
			t.Errorf("a replacement gets %+v, %v", r, err)
		}
	}
	if r, err := rig.OrdersAt(t, c.URLs()[0], c.Create("new", "--role=gateway", "--service=tickets", "--private")).Reserve(t.Context(), request); r.Replayed || err != nil {
		t.Errorf("a new service gets %+v, %v", r, err)
	}

	c.AsRoot("token", "revoke", "next", "--service=shop").Want(t, rig.ExitFailed, "no token with the name")

	c.Kill()
	n.Settings["no_auth"], n.Settings["tokens_file"] = true, ""
	c.Must(n.Start())
	rig.Eventually(t, func() error { return n.Get(t.Context(), "/readyz", nil) })
	c.WantStatus(n, c.Root, http.StatusServiceUnavailable)
}

// TestGatewaysOfTwoServices has the same route and keys behind a gateway without a token, and behind a private one.
func TestGatewaysOfTwoServices(t *testing.T) {
	t.Parallel()
	shop, billing, addr := rig.NewUpstream(t), rig.NewUpstream(t), rig.FreeAddr(t)
	block := rig.GatewaySettings(addr, shop.URL, harness.Settings{"match": "POST /{path}"})
	block["account"] = "single"
	c := startSecuredCluster(t, 1, harness.Settings{"gateway": block})
	g := c.LaunchGateway(&harness.Node{Name: "gateway"}, billing, c.URLs(), "--token", c.Create("billing", "--role=gateway", "--service=billing", "--private"))
	for range 2 {
		rig.ChargeTen(t, shop, &harness.Node{Gateway: addr})
		rig.ChargeTen(t, billing, g)
	}
	if routes := c.AsRoot("routes", "--service=default").Want(t, 0, "(nodes)").Text; strings.Contains(routes, "billing/") {
		t.Errorf("the default service has these routes:\n%s", routes)
	}
	config := rig.WriteFile(t, strings.Replace(rig.RouteConfig(shop.URL, "POST /{path}"), "header:X-Account", "single", 1))
	c.Create("mail", "--role=gateway", "--service=mail", "--private")
	command := []string{"import", "csv", rig.WriteFile(t, "key,response\nk,\n"), "--for=gateway", "--state-file", config + ".state"}
	c.AsRoot(append(command, "--config", config, "--service=mail")...).Want(t, rig.ExitRefused, "the routes in --config belong to")
	c.AsRoot(append(command, "--config", config, "--service=billing")...).Want(t, 0, "1 added")
	named := rig.WriteFile(t, c.Read(config)+"  service: mail\n")
	c.AsRoot(append(command, "--config", named, "--service=mail")...).Want(t, 0, "1 added")
	digest := regexp.MustCompile(`billing/(\w+)`).FindStringSubmatch(c.AsRoot("routes").Want(t, 0, "billing/").Text)[1]
	c.AsRoot("gap", "start", digest, "--yes").Want(t, 0, "billing/"+digest) // as the gateway suggests it
	c.AsRoot("gap", "end", "--service=default", "--yes").Want(t, rig.ExitRefused, "nothing to end")
	c.AsRoot("gap", "end", "--service=billing", "--yes").Want(t, 0, "has ended")
}

// TestRestoreGivesANewServiceItsGap restores a backup from before the first call of a service.
func TestRestoreGivesANewServiceItsGap(t *testing.T) {
	t.Parallel()
	c := twoServices{SecuredCluster: startSecuredCluster(t, 1, nil)}
	n, backup := c.Nodes[0], filepath.Join(c.Dir, "backup")
	c.AsRoot("backup", backup).Want(t, 0)
	token := c.addFileToken("--service", "billing", "--private")
	c.AsRoot("backup", backup+"2", "--service=billing").Want(t, rig.ExitFailed, "covers all services")
	c.Kill()
	n.Data, n.Settings["peers"] = filepath.Join(c.Dir, "restored"), ""
	rig.Run(t, "restore", "--data-dir", n.Data, "--node-id", n.Name, backup).Want(t, 0)
	c.StartNodes()
	c.AsRoot("gap", "end", "--service=default", "--yes").Want(t, 0, "has ended")
	if l, err := rig.OrdersAt(t, c.URLs()[0], token).ListRoutes(t.Context()); l.Gap.Cause == "" {
		t.Errorf("billing has lost its gap: %+v, %v", l, err)
	}
}

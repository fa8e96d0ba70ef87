//go:build e2e

package keys

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
)

var receipt = &onced.Response{Status: 201, Body: []byte(strings.Repeat(rig.CardNumber, 100))}

func TestEraseByLabel(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	paid := o.Charge(rig.Guarded("acme", "paid", "POST /pay", rig.CardNumber), receipt)
	other := o.Charge(rig.Guarded("acme", "other", "POST /pay", "A-2"), receipt)
	o.Charge(rig.Guarded("globex", "paid", "POST /pay", rig.CardNumber), receipt)

	byLabel := []string{"--label", "order=" + rig.CardNumber, "--reason", "request 17"}
	o.RunErase(rig.ExitRefused, "--tenant=acme\n--tenant=globex\n", append(byLabel, "--yes")...)
	byLabel = append(byLabel, "--tenant", "acme")
	o.RunErase(rig.ExitRefused, "in a script, use --yes", byLabel...)
	o.RunErase(rig.ExitDone, "This erases the content of 1 record of the tenant acme.", append(byLabel, "--dry-run")...)
	o.RunErase(rig.ExitDone, "Erased 1 record of the tenant acme.\nThe content has left the files of all nodes.", append(byLabel, "--yes")...)
	o.RunErase(rig.ExitDone, "(1 already erased)", byLabel...)

	o.WantErased(paid)
	for _, id := range []onced.ID{other.ID, {Tenant: "globex", Key: "paid"}} {
		if got, err := o.Get(t.Context(), onced.GetRequest{ID: id}); err != nil || !got.Response.Equal(receipt) {
			t.Errorf("%q has changed: %+v, %v", id, got, err)
		}
	}
	shown := rig.RunOK(t, o.API, "keys", "get", "paid", "--tenant", "acme")
	rig.WantFields(t, shown, "label order=(erased)\nblock It blocks new keys for order (erased).\nerased 20\ndecision erased by\nresponse status 201, headers and body erased")
	if shown += rig.RunOK(t, o.API, "keys", "get", "paid", "--tenant", "acme", "--output", "json"); strings.Contains(shown, rig.CardNumber) {
		t.Errorf("the record still has content:\n%s", shown)
	}
	again := rig.Guarded("acme", "again", "POST /pay", rig.CardNumber)
	o.Want(onced.CodeGuardDone, again)
	if list := rig.RunOK(t, o.API, "keys", "list", "--label", "order="+rig.CardNumber, "--tenant", "acme"); !strings.Contains(list, "succeeded, erased, blocks") {
		t.Errorf("the label does not find the record:\n%s", list)
	}
	rig.RunOK(t, o.API, "keys", "allow", "--label", "order="+rig.CardNumber, "--tenant", "acme", "--reason", "refunded")
	o.Want("", again)
}

// TestEraseTenant erases more than one page, and then moves the tenant to other clusters, with an export and with a backup.
func TestEraseTenant(t *testing.T) {
	t.Parallel()
	node := rig.StartNode(t, nil, "--redis-addr", "127.0.0.1:0")
	o, tenant := rig.OrdersAt(t, node.API, ""), onced.TenantOf("ann+shop@example.com")
	var items []admin.Item
	for i := range 600 {
		key := onced.Key(fmt.Sprint("k", i))
		items = append(items, admin.Item{ID: onced.ID{Tenant: tenant, Key: key}, State: onced.StateCompleted, Response: receipt},
			admin.Item{ID: onced.ID{Tenant: tenant, Scope: "0", Key: key}, State: onced.StateCompleted, Value: new(rig.CardNumber), Retention: time.Hour})
	}
	paid := o.Charge(rig.Guarded(tenant, "paid", "POST /pay", rig.CardNumber), receipt) // It also waits for the feature level.
	for _, half := range [][]admin.Item{items[:600], items[600:]} {
		if _, err := o.Import(t.Context(), admin.ImportRequest{Items: half}); err != nil {
			t.Fatal(err)
		}
	}
	open := o.Charge(onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: "open"}, OnLapse: onced.Retry}, nil)
	gone := o.Charge(onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: "gone"}}, receipt)
	if err := o.Forget(t.Context(), onced.ForgetRequest{ID: gone.ID}); err != nil {
		t.Fatal(err)
	}
	o.Charge(onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: "large"}}, &onced.Response{Status: 200, BodyOmitted: true, Reference: "onced-blob:1:2026010100/ab:7:sum:mac"})

	args := []string{"--everything", "--account", "ann+shop@example.com", "--reason", "r", "--yes", "--output", "json"}
	for _, already := range []int64{0, 1203} {
		var got onced.EraseResult
		err := json.Unmarshal([]byte(o.RunErase(rig.ExitDone, "in the gateway's store: 2026010100/ab", args...)), &got)
		if err != nil || got.Records != 603 || got.Values != 600 || got.Open != 1 || got.Already != already || len(got.External) != 1 {
			t.Errorf("got %+v, %v", got, err)
		}
	}
	exported, _, _ := rig.Invoke(t, []string{"ONCED_NODES=" + o.API}, "export", "-")
	_, decisions := rig.Request(t, "GET", o.API+"/v1/decisions?all_tenants=true", "", "")
	if !strings.Contains(decisions, `"gone"`) || !strings.Contains(exported, `"paid"`) || strings.Contains(exported+decisions, rig.CardNumber) {
		t.Fatalf("got the decisions %s and the export %.2000s", decisions, exported)
	}

	second := rig.StartNode(t, nil, "--redis-addr", "127.0.0.1:0")
	if stdout, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + second.API}, "import", "jsonl", "--state-file", filepath.Join(t.TempDir(), "state"), rig.WriteFile(t, exported)); code != rig.ExitDone {
		t.Fatalf("importing: exit code %d\n%s%s", code, stdout, stderr)
	}
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	rig.WantOutput(t, nil, "backup --nodes "+node.API+" "+backup, rig.ExitDone)
	rig.WantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, rig.ExitDone)
	for _, node := range []*rig.Process{node, second, rig.StartNode(t, nil, "--redis-addr", "127.0.0.1:0", "--data-dir", dir)} {
		o := rig.OrdersAt(t, node.API, "")
		o.WantErased(paid)
		o.Want(onced.CodeOutcomeUnknown, open)
		o.Want(onced.CodeGuardDone, rig.Guarded(tenant, "again", "POST /pay", rig.CardNumber))
		c := rig.DialRedis(t, node, nil)
		c.Want("AUTH "+tenant+" anything", "+OK")
		c.Want("GET k599", "-ERASED")
	}
}

func TestEraseKeyOfSeveralScopes(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	o.Charge(onced.ReserveRequest{ID: onced.ID{Key: "k"}}, receipt)
	o.Charge(onced.ReserveRequest{ID: onced.ID{Scope: "shop", Key: "k"}}, receipt)
	o.RunErase(rig.ExitFailed, "can belong to another customer", "k", "--tenant", "acme", "--reason", "r")
	if _, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + o.API, "ONCED_ALL_TENANTS=true"}, "keys", "erase", "k", "--dry-run"); code != rig.ExitDone {
		t.Errorf("the environment has widened the erasure: %s", stderr)
	}
	o.RunErase(rig.ExitDone, "--scope=shop k", "k", "--reason", "r")
	if _, stderr, _ := rig.Invoke(t, []string{"ONCED_NODES=" + o.API}, "keys", "erase", "k", "--scope", "shop", "--reason", "r"); stderr != "" {
		t.Errorf("after both are erased, the command prints %q", stderr)
	}
}

func TestEraseValue(t *testing.T) {
	t.Parallel()
	node := rig.StartNode(t, nil, "--redis-addr", "127.0.0.1:0")
	o, c := rig.OrdersAt(t, node.API, ""), rig.DialRedis(t, node, nil)
	c.Want("SET k "+rig.CardNumber+" EX 1000", "+OK")
	c.Want("SET k2 kept", "+OK")
	o.RunErase(rig.ExitDone, "Erased 1 Redis value of the tenant default.", "k", "--scope", "onced:redis:0", "--reason", "r")
	const unlock = `EVAL "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end" 1 k ""`
	for _, command := range []string{"GET k", "MGET k2 k", "GETDEL k", "SET k v GET", "SET k v NX GET", unlock} {
		c.Want(command, "-ERASED")
	}
	c.Want("SET k v NX", "$-1")
	c.Want("SETNX k v", ":0")
	c.Want("EXISTS k", ":1")
	c.Want("EXPIRE k 2000 GT", ":1")
	c.Want("GET k2\r\nGET k\r\nGET k2", "kept")
	c.Want("", "-ERASED")
	c.Want("", "kept")
	c.Want("SET k new", "+OK")
	c.Want("GET k", "new")
}

func TestEraseNamesNodeThatIsDown(t *testing.T) {
	t.Parallel()
	_, nodes := rig.StartThree(t)
	o := rig.OrdersAt(t, nodes[0].API, "")
	paid := o.Charge(rig.Guarded("default", "paid", "POST /pay", "A-1"), receipt)
	nodes[2].Signal(t, syscall.SIGTERM)
	nodes[2].Exit(t)
	o.RunErase(rig.ExitFailed, "n3 is down", "paid", "--reason", "r")
	o.WantErased(paid)
}

func TestEraseRefusals(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	o.Charge(onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Key: "k"}}, receipt)
	o.RunErase(rig.ExitRefused, "--reason: the flag is required", "k")
	o.RunErase(rig.ExitRefused, "set exactly one of", "--tenant", "acme", "--reason", "r")
	o.RunErase(rig.ExitRefused, "set exactly one of", "k", "--everything", "--reason", "r")
	o.RunErase(rig.ExitRefused, "add --tenant or --account", "--everything", "--all-tenants", "--reason", "r")
	o.RunErase(rig.ExitRefused, "--label: the value must not be empty", "--label=", "--everything", "--tenant", "acme", "--reason", "r")
	o.RunErase(rig.ExitFailed, "onced keys erase --reason=r --tenant=acme --scope='' k", "k", "--reason", "r")
	o.RunErase(rig.ExitFailed, "no record or value matches", "typo", "--reason", "r")
	for _, body := range []string{`{"everything":true,"all_tenants":true,"reason":"r"}`, `{"everything":true,"label_value":"","reason":"r"}`,
		`{"key":"k"}`, `{"key":"k","reason":"r","cursor":"?"}`, `{"key":"k","scope":"onced:redis:x","reason":"r"}`} {
		if status, text := rig.Request(t, "POST", o.API+"/v1/erase", "", body); status != 400 {
			t.Errorf("%s: got %d %s", body, status, text)
		}
	}
	if got, err := o.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "k"}}); err != nil || got.ErasedAt != 0 {
		t.Errorf("got %+v, %v", got, err)
	}
}

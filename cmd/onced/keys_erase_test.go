package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
)

const cardNumber = "4242424242424242"

// erase runs onced keys erase, and checks its exit code and a part of its output.
func (o orders) erase(exit int, want string, args ...string) (stdout string) {
	o.t.Helper()
	stdout, stderr, code := invoke(o.t, []string{"ONCED_NODES=" + o.api}, append([]string{"keys", "erase"}, args...)...)
	if code != exit || !strings.Contains(stdout+stderr, want) {
		o.t.Fatalf("%q: exit code %d, want %d and %q in\n%s%s", args, code, exit, want, stdout, stderr)
	}
	return stdout
}

// charge runs an operation that has the card number in every field. Without a response, its outcome is unknown.
func (o orders) charge(r onced.ReserveRequest, response *onced.Response) onced.ReserveRequest {
	o.t.Helper()
	r.Fingerprint, r.Request = cardNumber, "POST /cards/"+cardNumber
	reserved, err := o.Reserve(o.t.Context(), r)
	if err == nil {
		_, err = o.Renew(o.t.Context(), onced.RenewRequest{ID: r.ID, Token: reserved.Record.Token, Checkpoint: []byte(cardNumber)})
	}
	if complete := (onced.CompleteRequest{ID: r.ID, Token: reserved.Record.Token, Response: response}); err == nil {
		if response == nil {
			complete.Unknown, complete.Reason = true, "no response for "+cardNumber
		}
		_, err = o.Complete(o.t.Context(), complete)
	}
	if err != nil {
		o.t.Fatal(err)
	}
	return r
}

// wantErased checks that a retry is a replay without content.
func (o orders) wantErased(r onced.ReserveRequest) {
	o.t.Helper()
	if got, err := o.Reserve(o.t.Context(), r); err != nil || !got.Replayed || !got.Record.Response.IsErased() {
		o.t.Fatalf("a retry of %s gets %+v, %v", r.Key, got, err)
	}
}

var receipt = &onced.Response{Status: 201, Body: []byte(strings.Repeat(cardNumber, 100))}

func TestEraseByLabel(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	paid := o.charge(guarded("acme", "paid", "POST /pay", cardNumber), receipt)
	other := o.charge(guarded("acme", "other", "POST /pay", "A-2"), receipt)
	o.charge(guarded("globex", "paid", "POST /pay", cardNumber), receipt)

	byLabel := []string{"--label", "order=" + cardNumber, "--reason", "request 17"}
	o.erase(exitRefused, "--tenant=acme\n--tenant=globex\n", append(byLabel, "--yes")...)
	byLabel = append(byLabel, "--tenant", "acme")
	o.erase(exitRefused, "in a script, use --yes", byLabel...)
	o.erase(exitDone, "This erases the content of 1 record of the tenant acme.", append(byLabel, "--dry-run")...)
	o.erase(exitDone, "Erased 1 record of the tenant acme.\nThe content has left the files of all nodes.", append(byLabel, "--yes")...)
	o.erase(exitDone, "(1 already erased)", byLabel...)

	o.wantErased(paid)
	for _, id := range []onced.ID{other.ID, {Tenant: "globex", Key: "paid"}} {
		if got, err := o.Get(t.Context(), onced.GetRequest{ID: id}); err != nil || !got.Response.Equal(receipt) {
			t.Errorf("%q has changed: %+v, %v", id, got, err)
		}
	}
	shown := runOK(t, o.api, "keys", "get", "paid", "--tenant", "acme")
	wantFields(t, shown, "label order=(erased)\nblocks new keys for order=(erased)\nerased 20\ndecision erased by\nresponse status 201, headers and body erased")
	if shown += runOK(t, o.api, "keys", "get", "paid", "--tenant", "acme", "--output", "json"); strings.Contains(shown, cardNumber) {
		t.Errorf("the record still has content:\n%s", shown)
	}
	again := guarded("acme", "again", "POST /pay", cardNumber)
	o.want(onced.CodeGuardDone, again)
	if list := runOK(t, o.api, "keys", "list", "--label", "order="+cardNumber, "--tenant", "acme"); !strings.Contains(list, "completed, erased, blocks") {
		t.Errorf("the label does not find the record:\n%s", list)
	}
	runOK(t, o.api, "keys", "allow", "--label", "order="+cardNumber, "--tenant", "acme", "--reason", "refunded")
	o.want("", again)
}

// TestEraseTenant erases more than one page, and then moves the tenant to other clusters, with an export and with a backup.
func TestEraseTenant(t *testing.T) {
	t.Parallel()
	node := startNode(t, nil, "--redis-addr", "127.0.0.1:0")
	o, tenant := ordersAt(t, node.api, ""), onced.TenantOf("ann+shop@example.com")
	var items []onced.Item
	for i := range 600 {
		key := onced.Key(fmt.Sprint("k", i))
		items = append(items, onced.Item{ID: onced.ID{Tenant: tenant, Key: key}, State: onced.StateCompleted, Response: receipt},
			onced.Item{ID: onced.ID{Tenant: tenant, Scope: "0", Key: key}, State: onced.StateCompleted, Value: new(cardNumber), Retention: time.Hour})
	}
	paid := o.charge(guarded(tenant, "paid", "POST /pay", cardNumber), receipt) // It also waits for the feature level.
	for _, half := range [][]onced.Item{items[:600], items[600:]} {
		if _, err := o.Import(t.Context(), onced.ImportRequest{Items: half}); err != nil {
			t.Fatal(err)
		}
	}
	open := o.charge(onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: "open"}, OnLapse: onced.Retry}, nil)
	gone := o.charge(onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: "gone"}}, receipt)
	if err := o.Forget(t.Context(), onced.ForgetRequest{ID: gone.ID}); err != nil {
		t.Fatal(err)
	}
	o.charge(onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: "large"}}, &onced.Response{Status: 200, BodyOmitted: true, Reference: "onced-blob:1:2026010100/ab:7:sum:mac"})

	args := []string{"--everything", "--account", "ann+shop@example.com", "--reason", "r", "--yes", "--output", "json"}
	for _, already := range []int64{0, 1203} {
		var got onced.EraseResult
		err := json.Unmarshal([]byte(o.erase(exitDone, "in the gateway's store: 2026010100/ab", args...)), &got)
		if err != nil || got.Records != 603 || got.Values != 600 || got.Open != 1 || got.Already != already || len(got.External) != 1 {
			t.Errorf("got %+v, %v", got, err)
		}
	}
	exported, _, _ := invoke(t, []string{"ONCED_NODES=" + o.api}, "export", "-")
	_, decisions := request(t, "GET", o.api+"/v1/decisions?all_tenants=true", "", "")
	if !strings.Contains(decisions, `"gone"`) || !strings.Contains(exported, `"paid"`) || strings.Contains(exported+decisions, cardNumber) {
		t.Fatalf("got the decisions %s and the export %.2000s", decisions, exported)
	}

	second := startNode(t, nil, "--redis-addr", "127.0.0.1:0")
	if stdout, stderr, code := invoke(t, []string{"ONCED_NODES=" + second.api}, "import", "jsonl", "--state-file", filepath.Join(t.TempDir(), "state"), writeFile(t, exported)); code != exitDone {
		t.Fatalf("importing: exit code %d\n%s%s", code, stdout, stderr)
	}
	backup, dir := filepath.Join(t.TempDir(), "backup"), t.TempDir()
	wantOutput(t, nil, "backup --nodes "+node.api+" "+backup, exitDone)
	wantOutput(t, nil, "restore --node-id n1 --data-dir "+dir+" "+backup, exitDone)
	for _, node := range []*process{node, second, startNode(t, nil, "--redis-addr", "127.0.0.1:0", "--data-dir", dir)} {
		o := ordersAt(t, node.api, "")
		o.wantErased(paid)
		o.want(onced.CodeOutcomeUnknown, open)
		o.want(onced.CodeGuardDone, guarded(tenant, "again", "POST /pay", cardNumber))
		c := dialRedis(t, node, nil)
		c.want("AUTH "+tenant+" anything", "+OK")
		c.want("GET k599", "-ERASED")
	}
}

func TestEraseKeyOfSeveralScopes(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	o.charge(onced.ReserveRequest{ID: onced.ID{Key: "k"}}, receipt)
	o.charge(onced.ReserveRequest{ID: onced.ID{Scope: "shop", Key: "k"}}, receipt)
	o.erase(exitFailed, "can belong to another customer", "k", "--tenant", "acme", "--reason", "r")
	if _, stderr, code := invoke(t, []string{"ONCED_NODES=" + o.api, "ONCED_ALL_TENANTS=true"}, "keys", "erase", "k", "--dry-run"); code != exitDone {
		t.Errorf("the environment has widened the erasure: %s", stderr)
	}
	o.erase(exitDone, "--scope=shop k", "k", "--reason", "r")
	if _, stderr, _ := invoke(t, []string{"ONCED_NODES=" + o.api}, "keys", "erase", "k", "--scope", "shop", "--reason", "r"); stderr != "" {
		t.Errorf("after both are erased, the command prints %q", stderr)
	}
}

func TestEraseValue(t *testing.T) {
	t.Parallel()
	node := startNode(t, nil, "--redis-addr", "127.0.0.1:0")
	o, c := ordersAt(t, node.api, ""), dialRedis(t, node, nil)
	c.want("SET k "+cardNumber+" EX 1000", "+OK")
	c.want("SET k2 kept", "+OK")
	o.erase(exitDone, "Erased 1 Redis value of the tenant default.", "k", "--scope", "onced:redis:0", "--reason", "r")
	const unlock = `EVAL "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end" 1 k ""`
	for _, command := range []string{"GET k", "MGET k2 k", "GETDEL k", "SET k v GET", "SET k v NX GET", unlock} {
		c.want(command, "-ERASED")
	}
	c.want("SET k v NX", "$-1")
	c.want("SETNX k v", ":0")
	c.want("EXISTS k", ":1")
	c.want("EXPIRE k 2000 GT", ":1")
	c.want("GET k2\r\nGET k\r\nGET k2", "kept")
	c.want("", "-ERASED")
	c.want("", "kept")
	c.want("SET k new", "+OK")
	c.want("GET k", "new")
}

func TestEraseNamesNodeThatIsDown(t *testing.T) {
	t.Parallel()
	_, nodes := startThree(t)
	o := ordersAt(t, nodes[0].api, "")
	paid := o.charge(guarded("default", "paid", "POST /pay", "A-1"), receipt)
	nodes[2].signal(t, syscall.SIGTERM)
	nodes[2].exit(t)
	o.erase(exitFailed, "n3 is down", "paid", "--reason", "r")
	o.wantErased(paid)
}

func TestEraseRefusals(t *testing.T) {
	t.Parallel()
	o := ordersAt(t, startNode(t, nil).api, "")
	o.charge(onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Key: "k"}}, receipt)
	o.erase(exitRefused, "--reason: the flag is required", "k")
	o.erase(exitRefused, "set exactly one of", "--tenant", "acme", "--reason", "r")
	o.erase(exitRefused, "set exactly one of", "k", "--everything", "--reason", "r")
	o.erase(exitRefused, "add --tenant or --account", "--everything", "--all-tenants", "--reason", "r")
	o.erase(exitRefused, "--label: the value must not be empty", "--label=", "--everything", "--tenant", "acme", "--reason", "r")
	o.erase(exitFailed, "onced keys erase --reason=r --tenant=acme --scope='' k", "k", "--reason", "r")
	o.erase(exitFailed, "no record or value matches", "typo", "--reason", "r")
	for _, body := range []string{`{"everything":true,"all_tenants":true,"reason":"r"}`, `{"everything":true,"label_value":"","reason":"r"}`,
		`{"key":"k"}`, `{"key":"k","reason":"r","cursor":"?"}`, `{"key":"k","scope":"onced:redis:x","reason":"r"}`} {
		if status, text := request(t, "POST", o.api+"/v1/erase", "", body); status != 400 {
			t.Errorf("%s: got %d %s", body, status, text)
		}
	}
	if got, err := o.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "k"}}); err != nil || got.ErasedAt != 0 {
		t.Errorf("got %+v, %v", got, err)
	}
}

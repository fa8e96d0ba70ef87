//go:build e2e && linux

package security

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/leaks"
)

// places are where a card number can reach a cluster. Each has its own number.
var places = []string{
	"response", "header", "response of 3 KB", "large response", "label", "URL", "checkpoint", "reason", "step", "forgotten response",
	"small value", "large value", "replaced value", "open input", "completed input", "released input",
}

func cardIn(place string) string {
	return fmt.Sprintf("42424242%08d", 7919*(1+slices.Index(places, place)))
}

// vault is a cluster in which each of the places has a card number.
type vault struct {
	*rig.Cluster
	keyFile, backups string
}

func startVault(t *testing.T, encrypted bool) *vault {
	v := &vault{keyFile: filepath.Join(t.TempDir(), "keys"), backups: t.TempDir()}
	rig.Run(t, "secret", v.keyFile).Want(t, 0)
	shop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/large" {
			io.WriteString(w, strings.Repeat("receipt ", 2000)+cardIn("large response"))
			return
		}
		w.Header().Set("X-Card", cardIn("header"))
		io.WriteString(w, "paid with "+cardIn("response"))
	}))
	t.Cleanup(shop.Close)
	v.Cluster = rig.NewCluster(t, 3, nil)
	for _, n := range v.Nodes {
		n.Settings = harness.Settings{"redis_addr": n.Redis, "gateway": harness.Settings{
			"addr": n.Gateway, "upstream": shop.URL, "account": "header:X-Account", "blobs": harness.Settings{"dir": filepath.Join(v.Dir, "blobs")},
			"routes": []harness.Settings{
				{"match": "POST /large", "max_response": "1KiB"},
				{"match": "POST /charge/{card}", "labels": harness.Settings{"card": "body:/card"}, "once_per": "card"},
			},
		}}
		if encrypted {
			n.Settings["encryption_key_file"] = v.keyFile
		}
	}
	v.StartNodes()
	v.plant()
	return v
}

// pay sends a request through a gateway, and repeats it while the gateway or the cluster is starting.
func (v *vault) pay(path, key string) (status int, body string) {
	v.T.Helper()
	rig.Eventually(v.T, func() error {
		r, _ := http.NewRequest(http.MethodPost, v.Gateways()[0]+path, strings.NewReader(`{"card":"`+cardIn("label")+`"}`))
		r.Header = http.Header{"Idempotency-Key": {key}, "X-Account": {"acme"}, "Content-Type": {"application/json"}}
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		data, err := io.ReadAll(response.Body)
		if status, body = response.StatusCode, string(data); status == http.StatusServiceUnavailable {
			return fmt.Errorf("got %s", body)
		}
		return err
	})
	return status, body
}

func (v *vault) plant() {
	ctx := v.T.Context()
	v.pay("/charge/"+cardIn("URL"), "charge")
	v.pay("/large", "large")
	reserve := func(r onced.ReserveRequest) onced.ReserveResult {
		result, err := v.Reserve(ctx, r)
		v.Must(err)
		return result
	}
	finish := func(r onced.ReserveRequest, body string) {
		_, err := v.Complete(ctx, onced.CompleteRequest{ID: r.ID, Token: reserve(r).Record.Token, Response: &onced.Response{Status: 200, Body: []byte(body)}})
		v.Must(err)
	}
	finish(rig.Reservation("receipt", "a"), strings.Repeat("42424242 ", 340)+cardIn("response of 3 KB"))
	finish(rig.Reservation("forgotten", "b"), cardIn("forgotten response"))
	v.Must(v.Forget(ctx, onced.ForgetRequest{ID: rig.ID("forgotten"), Reason: "test"}))

	token := reserve(rig.Reservation("unknown", "c")).Record.Token
	_, err := v.Renew(ctx, onced.RenewRequest{ID: rig.ID("unknown"), Token: token, Checkpoint: []byte(`"` + cardIn("checkpoint") + `"`)})
	v.Must(err)
	_, err = v.Complete(ctx, onced.CompleteRequest{ID: rig.ID("unknown"), Token: token, Unknown: true, Reason: "no response for " + cardIn("reason")})
	v.Must(err)

	checkout := rig.Reservation("checkout", "d")
	checkout.Steps = true
	operation := reserve(checkout)
	finish(onced.ReserveRequest{
		ID: onced.ID{Scope: onced.StepScope, Key: stored.StepKey(operation.StepSeed, "pay")}, Owner: "e",
		Step: &onced.Step{Name: "pay", Key: checkout.Key, Token: operation.Record.Token},
	}, `"`+cardIn("step")+`"`)

	for _, place := range inputPlaces {
		plantInput(v.Cluster, rig.ID(place), place, cardIn(place))
	}

	conn, err := redis.Dial("tcp", v.Nodes[1].Redis, redis.DialUsername("acme"), redis.DialPassword("any"))
	v.Must(err)
	defer conn.Close()
	for _, args := range [][]any{
		{"small", cardIn("small value")},
		{"large", strings.Repeat("v", 100) + cardIn("large value"), "EX", 3600},
		{"replaced", cardIn("replaced value")},
		{"replaced", "done", "GET"},
	} {
		_, err := conn.Do("SET", args...)
		v.Must(err)
	}
}

var inputPlaces = []string{"open input", "completed input", "released input"}

// plantInput calls a named operation with a card, and leaves it in the state that its place names. Its label is its key.
func plantInput(c *rig.Cluster, id onced.ID, place, card string) {
	ctx := c.T.Context()
	r, err := c.Reserve(ctx, onced.ReserveRequest{
		ID: id, Steps: true, Timeout: time.Second, Subject: &onced.Subject{Labels: map[string]string{"customer": string(id.Key)}},
		Operation: &onced.Call{Name: "checkout", Account: "acme", Input: `{"card":"` + card + `"}`},
	})
	c.Must(err)
	switch place {
	case "open input":
		_, err = c.Complete(ctx, onced.CompleteRequest{ID: id, Token: r.Record.Token, Unknown: true})
	case "completed input":
		_, err = c.Complete(ctx, onced.CompleteRequest{ID: id, Token: r.Record.Token, Response: &onced.Response{Status: 200}})
	default:
		err = c.Release(ctx, onced.ReleaseRequest{ID: id, Token: r.Record.Token})
	}
	c.Must(err)
}

func (v *vault) command(args ...string) rig.Output {
	return rig.Run(v.T, append(args, "--nodes", strings.Join(v.URLs(), ","))...)
}

// backUp saves a backup, which also moves a node's newest rows into compressed files.
func (v *vault) backUp(n *harness.Node) (path string, printed rig.Output) {
	path = filepath.Join(v.backups, fmt.Sprint(time.Now().UnixNano()))
	rig.Eventually(v.T, func() error {
		if printed = rig.Run(v.T, "backup", path, "--nodes", "http://"+n.API); strings.Contains(printed.Text, "another backup") { // a scheduled one
			return fmt.Errorf("got %s", printed.Text)
		}
		return nil
	})
	return path, printed.Want(v.T, 0)
}

// leaked returns the places whose cards are below root.
func (v *vault) leaked(root string) map[string][]string {
	v.T.Helper()
	var cards []string
	for _, place := range places {
		cards = append(cards, cardIn(place))
	}
	found, err := leaks.Search(cards, root)
	v.Must(err)
	byPlace := map[string][]string{}
	for card, files := range found {
		place := places[slices.Index(cards, card)]
		if place == "reason" { // A node logs why an outcome is unknown; see docs/security.md.
			files = slices.DeleteFunc(files, func(path string) bool { return strings.HasSuffix(path, ".log") && !strings.Contains(path, "/raft/") })
		}
		if len(files) > 0 {
			byPlace[place] = files
		}
	}
	return byPlace
}

// wantCards verifies that the search finds what it should. Large responses are always encrypted, and a backup has only what is live.
func (v *vault) wantCards() {
	v.T.Helper()
	for _, n := range v.Nodes {
		backup, _ := v.backUp(n)
		for root, exceptions := range map[string][]string{n.Data: nil, backup: {"forgotten response", "replaced value", "completed input", "released input"}} {
			found := v.leaked(root)
			for _, place := range places {
				if found[place] == nil && place != "large response" && !slices.Contains(exceptions, place) {
					v.T.Errorf("the search does not find the %s in %s", place, root)
				}
			}
		}
	}
}

// wantNoCards searches the nodes' files, including their logs, the large responses, and a new backup of each node.
func (v *vault) wantNoCards() {
	v.T.Helper()
	found := v.leaked(v.Dir)
	for _, n := range v.Nodes {
		backup, _ := v.backUp(n)
		maps.Copy(found, v.leaked(backup))
	}
	if maps.Copy(found, v.leaked(v.Dir)); len(found) > 0 {
		v.T.Errorf("found cards: %q", found)
	}
}

func (v *vault) wantReplays() {
	v.T.Helper()
	for _, c := range [][3]string{{"/charge/" + cardIn("URL"), "charge", "response"}, {"/large", "large", "large response"}} {
		if status, body := v.pay(c[0], c[1]); status != http.StatusOK || !strings.HasSuffix(body, cardIn(c[2])) {
			v.T.Errorf("repeating %s: got %d %.200s", c[1], status, body)
		}
	}
	if status, body := v.pay("/charge/again", "new-key"); status != http.StatusConflict || !strings.Contains(body, "guard_already_done") {
		v.T.Errorf("paying the order again: got %d %s", status, body)
	}
}

func (v *vault) awaitStatus(texts ...string) {
	v.T.Helper()
	rig.Eventually(v.T, func() error {
		status := v.command("status").Text
		for _, text := range texts {
			if !strings.Contains(status, text) {
				return fmt.Errorf("the status lacks %q:\n%s", text, status)
			}
		}
		return nil
	})
}

func TestCardsAfterErasure(t *testing.T) {
	t.Parallel()
	v := startVault(t, false)
	v.wantCards()
	erase := []string{"keys", "erase", "--everything", "--tenant", "acme", "--reason", "test", "--yes"}
	down := v.Nodes[2]
	down.Kill()
	v.command(erase...).Want(t, 1, down.Name)
	for _, n := range v.Nodes {
		if found := v.leaked(n.Data); (len(found) > 0) != (n == down) {
			t.Errorf("when the command has returned, %s has the cards %q", n.Name, found)
		}
	}
	v.StartNodes(down)
	v.command(erase...).Want(t, 0, "has left the files of all nodes")
	v.wantNoCards()
	for key, want := range map[string]string{"charge": "response_not_kept", "new-key": "guard_already_done"} {
		if status, body := v.pay("/charge/"+cardIn("URL"), key); status != http.StatusConflict || !strings.Contains(body, want) {
			t.Errorf("paying with the key %q: got %d %s", key, status, body)
		}
	}
}

// TestCardsInInputs erases inputs in each way. A released operation has no record, so only the log has its input.
func TestCardsInInputs(t *testing.T) {
	t.Parallel()
	v := &vault{Cluster: rig.NewCluster(t, 1, nil), backups: t.TempDir()}
	v.StartNodes()
	for _, way := range []string{"key", "label", "account"} {
		for i, place := range inputPlaces {
			name := fmt.Sprint(way, i)
			plantInput(v.Cluster, onced.ID{Tenant: onced.TenantOf(name), Key: onced.Key(name)}, place, cardIn(place))
			if v.leaked(v.Nodes[0].Data)[place] == nil {
				t.Errorf("the search does not find the %s", place)
			}
			selection := map[string]string{
				"key": name + " --tenant " + onced.TenantOf(name), "label": "--label customer=" + name, "account": "--everything --account " + name,
			}[way]
			code := 0
			if place == "released input" {
				code = 1 // Nothing matches.
			}
			v.command(strings.Fields("keys erase --reason test --yes "+selection)...).Want(t, code, "left the files of all nodes")
			v.wantNoCards()
		}
	}
}

func TestCardsInNewEncryptedCluster(t *testing.T) {
	t.Parallel()
	v := startVault(t, true)
	v.wantNoCards()
	v.wantReplays()
	backup, printed := v.backUp(v.Nodes[0])
	printed.Want(t, 0, "can be restored only with the key")
	v.Kill()
	v.StartNodes()
	v.wantReplays()
	v.Kill()

	wrongKeys := filepath.Join(t.TempDir(), "wrong")
	rig.Run(t, "secret", wrongKeys).Want(t, 0)
	n := v.Nodes[0]
	for file, text := range map[string]string{"": "set --encryption-key-file", wrongKeys: "add that key as another line"} {
		n.Settings["encryption_key_file"] = file
		v.Must(n.Start())
		rig.WantExit(t, &n.Process, 2, "is encrypted with the key", text)
		for _, args := range [][]string{
			{"restore", backup, "--data-dir", filepath.Join(t.TempDir(), "data"), "--node-id", "n1"},
			{"recover", "--data-dir", n.Data, "--node-id", "n1"},
			{"export", "-", "--data-dir", n.Data},
		} {
			rig.Run(t, append(args, "--encryption-key-file="+file)...).Want(t, 2, text)
		}
	}
	rig.Run(t, "export", "-", "--data-dir", n.Data, "--encryption-key-file", v.keyFile).Want(t, 0, cardIn("label"))
	inside := filepath.Join(n.Data, "keys")
	v.Must(os.Link(v.keyFile, inside))
	rig.Run(t, "serve", "--data-dir", n.Data, "--encryption-key-file", inside).Want(t, 2, "also has the keys")

	restored := rig.NewCluster(t, 1, func(n *harness.Node) { n.Settings = harness.Settings{"encryption_key_file": v.keyFile} })
	rig.Run(t, "restore", backup, "--data-dir", restored.Nodes[0].Data, "--node-id", "n1", "--encryption-key-file", v.keyFile).Want(t, 0)
	restored.StartNodes()
	record, err := restored.Get(t.Context(), onced.GetRequest{ID: rig.ID("unknown")})
	if err != nil || !strings.Contains(record.UnknownReason, cardIn("reason")) || len(v.leaked(restored.Dir)) > 0 {
		t.Errorf("after a restore, got %+v, %v, and the files have %q", record, err, v.leaked(restored.Dir))
	}
	v.Cluster = restored
	rig.Eventually(t, func() error { // The gap begins with the new cluster's first entry, which a read can precede.
		return rig.ContainsAll(v.command("keys", "get", "open input", "--tenant", "acme").Text, onced.StoppedByGap.Explanation())
	})
	if resumed := v.command("keys", "resume", "--all-tenants", "--reason", "restored", "--yes").Want(t, 0, "1 resumed"); strings.Contains(resumed.Text, "WARNING") {
		t.Errorf("the gap is open, but got:\n%s", resumed.Text)
	}
	v.command("export", "-").Want(t, 0, cardIn("open input"))
}

func TestCardsAfterTurningEncryptionOn(t *testing.T) {
	t.Parallel()
	v := startVault(t, false)
	v.wantCards()
	scheduled := t.TempDir()
	for _, n := range v.Nodes {
		v.Must(n.Stop(harness.StopTimeout))
		maps.Copy(n.Settings, harness.Settings{"encryption_key_file": v.keyFile, "backup_dir": scheduled, "backup_interval": "2s", "backup_keep": 1000})
		v.StartNodes(n)
	}
	v.awaitStatus("all files of the nodes have the current key")
	v.wantNoCards()
	v.wantReplays()
	v.WaitBackup(v.AwaitLeader())

	next := filepath.Join(t.TempDir(), "next")
	rig.Run(t, "secret", next).Want(t, 0)
	v.Save(v.keyFile, v.Read(next)+v.Read(v.keyFile))
	for _, n := range v.Nodes {
		v.Must(n.Signal(syscall.SIGHUP))
	}
	v.awaitStatus("can be removed from the key files", "keep a copy for these backups: ", scheduled)
	t.Log(v.command("status").Text)
	v.Save(v.keyFile, v.Read(next))
	v.Kill()
	v.StartNodes()
	v.awaitStatus("is in no key file", "keep a copy for these backups: ")
	v.wantReplays()
	v.wantNoCards()
}

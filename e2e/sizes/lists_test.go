//go:build e2e && slow && linux

package sizes

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/terminal"
)

// importItems stores count items, perCall in each call.
func (s *site) importItems(count, perCall int, item func(i int) admin.Item) {
	s.t.Helper()
	k := s.cluster.Client(s.cluster.URLs(), 0)
	s.inWorkers(3, (count+perCall-1)/perCall, func(call int) error {
		var r admin.ImportRequest
		for i := call * perCall; i < count && len(r.Items) < perCall; i++ {
			r.Items = append(r.Items, item(i))
		}
		_, err := k.Import(s.t.Context(), r)
		return err
	})
}

func listedID(i int) onced.ID {
	return onced.ID{Tenant: "acme", Key: onced.Key(fmt.Sprintf("key-%07d", i))}
}

// listedItem returns a completed key with a small response. The labels are names and values.
func listedItem(i int, labels ...string) admin.Item {
	item := admin.Item{
		ID: listedID(i), State: onced.StateCompleted, Route: "POST /pay", Fingerprint: new("f"),
		Response: &onced.Response{Status: http.StatusCreated},
	}
	if labels != nil {
		item.Subject = &onced.Subject{Labels: map[string]string{}}
	}
	for ; len(labels) > 0; labels = labels[2:] {
		item.Subject.Labels[labels[0]] = labels[1]
	}
	return item
}

func unknownItem(i int, labels ...string) admin.Item {
	item := listedItem(i, labels...)
	item.State, item.Response = onced.StateUnknown, nil
	return item
}

// incompressibleMegabyte keeps the table from storing less than it seems to.
func incompressibleMegabyte() []byte {
	body := make([]byte, 1_000_000)
	rand.Read(body)
	return body
}

// storeLargeResponses stores completed keys with responses of 1 MB.
func (s *site) storeLargeResponses(count int) {
	body := incompressibleMegabyte()
	s.importItems(count, 1, func(i int) admin.Item {
		item := listedItem(i, "customer", "ann")
		item.Response.Body = body
		return item
	})
}

// inWorkers makes count calls, of which a number run at once. The first error of each worker fails the test.
func (s *site) inWorkers(workers, count int, call func(i int) error) {
	var next atomic.Int64
	var running sync.WaitGroup
	for range workers {
		running.Go(func() {
			for i := int(next.Add(1)); i <= count; i = int(next.Add(1)) {
				if err := call(i - 1); err != nil {
					s.t.Error(err)
					return
				}
			}
		})
	}
	running.Wait()
}

// listAtOnce has callers read all pages of the tenant's keys. They repeat a call that the node turns away.
func (s *site) listAtOnce(callers, want int) {
	k := s.cluster.Client(s.cluster.URLs(), 0)
	s.inWorkers(callers, callers, func(int) error {
		r, count := onced.ListRequest{Limit: onced.MaxListLimit}, 0
		for more := true; more; {
			page, err := k.List(s.t.Context(), r)
			if onced.CodeOf(err) == onced.CodeUnavailable && s.isNodeReady() {
				continue
			}
			if err != nil {
				return err
			}
			count += len(page.Records)
			r.Cursor, more = page.NextCursor, page.NextCursor != ""
		}
		if count != want {
			return fmt.Errorf("a list has %d keys, want %d", count, want)
		}
		return nil
	})
}

func (s *site) isNodeReady() bool { return s.node.Running() && !s.t.Failed() }

// settleByReport runs the command that completes the unknown keys in a report.
func (s *site) settleByReport(report, by string, flags ...string) rig.Output {
	return s.command(append([]string{
		"keys", "resolve", "--all-tenants", "--outcome=completed", "--reason=report", "--yes", "--status=201",
		`--body={"id":"{id}"}`, "--report", rig.WriteFile(s.t, report), "--by", by, "--succeeded=status=paid",
	}, flags...)...)
}

// wantEnding is like rig.Output.Want for an output that is too long to print.
func wantEnding(t *testing.T, o rig.Output, texts ...string) {
	t.Helper()
	if err := rig.ContainsAll(o.Text[max(0, len(o.Text)-4000):], texts...); o.Code != 0 || err != nil {
		t.Errorf("exit code %d, want %q near the end of:\n%.600s\n...\n%s",
			o.Code, texts, o.Text, o.Text[max(0, len(o.Text)-600):])
	}
}

func TestScansOfLargeResponses(t *testing.T) {
	keys := 600 * *scale
	s := startSite(t, nil, nil)
	s.storeLargeResponses(keys)
	s.importItems(1, 1, func(int) admin.Item { return unknownItem(keys) })
	step := func(name string, load func()) {
		t.Log(name)
		s.measure(load)
	}

	step("list", func() {
		list := s.command("keys", "list", "--tenant=acme", "--all", "--limit=1000")
		wantEnding(t, list, terminal.Thousands(keys+1)+" records")
	})
	step("report", func() {
		report := fmt.Sprintf("ref,status,id\n%s,paid,1\n%s,paid,2\n", listedID(keys-1).Key, listedID(keys).Key)
		wantEnding(t, s.settleByReport(report, "ref={key}"), "1 settled", "1  keys of successful rows are not selected")
	})
	step("lists at once", func() { s.listAtOnce(8, keys+1) })
	step("many short lists at once", func() {
		k := s.cluster.Client(s.cluster.URLs(), 0)
		s.inWorkers(600, 1200, func(i int) error {
			_, err := k.List(t.Context(), onced.ListRequest{Prefix: string(listedID(i % keys).Key), Limit: 1})
			return err
		})
	})
	step("export", func() { wantEnding(t, s.command("export", filepath.Join(t.TempDir(), "keys.jsonl"))) })
	step("erasure", func() {
		wantEnding(t, s.command("keys", "erase", "--label=customer=ann", "--reason=request", "--yes"))
		list := s.command("keys", "list", "--tenant=acme", "--all", "--output=json")
		if erased := strings.Count(list.Text, `"erased_at"`); erased != keys {
			t.Errorf("%d keys are erased, want %d", erased, keys)
		}
	})
}

// TestListsOfLongHistories lists records that are large even without a response.
func TestListsOfLongHistories(t *testing.T) {
	keys := 200 * *scale
	s := startSite(t, nil, nil)
	k := s.cluster.Client(s.cluster.URLs(), 0)
	s.inWorkers(128, keys, func(i int) error { return failOften(t, k, listedID(i)) })
	s.measure(func() { s.listAtOnce(60, keys) })
}

// failOften gives a key as many attempts as its record can have, each with the longest reason.
func failOften(t *testing.T, k *remote.Client, id onced.ID) error {
	reason := strings.Repeat("r", onced.MaxReason)
	for range onced.MaxAttempts {
		granted, err := k.Reserve(t.Context(), onced.ReserveRequest{ID: id, OnLapse: onced.Retry})
		if err != nil {
			return err
		}
		failure := onced.CompleteRequest{ID: id, Token: granted.Record.Token, Unknown: true, Reason: reason}
		if _, err := k.Complete(t.Context(), failure); err != nil {
			return err
		}
	}
	return nil
}

func TestReportWithOneIDInAllRows(t *testing.T) {
	count := 1000 * *scale
	s := startSite(t, nil, nil)
	s.importItems(count, 1000, func(i int) admin.Item { return unknownItem(i, "order", "7") })
	report := "ref,status,id\n" + strings.Repeat("7,paid,1\n", count)
	s.measure(func() {
		wantEnding(t, s.settleByReport(report, "ref={order}"), fmt.Sprint(count, "  rows are ambiguous"), "0 settled")
	})
}

func TestReportWithDeepJSON(t *testing.T) {
	const levels = 9000 // Ten times as many are not valid, so the rows get more.
	s := startSite(t, nil, nil)
	s.importItems(1, 1, func(i int) admin.Item { return unknownItem(i) })
	deep := strings.Repeat(`{"a":`, levels) + "1" + strings.Repeat("}", levels)
	row := fmt.Sprintf(`{"ref":%q,"status":"paid","id":1,"a":%s}`+"\n", listedID(0).Key, deep)
	s.measure(func() { wantEnding(t, s.settleByReport(strings.Repeat(row, *scale), "ref={key}"), "1 settled") })
}

func TestReportSettlesManyKeys(t *testing.T) {
	keys := 100_000 * *scale
	s := startSite(t, nil, nil)
	s.importItems(keys, 1000, func(i int) admin.Item { return unknownItem(i, "order", fmt.Sprint("A-", i)) })
	report := bytes.NewBufferString("ref,status,id\n")
	for i := range keys {
		fmt.Fprintf(report, "A-%d,paid,ch_%024d\n", i, i)
	}
	if *scale > 1 { // The command holds the keys that it asks about, so it needs more than the cap.
		s.program = rig.Binary
	}
	s.measure(func() {
		// The command has reached its peak when it shows the keys. The calls for each of them would take a minute.
		wantEnding(t, s.settleByReport(report.String(), "ref={order}", "--dry-run"), fmt.Sprint(keys, "  keys will be"))
	})
}

func TestListByLabelOfManyOrders(t *testing.T) {
	keys := 10_000 * *scale
	s := startSite(t, nil, nil)
	s.importItems(keys, 1000, func(i int) admin.Item {
		item := listedItem(i, "customer", "ann", "order", fmt.Sprint(max(i, 1))) // The first two keys share an order.
		item.Subject.OncePer = onced.Guard{Label: "order", Name: "pay"}
		return item
	})
	s.measure(func() {
		list := s.command("keys", "list", "--label=customer=ann", "--all")
		wantEnding(t, list, terminal.Thousands(keys)+" records")
		if repeats := strings.Count(list.Text, " repeats #"); repeats != 1 {
			t.Errorf("the list has %d repeats, want 1", repeats)
		}
	})
}

func TestOrderAmongManyAccounts(t *testing.T) {
	s := startSite(t, nil, nil)
	s.importItems(200_000**scale, 1000, func(i int) admin.Item {
		item := listedItem(i)
		if i == 7 {
			item = listedItem(i, "order", "order-7")
			item.Subject.OncePer = onced.Guard{Label: "order", Name: "pay"}
		}
		item.Tenant = fmt.Sprint("account-", i)
		return item
	})
	// A search of all accounts would find this key, and the command would refuse to choose.
	s.importItems(1, 1, func(i int) admin.Item {
		item := listedItem(i)
		item.Key = "order-7"
		return item
	})
	s.measure(func() {
		for range 5 {
			wantEnding(t, s.command("keys", "get", "order-7", "--tenant=account-7"), string(listedID(7).Key))
		}
	})
}

// TestManyRoutes reaches the stated limit with ten times its input.
func TestManyRoutes(t *testing.T) {
	routes := make([]harness.Settings, 100**scale-1)
	for i := range routes {
		routes[i] = harness.Settings{
			"match":  fmt.Sprintf("POST /shop%d/orders/{order}/pay", i),
			"labels": harness.Settings{"order": "path:order"}, "once_per": "order",
		}
	}
	s := startSite(t, nil, nil, routes...)
	for _, p := range []*harness.Node{s.node, s.gateway} {
		rig.Eventually(t, func() error { // The cluster first has to allow the routes.
			if reply := rig.Post(p.Gateway, "/payments", rand.Text(), "{}"); reply.Status != http.StatusCreated {
				return errors.New(reply.String())
			}
			return nil
		})
		t.Logf("%d routes: %s has started with %.2f s of CPU time", len(routes), p.Name, s.cpuTime(p).Seconds())
	}
	s.measure(func() { time.Sleep(routelist.ClaimInterval) }) // The gateways claim all routes again.
}

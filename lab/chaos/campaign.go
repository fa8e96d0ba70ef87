//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/clients"
	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/access"
	"github.com/onced/onced/lab/chaos/nemesis"
	"github.com/onced/onced/lab/linear"
)

const (
	startTimeout   = time.Minute
	recoverTimeout = 30 * time.Second
	// linearTimeout limits porcupine's search for a valid order of the calls for one key.
	linearTimeout = 20 * time.Second
	// lateReserveDelay is how long the checks wait, so that failed reserves can no longer take
	// effect.
	lateReserveDelay = 3500 * time.Millisecond
	// settleTimeout is how long the gateways may take to settle the unknown outcomes of a round.
	settleTimeout = time.Minute
	// tamperRounds is about the number of rounds in which each other fault is injected once.
	tamperRounds = 8
)

// campaign injects faults into one cluster, round after round.
type campaign struct {
	options
	dir     string // for the nodes' logs and, after a violation, the history
	cluster *cluster.Cluster
	watcher *cluster.Watcher
	start   time.Time
	report  report

	restores bool // nemesis.RestoreBackup is one of the faults
}

func (c *campaign) run(ctx context.Context, faults []nemesis.Fault) (err error) {
	if c.cluster, err = newCluster(ctx, c.options, c.dir); err != nil {
		return err
	}
	supported, unsupported := nemesis.Supported(faults, c.cluster)
	if len(supported) == 0 {
		return fmt.Errorf("these faults are %w", errUnsupported)
	}
	fmt.Printf("Injecting %d faults for %s, with the seed %d.\n", len(supported), c.Duration, c.Seed)
	for _, f := range unsupported {
		c.report.Unsupported = append(c.report.Unsupported, f.Name)
	}
	if len(unsupported) > 0 {
		fmt.Printf("Not supported on this machine: %s.\n", strings.Join(c.report.Unsupported, ", "))
	}
	if err := errors.Join(c.cluster.Start(), c.cluster.WaitReady(ctx, startTimeout)); err != nil {
		return fmt.Errorf("starting the cluster: %w", err)
	}
	if err := c.waitForMemory(ctx); err != nil {
		return fmt.Errorf("starting the cluster: %w", err)
	}
	c.start = time.Now()
	c.report.Start = c.start.UTC().Truncate(time.Second)
	c.watcher = c.cluster.Watch(c.log)
	defer c.watcher.Close()
	injector := &nemesis.Nemesis{Cluster: c.cluster, Seed: c.Seed, Log: c.log}
	others := slices.DeleteFunc(slices.Clone(supported), func(f nemesis.Fault) bool { return f.Name == nemesis.RestoreBackup })
	c.restores = len(others) < len(supported)
	injector.Faults, injector.Between = nemesis.Split(others)
	if err := c.runRounds(ctx, injector); err != nil {
		return err
	}
	fmt.Printf("\n%s", c.report.markdown())
	if len(c.report.Violations) > 0 {
		fmt.Printf("\nRepeat the faults with:\n\n    %s\n", c.repeatCommand())
		return errViolation
	}
	return nil
}

// runRounds runs rounds until the time is up or the campaign must end.
func (c *campaign) runRounds(ctx context.Context, injector *nemesis.Nemesis) error {
	for c.canContinue(ctx) {
		if err := c.round(ctx, injector); err != nil {
			return err
		}
		if c.restoreIsDue() && c.canContinue(ctx) {
			if err := c.restore(ctx); err != nil {
				return err
			}
			continue // Even if the time is up, a round must show that the restored cluster works.
		}
		if err := c.tamper(ctx, injector); err != nil {
			return err
		}
		if time.Since(c.start) >= c.Duration {
			break
		}
	}
	return nil
}

// canContinue reports whether neither a signal nor a violation has ended the campaign.
func (c *campaign) canContinue(ctx context.Context) bool {
	return ctx.Err() == nil && !slices.ContainsFunc(c.report.Violations, c.endsCampaign)
}

// waitForMemory waits until the cluster remembers requests. That needs all members, so the first fault could delay it.
func (c *campaign) waitForMemory(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return harness.Poll(ctx, func() error {
		status, err := c.cluster.Nodes()[0].Status(ctx)
		if err == nil && status.Remembered == nil {
			return fmt.Errorf("the feature level is still %d", status.FeatureLevel)
		}
		return err
	})
}

// tamper injects the faults for the time between rounds, if they are due. They also follow the last round, so that a short
// campaign has them too.
func (c *campaign) tamper(ctx context.Context, injector *nemesis.Nemesis) error {
	isDue := len(injector.Faults) == 0 || c.report.Rounds%tamperRounds == 0 || time.Since(c.start) >= c.Duration
	if !isDue || len(injector.Between) == 0 || !c.canContinue(ctx) {
		return nil
	}
	injected, found := injector.RunBetween(context.WithoutCancel(ctx))
	if len(found) == 0 { // Otherwise, these checks would repeat the violation.
		for _, text := range c.cluster.Failures() {
			found = append(found, check.Violation{Check: check.Nodes, Text: text})
		}
		found = append(found, c.newAlarms()...)
	}
	c.report.Tamperings += injected
	c.report.Seconds = time.Since(c.start).Round(time.Second).Seconds()
	c.report.Violations = append(c.report.Violations, found...)
	return c.report.write(c.Out)
}

// endsCampaign reports whether the campaign stops after a violation. A long pause or a false alarm leaves the cluster
// intact, so later rounds are still meaningful. With a known bug, the campaign stops as soon as it has found the bug.
func (c *campaign) endsCampaign(v check.Violation) bool {
	if v.Check != check.Progress && v.Check != check.Findings {
		return true
	}
	b, err := bugNamed(c.Bug)
	return err == nil && slices.Contains(b.checks, v.Check)
}

func (c *campaign) log(text string) {
	fmt.Printf("%7.1fs  %s\n", time.Since(c.start).Seconds(), text)
}

// round injects faults while the clients work, and then checks everything.
func (c *campaign) round(ctx context.Context, injector *nemesis.Nemesis) error {
	c.report.Rounds++
	if c.Encrypt {
		if err := c.beginEncryptedRound(ctx); err != nil {
			return err
		}
	}
	services := c.newClients(fmt.Sprint("r", c.report.Rounds))
	h := services[0].History
	remaining := max(c.Duration-time.Since(c.start), 5*time.Second)
	round, endRound := context.WithTimeout(ctx, min(c.Round, remaining))
	defer endRound()
	// The clients continue until the last fault is repaired, so that the history shows its full
	// effect.
	ctx = context.WithoutCancel(ctx)
	work, endWork := context.WithCancel(ctx)
	defer endWork()
	var working sync.WaitGroup
	for _, users := range services {
		working.Go(func() { users.Run(work) })
	}
	working.Go(func() { h.WatchStalls(work) })
	if c.Encrypt {
		working.Go(func() { c.report.Erasures += eraseRegularly(work, services[0].APIs) })
	}
	var differing []check.Violation
	working.Go(func() { differing = c.compareRegularly(work) })
	found := injector.Run(round, h)
	endWork()
	working.Wait()
	found = append(found, differing...)
	c.log(fmt.Sprintf("round %d: checking %s calls; the running nodes have had %.0f operations in batches",
		c.report.Rounds, thousands(h.Sent), c.cluster.BatchOperations(ctx)))
	found = append(found, c.check(ctx, services[0], services[1:])...)
	verdicts, tooLong := check.Pauses(h)
	found = append(found, tooLong...)
	for _, v := range found {
		if !c.endsCampaign(v) {
			c.log("violation: " + v.String())
		}
	}
	c.report.add(h, time.Since(c.start), found)
	c.report.addVerdicts(verdicts)
	for _, users := range services[1:] {
		c.report.Checked.PrivateBills += len(users.History.Bills)
		c.report.Checked.PrivatePayments += len(users.History.Payments)
	}
	if err := c.report.write(c.Out); err != nil || len(found) == 0 {
		return err
	}
	return c.writeEvidence("round", services, found)
}

// check waits until the cluster is healthy and returns all violations of the round.
func (c *campaign) check(ctx context.Context, users *clients.Clients, private []*clients.Clients) (found []check.Violation) {
	h := users.History
	add := func(name string, err error) {
		if err != nil {
			found = append(found, check.Violation{Check: name, Text: err.Error()})
		}
	}
	for _, text := range c.cluster.Failures() {
		add(check.Nodes, errors.New(text))
	}
	if len(found) == 0 {
		add(check.Nodes, c.cluster.WaitCancels(ctx, recoverTimeout))
		ofBills := make(chan []check.Violation)
		go func() { ofBills <- c.checkBills(ctx, users) }() // It mostly waits, like the next steps.
		ofPrivate := make(chan []check.Violation)
		for _, others := range private {
			go func() { ofPrivate <- c.checkPrivate(ctx, others) }()
		}
		if len(h.FailedReserves) > 0 {
			time.Sleep(lateReserveDelay)
		}
		start := time.Now()
		settled, err := c.waitSettled(ctx, users)
		add(check.Outcomes, err)
		if err == nil && settled > 0 {
			c.report.Settled += settled
			c.report.SettleTime = max(c.report.SettleTime, seconds(int64(time.Since(start))))
		}
		// In an incident, the cluster can refuse new keys, so each of thousands of orders would wait until its time limit.
		incident := c.cluster.CheckNoIncident(ctx)
		if add(check.Tables, incident); incident == nil {
			users.RepeatOrders()
			users.RepeatOldKeys()
		}
		if incident == nil && users.Shop != nil {
			users.PayAgain()
			found = append(found, check.Ledger(h, users.Shop.Ledger())...)
		}
		found = append(found, <-ofBills...)
		if users.Billing != nil {
			c.report.Bills.add(h, users.Billing.Bill)
		}
		for range private {
			found = append(found, <-ofPrivate...)
		}
		add(check.Tables, c.compareTables(ctx))
		add(check.Comparison, c.compareAfterRound(ctx))
		add(check.Tables, c.cluster.CheckNoIncident(ctx))
		for _, n := range c.cluster.Nodes() {
			add(check.Records, c.readAll(ctx, n, h))
		}
		if c.Encrypt {
			add(check.Nodes, c.cluster.CheckEncrypted(plantedCard))
		}
		charges, err := c.cluster.Charges(ctx)
		if add(check.Charges, err); err == nil {
			found = append(found, check.All(h, charges.Charges, c.cluster.Starts)...)
		}
	}
	found = append(found, c.newAlarms()...)
	violations, undecided := check.Linear(h.Calls, linearTimeout)
	c.report.Undecided += undecided
	return append(found, violations...)
}

// newAlarms returns the false alarms that the report does not have yet.
func (c *campaign) newAlarms() (found []check.Violation) {
	var alarms []string
	alarms, c.report.Checked.Statuses = c.watcher.Alarms()
	for _, text := range append(alarms, c.cluster.FalseAlarms()...) {
		if v := (check.Violation{Check: check.Findings, Text: text}); !slices.Contains(c.report.Violations, v) {
			found = append(found, v)
		}
	}
	return found
}

// waitSettled waits until the gateways have settled all orders of the clients. It returns the number of orders that were open.
func (c *campaign) waitSettled(ctx context.Context, users *clients.Clients) (int, error) {
	keeper, err := newKeeper(onced.FullTenant(users.Service, clients.Account), users.APIs...)
	if err != nil {
		return 0, err
	}
	defer keeper.Close(ctx)
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	prefix, settled := users.Prefix+"-order", map[onced.Key]bool{}
	err = harness.Poll(ctx, func() error {
		for _, state := range []onced.State{onced.StateInProgress, onced.StateUnknown} {
			page, err := keeper.List(ctx, onced.ListRequest{State: state, Prefix: prefix, Limit: onced.MaxListLimit})
			if err != nil {
				return err
			}
			for _, r := range page.Records {
				settled[r.Key] = true
			}
			if len(page.Records) > 0 {
				r := page.Records[0]
				return fmt.Errorf("%d orders are still %s after %s, for example %s: %s", len(page.Records), state, settleTimeout, r.Key, r.UnknownReason)
			}
		}
		return nil
	})
	return len(settled), err
}

func newKeeper(tenant string, nodes ...string) (*client.Client, error) {
	return client.New(client.Config{
		Nodes: nodes, Token: access.Operator, Tenant: tenant, Timeout: 10 * time.Second, TryTimeout: 3 * time.Second,
	})
}

func (c *campaign) compareTables(ctx context.Context) error {
	keeper, err := newKeeper("default", c.cluster.URLs()...)
	if err != nil {
		return err
	}
	defer keeper.Close(ctx)
	// Raft does not apply all log entries to the table, so the nodes' tables can be at different
	// indexes. After this write, all of them reach the same index.
	err = keeper.Release(ctx, onced.ReleaseRequest{ID: onced.ID{Key: "round"}, Owner: fmt.Sprint("round", c.report.Rounds)})
	if err != nil {
		return fmt.Errorf("writing after the faults: %w", err)
	}
	return c.cluster.CompareTables(ctx, recoverTimeout)
}

// readAll reads the keys whose final state the history determines, from the node's own table.
func (c *campaign) readAll(ctx context.Context, n *cluster.Node, h *history.History) error {
	seen := map[string]bool{}
	var keys []string
	addKey := func(key string) {
		if !seen[key] {
			seen[key], keys = true, append(keys, key)
		}
	}
	for _, done := range h.Completions {
		addKey(done.Key)
	}
	for _, f := range h.FailedReserves {
		addKey(f.Key)
	}
	for _, s := range h.Settled {
		addKey(s.Key)
	}
	if len(keys) == 0 {
		return nil
	}
	keeper, err := newKeeper("default", "http://"+n.API)
	if err != nil {
		return err
	}
	defer keeper.Close(ctx)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	harness.RunLoad(ctx, harness.LoadOptions{Callers: 16, Count: len(keys)}, func(ctx context.Context, _, i int) error {
		r, err := readFinal(ctx, keeper, keys[i])
		if err != nil {
			cancel(fmt.Errorf("reading %s from %s: %w", keys[i], n.Name, err))
			return err
		}
		r.Node, r.At = n.Name, h.Now()
		h.Add(func(h *history.History) { h.Final = append(h.Final, r) })
		return nil
	})
	return context.Cause(ctx)
}

func readFinal(ctx context.Context, keeper onced.Keeper, key string) (history.Record, error) {
	record, err := keeper.Get(ctx, onced.GetRequest{ID: onced.ID{Key: onced.Key(key)}, Stale: true})
	switch {
	case onced.CodeOf(err) == onced.CodeKeyNotFound:
		return history.Record{Key: key, State: "absent"}, nil
	case err != nil:
		return history.Record{}, err
	}
	r := history.Record{Key: key, State: record.State.String(), Token: uint64(record.Token), Owner: record.Owner}
	if record.Response != nil {
		r.Body = string(record.Response.Body)
		if record.Response.Status != http.StatusOK {
			r.Body = fmt.Sprintf("status %d", record.Response.Status)
		}
	}
	return r, nil
}

// writeEvidence writes the history of each service and the violations next to the nodes' logs. If the
// campaign continues, the names of the files begin with the stage and the number of the round.
func (c *campaign) writeEvidence(stage string, services []*clients.Clients, found []check.Violation) error {
	h := services[0].History
	var text strings.Builder
	for _, v := range found {
		fmt.Fprintln(&text, v)
		if v.Check == check.Linearizability {
			fmt.Fprintln(&text, linear.Format(h.OfKey(v.Key)))
		}
	}
	prefix := ""
	if !slices.ContainsFunc(found, c.endsCampaign) {
		prefix = fmt.Sprintf("%s-%d-", stage, c.report.Rounds)
	}
	for _, users := range services[1:] {
		if err := users.History.Write(filepath.Join(c.dir, prefix+"history-"+users.Service+".jsonl")); err != nil {
			return err
		}
	}
	return errors.Join(h.Write(filepath.Join(c.dir, prefix+"history.jsonl")),
		os.WriteFile(filepath.Join(c.dir, prefix+"violations.txt"), []byte(text.String()), 0o600))
}

//go:build linux

package nemesis

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/faults"
)

// The faults of this file damage the table of a running node, and fail unless onced finds the damage. They run between
// rounds and use their own keys, because a wrong leader acknowledges completions that its followers reject.

const (
	tamperTenant = "tampered"
	// agreeTime is the wait before the damage. The period in doubt has a start only if the leader has seen the nodes agree.
	agreeTime = 2500 * time.Millisecond
	// outvoteTimeout is how long a node may run with a wrong checksum. The leader compares each second.
	outvoteTimeout = 5 * time.Second
	// tamperStepTimeout limits each of the other steps.
	tamperStepTimeout = time.Minute
)

// tampering is one injection of such a fault.
type tampering struct {
	cluster       *cluster.Cluster
	wrong         *cluster.Node
	intact        []*cluster.Node
	lost, flipped onced.ID
	flush         bool
	isReplaced    bool
}

func tamper(r role) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		wrong, number := r(i)[0], i.random.Uint64()
		t := &tampering{
			cluster: i.cluster, wrong: wrong, intact: i.cluster.Except(wrong), flush: i.random.IntN(2) == 0,
			lost:    onced.ID{Tenant: tamperTenant, Key: onced.Key(fmt.Sprint("lost-", number))},
			flipped: onced.ID{Tenant: tamperTenant, Key: onced.Key(fmt.Sprint("flipped-", number))},
		}
		e := effect{text: wrong.Name}
		if t.flush {
			e.text += ", with a flush"
		}
		for _, step := range []func(context.Context) error{t.damage, t.compare, t.retry, t.awaitIncident, t.bringBack, t.clear} {
			ctx, cancel := context.WithTimeout(i.ctx, tamperStepTimeout)
			err := step(ctx)
			cancel()
			if err != nil {
				return e, err
			}
		}
		if t.isReplaced {
			e.text += ": found, outvoted, and replaced"
		} else {
			e.text += ": found, outvoted, and restarted"
		}
		return e, nil
	}
}

func clientOf(n *cluster.Node) (*client.Client, error) {
	return client.New(client.Config{
		Nodes: []string{"http://" + n.API}, Token: n.Token, Tenant: tamperTenant, Timeout: 10 * time.Second,
	})
}

// complete runs an operation through a node, and waits until that node has applied it.
func complete(ctx context.Context, n *cluster.Node, id onced.ID) error {
	keeper, err := clientOf(n)
	if err != nil {
		return err
	}
	defer keeper.Close(ctx)
	return harness.Poll(ctx, func() error { // An election can be in the way.
		reserved, err := keeper.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "f", Owner: "tamper"})
		if err != nil {
			return fmt.Errorf("reserving %s through %s: %w", id.Key, n.Name, err)
		}
		if !reserved.Replayed {
			response := &onced.Response{Status: http.StatusOK, Body: []byte(id.Key)}
			if _, err := keeper.Complete(ctx, onced.CompleteRequest{ID: id, Token: reserved.Record.Token, Response: response}); err != nil {
				return fmt.Errorf("completing %s through %s: %w", id.Key, n.Name, err)
			}
		}
		_, err = keeper.Get(ctx, onced.GetRequest{ID: id})
		return err
	})
}

func (t *tampering) damage(ctx context.Context) error {
	for _, id := range []onced.ID{t.lost, t.flipped} {
		if err := complete(ctx, t.wrong, id); err != nil {
			return err
		}
	}
	time.Sleep(agreeTime)
	return t.wrong.Tamper(ctx, faults.Damage{Lose: []onced.ID{t.lost}, Flip: []onced.ID{t.flipped}, Flush: t.flush})
}

// compare verifies that the comparison names exactly the damaged keys, and that it only reports.
func (t *tampering) compare(ctx context.Context) error {
	for _, through := range []*cluster.Node{t.wrong, t.intact[0]} {
		result, err := t.cluster.CompareAll(ctx, through)
		if err != nil {
			return err
		}
		found := result.Differences
		if len(found) != 2 {
			return fmt.Errorf("the comparison through %s reports %q, want %s and %s", through.Name, found, t.flipped.Key, t.lost.Key)
		}
		for k, want := range []struct{ key, holds string }{{string(t.flipped.Key), "completed "}, {string(t.lost.Key), "missing"}} {
			d := found[k]
			wrong, intact := d.Holds[t.wrong.Name], d.Holds[t.intact[0].Name]
			isNamed := d.Tenant == tamperTenant && d.Scope == "" && d.Key == want.key
			othersAgree := strings.HasPrefix(intact, "completed ") && intact == d.Holds[t.intact[1].Name]
			if !isNamed || !othersAgree || wrong == intact || !strings.HasPrefix(wrong, want.holds) {
				return fmt.Errorf("the comparison through %s reports %q, want that only %s differs in %s", through.Name, d, t.wrong.Name, want.key)
			}
		}
	}
	return t.cluster.CheckNoIncident(ctx)
}

// retry repeats the lost key on the wrong node, whose checksum then differs, and waits until that node stops.
func (t *tampering) retry(ctx context.Context) error {
	keeper, err := clientOf(t.wrong)
	if err != nil {
		return err
	}
	defer keeper.Close(ctx)
	t.cluster.Incidents.Expect()
	t.wrong.MayEnd = true
	ctx, cancel := context.WithTimeout(ctx, outvoteTimeout)
	defer cancel()
	// The node can stop before it responds.
	_, retryErr := keeper.Reserve(ctx, onced.ReserveRequest{ID: t.lost, Fingerprint: "f", Owner: "retry"})
	select {
	case <-t.wrong.Done():
		return t.checkOutvoted()
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("%s still runs %s after the retry of a key that it has lost", t.wrong.Name, outvoteTimeout), retryErr)
	}
}

// checkOutvoted verifies why the wrong node has ended.
func (t *tampering) checkOutvoted() error {
	if reason := t.wrong.EndReason(); !strings.Contains(reason, "but the majority has") {
		return fmt.Errorf("%s has ended without a verdict: %s", t.wrong.Name, reason)
	}
	return nil
}

// awaitIncident verifies that the other nodes accept new keys, and report the incident.
func (t *tampering) awaitIncident(ctx context.Context) error {
	if err := complete(ctx, t.intact[0], onced.ID{Tenant: tamperTenant, Key: "after-" + t.lost.Key}); err != nil {
		return err
	}
	finding, err := t.awaitFinding(ctx, t.intact)
	if err != nil {
		return err
	}
	return t.cluster.Incidents.Identify(finding)
}

// awaitFinding waits until each of the nodes reports that the wrong node alone was outvoted, and returns the finding.
func (t *tampering) awaitFinding(ctx context.Context, list []*cluster.Node) (finding string, _ error) {
	want := "outvoted " + t.wrong.Name + ";"
	for _, n := range list {
		err := harness.Poll(ctx, func() (err error) {
			if finding, err = n.Incident(ctx); err == nil && !strings.Contains(finding, want) {
				return fmt.Errorf("%s reports the incident %q, want one with %q", n.Name, finding, want)
			}
			return err
		})
		if err != nil {
			return "", err
		}
	}
	return finding, nil
}

// bringBack restarts the wrong node. If the damage has reached its disk, the verdict stops it again, and it is replaced.
func (t *tampering) bringBack(ctx context.Context) error {
	afterVerdict, err := t.intact[0].Checksum(ctx)
	if err != nil {
		return err
	}
	if err := t.wrong.Start(); err != nil {
		return err
	}
	err = harness.Poll(ctx, func() error {
		if !t.wrong.Running() {
			return nil
		}
		own, err := t.wrong.Checksum(ctx)
		if err == nil && own.Index < afterVerdict.Index {
			return fmt.Errorf("after its restart, %s has applied %d of %d entries", t.wrong.Name, own.Index, afterVerdict.Index)
		}
		return err
	})
	if err != nil {
		return err
	}
	t.isReplaced = !t.wrong.Running()
	if t.isReplaced {
		if err := errors.Join(t.checkOutvoted(), t.cluster.Replace(ctx, t.wrong)); err != nil {
			return err
		}
	}
	if err := t.cluster.WaitReady(ctx, recoveryTimeout); err != nil {
		return err
	}
	_, err = t.awaitFinding(ctx, t.cluster.Nodes())
	return err
}

// clear ends the incident, and verifies that the next round begins with equal tables.
func (t *tampering) clear(ctx context.Context) error {
	if err := t.intact[1].ClearIncident(ctx); err != nil {
		return err
	}
	if err := harness.Poll(ctx, func() error { return t.cluster.CheckNoIncident(ctx) }); err != nil {
		return fmt.Errorf("after the incident was cleared: %w", err)
	}
	result, err := t.cluster.CompareAll(ctx, t.intact[1])
	if err != nil {
		return err
	}
	if len(result.Differences) > 0 {
		return fmt.Errorf("after the repair, the comparison reports %q", result.Differences)
	}
	return t.cluster.CompareTables(ctx, recoveryTimeout)
}

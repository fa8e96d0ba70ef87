package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/store"
)

// A node checks API tokens in its own table, so it must know how current that table is. One goroutine regularly confirms it
// with a linearizable read. Requests only wait for that goroutine, so that no number of them causes more calls to the leader.
const (
	tokenStaleness = time.Second            // how old the last confirmation can be for an active token
	tokenRefresh   = 200 * time.Millisecond // between confirmations while the cluster has tokens
	tokenPause     = 20 * time.Millisecond  // between confirmations while requests wait
	// minTokenPatience is how long requests wait for a confirmation that fails. It is longer than an election.
	minTokenPatience = 5 * time.Second
)

var _ admin.APITokens = (*tokenView)(nil)

// tokenView has the calls about API tokens, and knows how current the tokens in this node's table are. Node embeds it, so its
// exported methods are public.
type tokenView struct {
	ctx        context.Context // ends when the node stops
	node       keys.Node
	table      *store.Table
	findings   *logs.Findings
	hasCluster func() bool   // reports whether the node has found its cluster
	patience   time.Duration // see minTokenPatience

	confirmed watch.Value[confirmation]
	requests  atomic.Uint64       // those that have had to wait
	wanted    watch.Value[uint64] // changes when one begins to wait
}

// confirmation is the result of a linearizable read. It is zero until the first read finishes.
type confirmation struct {
	requests uint64        // the read began after this number of requests
	started  time.Time     // the table has all changes from before this time
	now      onced.Instant // the cluster's time during the read
	overdue  bool          // no read has succeeded for a long time; the other fields are zero
}

func (c confirmation) clusterTime() onced.Instant {
	return c.now + onced.Instant(time.Since(c.started).Milliseconds())
}

// refuseOpenNode returns an error if this node would ignore the tokens of its cluster, and so accept revoked ones.
func (n *Node) refuseOpenNode() error {
	if n.cfg.ForgotTokens && n.table.Meta().APITokens != nil {
		return bootstrap.Refusef("the cluster stores tokens, but this node has no tokens_file, and would give every caller all roles: " +
			"set tokens_file, or no_auth if you intend that")
	}
	return nil
}

// FindAPIToken implements admin.APITokens.
func (v *tokenView) FindAPIToken(ctx context.Context, digest admin.TokenDigest) (*admin.APIToken, error) {
	arrived := time.Now()
	var giveUp <-chan time.Time
	var request uint64 // 0 until it waits
	for {
		c, changed := v.confirmed.Get()
		if current := request != 0 && c.requests >= request; current || arrived.Sub(c.started) < tokenStaleness {
			// Any other token may have been created or confirmed on another node a moment ago.
			if t := v.table.Meta().APITokens.Find(digest, c.clusterTime()); current || t != nil && t.State == admin.APITokenActive {
				return t, nil
			}
		}
		if c.overdue || !v.hasCluster() {
			return nil, errTokenNotChecked()
		}
		if request == 0 {
			request, giveUp = v.requests.Add(1), time.After(v.patience)
			v.wanted.Set(request)
		}
		select {
		case <-changed:
			continue
		case <-giveUp:
		case <-ctx.Done():
		case <-v.ctx.Done():
		}
		return nil, errTokenNotChecked()
	}
}

func errTokenNotChecked() error {
	return keys.Unavailable(fmt.Errorf("checking the token: %w", errNotConfirmed))
}

// watchAPITokens confirms the table while it has tokens or requests wait.
func (v *tokenView) watchAPITokens() {
	var last confirmation
	for v.ctx.Err() == nil {
		_, changed := v.wanted.Get()
		if last.overdue || v.requests.Load() > last.requests || v.table.Meta().APITokens != nil && time.Since(last.started) >= tokenRefresh {
			last = v.confirmTokens()
			v.confirmed.Set(last)
			v.reportSuspendedTokens(last)
			sleep(v.ctx, tokenPause)
			continue
		}
		pause := tokenStaleness
		if v.table.Meta().APITokens != nil {
			pause = tokenRefresh - time.Since(last.started)
		}
		select {
		case <-changed:
		case <-time.After(pause):
		case <-v.ctx.Done():
		}
	}
}

func (v *tokenView) confirmTokens() confirmation {
	ctx, cancel := context.WithTimeout(v.ctx, v.patience)
	defer cancel()
	for {
		requests, started := v.requests.Load(), time.Now()
		if now, err := v.node.WaitForLeaderIndex(ctx); err == nil {
			return confirmation{requests: requests, started: started, now: now}
		}
		if !sleep(ctx, tokenPause) {
			return confirmation{overdue: true}
		}
	}
}

func (v *tokenView) reportSuspendedTokens(c confirmation) {
	if c.overdue {
		return
	}
	text := ""
	if count := v.table.Meta().APITokens.Count(admin.APITokenSuspended, c.now); count > 0 {
		text = fmt.Sprintf("a restore or a recovery has suspended API tokens (%d), because it may have lost their revocation: "+
			"check them with onced token list, and run onced token confirm or onced token revoke", count)
	}
	v.findings.Set(admin.FindingSuspendedTokens, text)
}

// ListAPITokens implements admin.APITokens.
func (v *tokenView) ListAPITokens(ctx context.Context) (admin.APITokenList, error) {
	ctx, cancel := v.node.WithRequestTimeout(ctx)
	defer cancel()
	now, err := v.node.WaitForLeaderIndex(ctx)
	if err != nil {
		return admin.APITokenList{}, keys.Unavailable(fmt.Errorf("reading the tokens: %w", err))
	}
	return v.table.Meta().APITokens.At(now), nil
}

// PrivateServices implements admin.APITokens.
func (v *tokenView) PrivateServices() []string { return v.table.Meta().APITokens.PrivateServices() }

// ChangeAPITokens implements admin.APITokens.
func (v *tokenView) ChangeAPITokens(ctx context.Context, change admin.APITokenChange) (admin.APITokenList, error) {
	if change.AddService != "" && v.table.Meta().FeatureLevel() < admin.ServiceLevel {
		return admin.APITokenList{}, onced.Problemf(onced.CodeUnavailable, "a private service needs feature level %d; start and upgrade all nodes", admin.ServiceLevel)
	}
	if _, _, err := v.node.Submit(ctx, fsm.APITokensCommand(change), propose.CallerOwner); err != nil {
		return admin.APITokenList{}, err
	}
	return v.ListAPITokens(ctx)
}

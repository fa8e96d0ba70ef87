//go:build linux

package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/fsm/replicas"
)

// Compare runs the comparison on demand through a node. The result lacks the differences that [Node.Damage] explains, and
// is valid as far as it goes even after an error. Any goroutine may call Compare.
func (c *Cluster) Compare(ctx context.Context, through *Node) (replicas.Page, error) {
	result, err := through.Compare(ctx)
	result.Differences = slices.DeleteFunc(result.Differences, c.isFileDamage)
	return result, err
}

// CompareAll is like Compare, but returns an error unless every node takes part.
func (c *Cluster) CompareAll(ctx context.Context, through *Node) (replicas.Page, error) {
	result, err := c.Compare(ctx, through)
	if err != nil {
		return result, fmt.Errorf("comparing through %s: %w", through.Name, err)
	}
	if len(result.LeftOut) > 0 || len(result.Nodes) != Size {
		return result, fmt.Errorf("the comparison through %s covers %v, and leaves out %v", through.Name, result.Nodes, result.LeftOut)
	}
	return result, nil
}

// isFileDamage reports whether a key differs only because a node cannot read the files of its table that a fault has damaged.
func (c *Cluster) isFileDamage(d replicas.Difference) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	others := maps.Clone(d.Holds)
	for _, n := range slices.Concat(c.seats[:], c.removed) {
		if n.hasDamagedTable.Load() && isUnreadable(d.Holds[n.Name]) {
			delete(others, n.Name)
		}
	}
	checksums := map[string]bool{}
	for _, holds := range others {
		checksums[holds[strings.LastIndexByte(holds, ' ')+1:]] = true // The state before it depends on the time.
	}
	return len(others) < len(d.Holds) && len(checksums) <= 1
}

func isUnreadable(holds string) bool { return strings.HasPrefix(holds, "unreadable") }

// ReadDamagedTable makes the node read its table if Damage has changed it since the last call, and returns an error if it
// cannot. Otherwise, a later comparison would find the damage, and end the node in the middle of another fault.
func (n *Node) ReadDamagedTable(ctx context.Context) error {
	if !n.hasUnreadDamage {
		return nil
	}
	n.hasUnreadDamage = false
	result, err := n.Compare(ctx)
	if err != nil {
		return err
	}
	isAffected := func(d replicas.Difference) bool { return isUnreadable(d.Holds[n.Name]) }
	if slices.Contains(result.LeftOut, n.Name) || slices.ContainsFunc(result.Differences, isAffected) {
		return fmt.Errorf("%s cannot read its table", n.Name)
	}
	return nil
}

// slowClient is for calls in which a node waits for members that may not respond.
var slowClient = &http.Client{Timeout: 15 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// Compare compares what the members store, as onced compare does. It returns the sum of all pages, and after an error, the
// sum of those before it.
func (n *Node) Compare(ctx context.Context) (sum replicas.Page, _ error) {
	for {
		var page replicas.Page
		read := func(body io.Reader) error { return json.NewDecoder(body).Decode(&page) }
		if err := n.Do(ctx, slowClient, http.MethodGet, "/v1/cluster/comparison?cursor="+sum.NextCursor, http.StatusOK, read); err != nil {
			return sum, err
		}
		page.Compared += sum.Compared
		page.Differences = append(sum.Differences, page.Differences...)
		sum = page
		if sum.NextCursor == "" {
			return sum, nil
		}
	}
}

// ClearIncident ends the finding about tables that differed, as onced incident clear does.
func (n *Node) ClearIncident(ctx context.Context) error {
	return n.Do(ctx, slowClient, http.MethodDelete, "/v1/cluster/incident", http.StatusOK, func(io.Reader) error { return nil })
}

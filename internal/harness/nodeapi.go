package harness

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced/internal/admin"
)

// client queries the nodes. It opens a connection for each request, because a node that was paused
// or disconnected in the meantime must not delay later requests.
var client = &http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

func (n *Node) do(ctx context.Context, method, path string, want int, read func(io.Reader) error) error {
	return n.Do(ctx, client, method, path, want, read)
}

// Do calls the API of the node with a client, and passes the body to read if the status is want.
func (n *Node) Do(ctx context.Context, client *http.Client, method, path string, want int, read func(io.Reader) error) error {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+n.API+path, nil)
	if err != nil {
		return err
	}
	if n.Token != "" {
		r.Header.Set("Authorization", "Bearer "+n.Token)
	}
	response, err := client.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != want {
		body, _ := io.ReadAll(io.LimitReader(response.Body, 300)) // part of the message, as far as it can be read
		return fmt.Errorf("%s %s: status %d: %s", method, r.URL, response.StatusCode, body)
	}
	return read(response.Body)
}

// Get reads a JSON document from the node's API into v, unless v is nil. A status other than 200 is
// an error.
func (n *Node) Get(ctx context.Context, path string, v any) error {
	return n.do(ctx, http.MethodGet, path, http.StatusOK, func(body io.Reader) error {
		if v == nil {
			return nil
		}
		return json.NewDecoder(body).Decode(v)
	})
}

// Delete sends a DELETE request to the node's API. A status other than 204 is an error.
func (n *Node) Delete(ctx context.Context, path string) error {
	return n.do(ctx, http.MethodDelete, path, http.StatusNoContent, func(io.Reader) error { return nil })
}

// Status returns the cluster's status as the node sees it.
func (n *Node) Status(ctx context.Context) (s admin.ClusterStatus, err error) {
	err = n.Get(ctx, "/v1/cluster", &s)
	return s, err
}

// Metrics returns the node's metrics. A key is the metric's name, followed by its labels as in
// `name{label="value"}`.
func (n *Node) Metrics(ctx context.Context) (map[string]float64, error) {
	metrics := map[string]float64{}
	err := n.do(ctx, http.MethodGet, "/metrics", http.StatusOK, func(body io.Reader) error {
		lines := bufio.NewScanner(body)
		for lines.Scan() {
			line := lines.Text()
			i := strings.LastIndexByte(line, ' ') // A label can contain spaces.
			if number, err := strconv.ParseFloat(line[i+1:], 64); err == nil && i > 0 && line[0] != '#' {
				metrics[line[:i]] = number
			}
		}
		return lines.Err()
	})
	return metrics, err
}

// Checksum identifies the contents of a node's key table. Nodes with the same index must have the
// same sum.
type Checksum struct{ Index, Sum uint64 }

// Checksum returns the checksum of the node's table.
func (n *Node) Checksum(ctx context.Context) (Checksum, error) {
	m, err := n.Metrics(ctx)
	if err != nil {
		return Checksum{}, err
	}
	index, ok := m["onced_table_history_index"]
	if !ok {
		return Checksum{}, fmt.Errorf("%s does not report a checksum of its table", n.Name)
	}
	return Checksum{uint64(index), uint64(m[`onced_table_history{half="high"}`])<<32 | uint64(m[`onced_table_history{half="low"}`])}, nil
}

// WaitChecksums waits until all tables are at the same log index and returns their checksums, in
// the order of the nodes. No client may write in the meantime.
func (c *Cluster) WaitChecksums(ctx context.Context) (sums []Checksum, err error) {
	err = Poll(ctx, func() error {
		sums = nil
		for _, n := range c.Nodes {
			sum, err := n.Checksum(ctx)
			if err != nil {
				return err
			}
			if sums = append(sums, sum); sum.Index != sums[0].Index {
				return fmt.Errorf("the table of %s is at index %d, that of %s at %d", c.Nodes[0].Name, sums[0].Index, n.Name, sum.Index)
			}
		}
		return nil
	})
	return sums, err
}

// pollInterval is the pause between two attempts of Poll.
const pollInterval = 20 * time.Millisecond

// permanent is an error that ends Poll.
type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

// Permanent wraps an error that further attempts cannot fix, so that Poll returns it at once.
func Permanent(err error) error { return permanent{err} }

// Poll calls check until it returns nil or a Permanent error, or until ctx ends. It returns the
// last error of check.
func Poll(ctx context.Context, check func() error) error {
	for {
		err := check()
		if err == nil || errors.As(err, &permanent{}) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(pollInterval):
		}
	}
}

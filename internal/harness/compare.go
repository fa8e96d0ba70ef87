package harness

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"github.com/onced/onced/fsm/replicas"
)

// slowClient is for calls in which a node waits for members that may not respond.
var slowClient = &http.Client{Timeout: 15 * time.Second, Transport: client.Transport}

// Compare compares what the members store, as onced compare does. It returns the sum of all pages, and after an error, the
// sum of those before it.
func (n *Node) Compare(ctx context.Context) (sum replicas.Page, _ error) {
	for {
		var page replicas.Page
		read := func(body io.Reader) error { return json.NewDecoder(body).Decode(&page) }
		if err := n.doWith(ctx, slowClient, http.MethodGet, "/v1/cluster/comparison?cursor="+sum.NextCursor, http.StatusOK, read); err != nil {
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
	return n.doWith(ctx, slowClient, http.MethodDelete, "/v1/cluster/incident", http.StatusOK, func(io.Reader) error { return nil })
}

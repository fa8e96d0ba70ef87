package client_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/wire"
)

// canned is a node that grants every reserve and accepts every complete, at almost no cost.
type canned struct{ reserved, completed string }

// RoundTrip implements http.RoundTripper.
func (n canned) RoundTrip(r *http.Request) (*http.Response, error) {
	var body bytes.Buffer
	if r.Body != nil {
		body.Grow(int(r.ContentLength) + bytes.MinRead)
		_, _ = io.Copy(&body, r.Body)
	}
	runtime.Gosched() // lets the other callers gather
	result := n.completed
	if bytes.Contains(body.Bytes(), []byte(`"fingerprint"`)) {
		result = n.reserved
	}
	if r.URL.Path == batchPath {
		result = `{"results":[` + strings.Repeat(result+",", bytes.Count(body.Bytes(), []byte(`{"op"`))-1) + result + `]}`
	}
	return page(200, "application/json", result), nil
}

// BenchmarkCombinedPairs measures the client's own work for a reserve and a complete, with 256 callers.
func BenchmarkCombinedPairs(b *testing.B) {
	record := onced.Record{ID: keyOf(rand.Text()), State: onced.StateCompleted, Token: 1, Attempt: 1, Owner: rand.Text(), CreatedAt: 1, CompletedAt: 1, ExpiresAt: 1}
	transport := &http.Transport{}
	transport.RegisterProtocol("http", canned{
		`{"status":201,` + string(wire.EncodeReserveResult(onced.ReserveResult{Record: record}, wire.TextBody)[1:]),
		`{"status":200,` + string(wire.EncodeRecord(record)[1:]),
	})
	c, err := client.New(client.Config{Nodes: threeNodes, Transport: transport})
	if err != nil {
		b.Fatal(err)
	}
	ctx := context.Background()
	defer c.Close(ctx)
	response := &onced.Response{Status: 201, Body: bytes.Repeat([]byte("x"), 300)}
	b.ReportAllocs()
	b.SetParallelism(max(1, 256/runtime.GOMAXPROCS(0)))
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			request := reserveOf(rand.Text())
			r, err := c.Reserve(ctx, request)
			if err == nil {
				_, err = c.Complete(ctx, onced.CompleteRequest{ID: request.ID, Token: r.Record.Token, Response: response})
			}
			if err != nil {
				b.Error(err)
			}
		}
	})
}

//go:build e2e

package rig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
)

// Reply is the response to a request to a gateway, or an error.
type Reply struct {
	Err    error
	Status int
	Header http.Header
	Body   string
}

func (r Reply) String() string {
	return fmt.Sprintf("status %d, body %q, error %v", r.Status, r.Body, r.Err)
}

// Code returns the problem code, or "" if the reply is not a problem.
func (r Reply) Code() string {
	var p struct{ Code string }
	if r.Status < 400 || json.Unmarshal([]byte(r.Body), &p) != nil {
		return ""
	}
	return p.Code
}

// GatewayClient keeps enough connections for tests under load.
var GatewayClient = &http.Client{Timeout: Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// Charge sends a request to a gateway once. Its path is also its key.
func Charge(gateway, path string) Reply { return Post(gateway, path, path, `{"amount":1}`) }

// Post sends a request to a gateway once.
func Post(gateway, path, key, body string) Reply {
	r, err := http.NewRequest(http.MethodPost, "http://"+gateway+path, strings.NewReader(body))
	if err != nil {
		return Reply{Err: err}
	}
	r.GetBody = nil // prevents net/http from repeating the request
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("X-Account", "acme")
	return SendToGateway(r)
}

// SendToGateway sends a request, and reads the whole response.
func SendToGateway(r *http.Request) Reply {
	got, err := GatewayClient.Do(r)
	if err != nil {
		return Reply{Err: err}
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	return Reply{err, got.StatusCode, got.Header, string(text)}
}

// Retry sends a payment until it is accepted, as the responses advise.
func Retry(ctx context.Context, send func() Reply) (Reply, error) {
	for {
		r := send()
		if r.Status == http.StatusCreated {
			return r, nil
		}
		advice := struct {
			Retry string
			After int `json:"retry_after"`
		}{After: 1}
		if json.Unmarshal([]byte(r.Body), &advice); advice.Retry != "same_key" && (advice.Retry != "" || r.Status < 500) {
			return r, errors.New(r.String())
		}
		if err := harness.Sleep(ctx, time.Duration(advice.After)*time.Second); err != nil {
			return r, err
		}
	}
}

// Advice returns what a problem tells the client to do.
func (r Reply) Advice() string {
	var p struct{ Retry string }
	_ = json.Unmarshal([]byte(r.Body), &p) // Other responses have no advice.
	return p.Retry
}

// Fetch returns the body of a response with any status.
func Fetch(t *testing.T, method, url, body string, h http.Header) string {
	t.Helper()
	r, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = h
	response, err := GatewayClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

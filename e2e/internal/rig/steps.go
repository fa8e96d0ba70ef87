//go:build e2e

package rig

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// Shop makes the calls of a service with steps.
type Shop struct {
	T      *testing.T
	API    string
	Header http.Header // of all calls
}

// Grant has the fields of a reservation and of a replay.
type Grant struct {
	ID       onced.ID
	Token    onced.Token
	StepSeed string `json:"step_seed"`
	Response struct{ Body string }
}

// Call sends a call of the API that must succeed.
func (s Shop) Call(id onced.ID, verb string, body []byte) Grant {
	s.T.Helper()
	r, err := http.NewRequest(http.MethodPost, fmt.Sprintf("%s/v1/keys/%s/%s?scope=%s", s.API, id.Key, verb, id.Scope), strings.NewReader(string(body)))
	if err != nil {
		s.T.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	maps.Copy(r.Header, s.Header)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		s.T.Fatal(err)
	}
	defer response.Body.Close()
	g := Grant{ID: id}
	if err := json.NewDecoder(response.Body).Decode(&g); err != nil || response.StatusCode >= 300 {
		s.T.Fatalf("%s %s: status %d, %v", verb, id.Key, response.StatusCode, err)
	}
	return g
}

// Start reserves an operation with steps.
func (s Shop) Start(key onced.Key) Grant {
	s.T.Helper()
	return s.Call(onced.ID{Key: key}, "reserve", []byte(`{"fingerprint":"f","steps":true,"lease":"5m","route":"POST /checkout"}`))
}

// Step reserves a step of an operation.
func (s Shop) Step(operation Grant, name string) Grant {
	s.T.Helper()
	step, _ := json.Marshal(onced.Step{Name: name, Key: operation.ID.Key, Token: operation.Token})
	return s.Call(onced.ID{Scope: onced.StepScope, Key: stored.StepKey(operation.StepSeed, name)}, "reserve", fmt.Appendf(nil, `{"fingerprint":"","lease":"5m","step":%s}`, step))
}

// CompleteStep completes a step with the status 200.
func (s Shop) CompleteStep(g Grant) {
	s.T.Helper()
	s.Call(g.ID, "complete", fmt.Appendf(nil, `{"token":%d,"response":{"status":200,"body":"null"}}`, g.Token))
}

// StopAt runs an operation until the outcome of its second step is unknown, and returns that step.
func (s Shop) StopAt(key onced.Key, name string) Grant {
	s.T.Helper()
	operation := s.Start(key)
	s.CompleteStep(s.Step(operation, "stock"))
	step := s.Step(operation, name)
	for _, g := range []Grant{step, operation} {
		s.Call(g.ID, "complete", fmt.Appendf(nil, `{"token":%d,"outcome":"unknown","reason":"the bank broke"}`, g.Token))
	}
	return step
}

// Fail runs a command that must fail with the text in its error, and returns its output.
func (s Shop) Fail(text string, args ...string) string {
	s.T.Helper()
	stdout, stderr, code := Invoke(s.T, []string{"ONCED_NODES=" + s.API}, args...)
	if code == ExitDone || !strings.Contains(stderr, text) {
		s.T.Errorf("%q: exit code %d, want an error with %q: %s", args, code, text, stderr)
	}
	return stdout
}

// StartNamed reserves a named operation.
func (s Shop) StartNamed(key onced.Key) Grant {
	s.T.Helper()
	return s.Call(onced.ID{Key: key}, "reserve", fmt.Appendf(nil, `{"fingerprint":"","steps":true,"lease":"5m","timeout":"1s",`+
		`"labels":{"order":"A-%s"},"once_per":{"label":"order","name":"pay"},"operation":{"name":"shop/checkout","account":"a","input":"7"}}`, key))
}

// StopNamed lets a named operation crash until it waits for a person.
func (s Shop) StopNamed(key onced.Key) (g Grant) {
	s.T.Helper()
	for range 5 {
		g = s.StartNamed(key)
		s.Call(g.ID, "complete", fmt.Appendf(nil, `{"token":%d,"outcome":"unknown","reason":%q}`, g.Token, stored.ProcessEnded))
	}
	return g
}

// Succeed is like RunOK, but allows notes on standard error.
func (s Shop) Succeed(args ...string) string {
	s.T.Helper()
	stdout, stderr, code := Invoke(s.T, []string{"ONCED_NODES=" + s.API}, args...)
	if code != ExitDone {
		s.T.Fatalf("%q: exit code %d: %s", args, code, stderr)
	}
	return stdout
}

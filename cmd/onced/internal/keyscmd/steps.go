package keyscmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
)

// This file has the rules of onced keys for steps and unfinished operations.

func isStep(id onced.ID) bool { return id.Scope == onced.StepScope }

// findStep returns the ID of an operation's step.
func findStep(ctx context.Context, k cli.KeyClient, operation onced.ID, name string) (onced.ID, error) {
	h, err := k.KeyHistory(ctx, operation)
	if err != nil {
		return onced.ID{}, err
	}
	var names []string
	for _, step := range h.Steps {
		if step.Name == name {
			return step.Record.ID, nil
		}
		names = append(names, strconv.Quote(step.Name))
	}
	if len(names) == 0 {
		return onced.ID{}, errors.New("--step: this operation has not started any step")
	}
	return onced.ID{}, fmt.Errorf("--step: this operation has not started the step %.80q, only %s", name, strings.Join(names, ", "))
}

// keyCommand returns a command of onced keys with the arguments that name a record exactly. It ends with the flags.
func keyCommand(verb string, id onced.ID, flags string) string {
	command := "onced keys " + verb + " --tenant=" + cli.ShellQuote(id.Tenant)
	if id.Scope != "" {
		command += " --scope=" + cli.ShellQuote(id.Scope)
	}
	if strings.HasPrefix(string(id.Key), "-") {
		return command + flags + " -- " + cli.ShellQuote(string(id.Key))
	}
	return command + " " + cli.ShellQuote(string(id.Key)) + flags
}

// unfinishedAdvice returns what the operator should do about an unfinished operation.
func unfinishedAdvice(r onced.Record, h admin.KeyHistory, now time.Time) string {
	step, blocked := admin.BlockingStep(h.Steps)
	switch {
	case !hasHistory(h):
		return "" // The states of the steps were not read.
	case !blocked:
		return "repeat the request with this key; if you finish it by hand instead, run " +
			keyCommand("resolve", r.ID, fmt.Sprintf(" --if-token %d --outcome completed", r.Token))
	case step.Record.State == onced.StateInProgress:
		return fmt.Sprintf("wait for the step %s, which is still running", cli.Printable(step.Name))
	}
	return stepAdvice(step.Record, now)
}

// stepAdvice returns what the operator should do about a step whose outcome is unknown.
func stepAdvice(r onced.Record, now time.Time) string {
	name, operation := cli.Printable(r.Step.Name), onced.ID{Tenant: r.Tenant, Scope: r.Step.Scope, Key: r.Step.Key}
	settle := fmt.Sprintf("check whether the step %s happened (its key for the provider is %s), and run %s", name, cli.Printable(string(r.Key)),
		keyCommand("resolve", operation, fmt.Sprintf(" --step=%s --if-token %d", cli.ShellQuote(r.Step.Name), r.Token)))
	switch {
	case r.Lookup != nil:
		return "if its lookup does not settle it, " + waitFirst(r, now, settle)
	case !hasTimeLimit(r):
		settle = "make sure that no process is still running the operation, then " + settle
	}
	return waitFirst(r, now, settle)
}

// lostResultAdvice returns what the operator can do about a completed step whose result was omitted.
func lostResultAdvice(operation onced.ID, step string) string {
	return "the step's result was not kept; unless its lookup finds it, run " +
		keyCommand("resolve", operation, " --step="+cli.ShellQuote(step)+" --outcome completed --result JSON --reason TEXT")
}

// waitFirst puts the time to wait before an advice, if the step may still be running.
func waitFirst(r onced.Record, now time.Time, advice string) string {
	if mayRun(r, now) {
		return "wait until " + formatInstant(protect.MayRunUntil(r), now) + ", because the step may still be running, then " + advice
	}
	return advice
}

// checkSteps returns an error if the flags do not fit the record: if it is a step that would not return the response as
// its result, or an operation whose steps rule out the outcome.
func (c *keysResolve) checkSteps(ctx context.Context, k cli.KeyClient, request onced.ResolveRequest) error {
	switch {
	case isStep(request.ID) && request.Response != nil:
		return checkStepResponse(request.Response)
	case isStep(request.ID):
		return nil
	case c.Result != nil:
		return cli.Refuse(errors.New("--result: only allowed for a step; name it with --step, or set the operation's response with --status"))
	}
	if request.Response == nil {
		if r, _ := k.Get(ctx, onced.GetRequest{ID: request.ID}); r.Operation != nil && r.ErasedAt == 0 && (!c.Force || len(r.Steps) > 0) {
			return errors.New("a named operation is not released, because its caller expects it to end: resume it with onced keys resume, " +
				"or finish it by hand and use --outcome completed; before its first step, --force drops it")
		}
	}
	h, err := k.KeyHistory(ctx, request.ID)
	if err != nil || len(h.Steps) == 0 { // The cluster enforces the rules. This only explains them.
		return nil
	}
	if step, blocked := admin.BlockingStep(h.Steps); blocked && step.Record.State == onced.StateUnknown {
		return fmt.Errorf("the outcome of the step %s is unknown, so settle it first: add --step=%s", cli.Printable(step.Name), cli.ShellQuote(step.Name))
	}
	if request.Response == nil {
		return errors.New("an operation that has started a step cannot be released; a retry with its key resumes it, unless it was erased: " +
			"then settle it with --outcome completed")
	}
	return nil
}

// checkStepResponse returns an error unless the clients read the response as the result of a step. They parse its body as
// JSON, and ignore the status.
func checkStepResponse(r *onced.Response) error {
	const fix = "set what the step's function would have returned with --result JSON, such as '{\"id\":\"ch_1\"}', '\"a text\"', or null"
	hasHeader := slices.ContainsFunc(r.Headers, func(h onced.Header) bool {
		return !strings.EqualFold(h.Name, "Content-Type") && !strings.EqualFold(h.Name, "Onced-Types")
	})
	switch {
	case r.Status < 200 || r.Status > 299 || hasHeader:
		return cli.Refuse(errors.New("a step has no status or headers, and a completed step has succeeded; " + fix))
	case !utf8.Valid(r.Body) || !json.Valid(r.Body):
		return cli.Refuse(errors.New("the result of a step must be JSON; " + fix))
	}
	return nil
}

// resultResponse returns the response that stores the text of --result.
func resultResponse(text string) (*onced.Response, error) {
	body := []byte(text)
	if err := json.Unmarshal(body, new(json.RawMessage)); err != nil {
		return nil, fmt.Errorf(`--result: the text, whose quotes a shell may have removed, is not valid JSON (%w); write a text as '"ch_1"', and nothing as null`, err)
	}
	if strings.Contains(text, "\ufffd") { // The parser of the flags has replaced them.
		return nil, errors.New("--result: the text has bytes that are not UTF-8")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber()
	for token, err := decoder.Token(); err == nil; token, err = decoder.Token() {
		if number, ok := token.(json.Number); ok && isRounded(number) {
			return nil, fmt.Errorf("--result: Node.js would round the number %.40s; put it in double quotes or, for a service in another language, use --status 200 --body JSON", number)
		}
	}
	return &onced.Response{Status: 200, Headers: []onced.Header{{Name: "Content-Type", Value: "application/json"}}, Body: body}, nil
}

// isRounded reports whether a number is an integer that a float64 may not hold exactly, or is too large for one.
func isRounded(number json.Number) bool {
	value, err := number.Float64()
	return err != nil || !strings.ContainsAny(number.String(), ".eE") && math.Abs(value) >= 1<<53
}

package browsertest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/stored"
)

type object = map[string]any

// holder is a reservation or a question of the HTTP API.
type holder struct {
	c        *cluster
	id       onced.ID
	Token    onced.Token
	StepSeed string `json:"step_seed"`
	Question *holder
	Response struct{ Body string }
}

// post sends a call about the holder's key, as a service would.
func (h holder) post(verb string, body object) (holder, error) {
	text, err := json.Marshal(body)
	h.c.must(err)
	target := fmt.Sprintf("%s/v1/keys/%s/%s?scope=%s", h.c.URLs()[0], url.PathEscape(string(h.id.Key)), verb, url.QueryEscape(h.id.Scope))
	r, err := http.NewRequestWithContext(h.c.t.Context(), http.MethodPost, target, bytes.NewReader(text))
	h.c.must(err)
	r.Header = http.Header{"Authorization": {"Bearer " + h.c.user}, "Content-Type": {"application/json"}}
	response, err := http.DefaultClient.Do(r)
	h.c.must(err)
	defer response.Body.Close()
	text, err = io.ReadAll(response.Body)
	h.c.must(err)
	if response.StatusCode >= 300 {
		return holder{}, fmt.Errorf("%s: %s", target, text)
	}
	next := holder{c: h.c, id: h.id}
	return next, json.Unmarshal(text, &next)
}

func (h holder) call(verb string, body object) holder {
	h.c.t.Helper()
	next, err := h.post(verb, body)
	h.c.must(err)
	return next
}

// checkout starts an attempt of an operation with steps.
func (c *cluster) checkout(key onced.Key) holder {
	c.t.Helper()
	return holder{c: c, id: onced.ID{Key: key}}.call("reserve", object{"fingerprint": "cart-7", "steps": true, "lease": "5m", "route": "POST /checkout"})
}

// step reserves a step. options are added to the call.
func (h holder) step(name string, options object) holder {
	h.c.t.Helper()
	body := object{"fingerprint": "", "lease": "5m", "step": onced.Step{Name: name, Key: h.id.Key, Token: h.Token}}
	for option, value := range options {
		body[option] = value
	}
	return holder{c: h.c, id: onced.ID{Scope: onced.StepScope, Key: stored.StepKey(h.StepSeed, name)}}.call("reserve", body)
}

func jsonResponse(status int, body string) object {
	return object{"status": status, "headers": [][]string{{"Content-Type", "application/json"}}, "body": body}
}

func (h holder) complete(status int, body string) {
	h.c.t.Helper()
	h.call("complete", object{"token": h.Token, "response": jsonResponse(status, body)})
}

func (h holder) giveUp(reason string) {
	h.c.t.Helper()
	h.call("complete", object{"token": h.Token, "outcome": "unknown", "reason": reason})
}

// stopCheckout runs a checkout until the outcome of its second step is unknown.
func (c *cluster) stopCheckout(key onced.Key, step, reason string, options object) {
	c.t.Helper()
	first := c.checkout(key)
	first.step("stock", nil).complete(200, `{"hold":"h_81"}`)
	first.step(step, options).giveUp(reason)
	first.giveUp(fmt.Sprintf("the outcome of the step %q is unknown", step))
}

// TestHistory reads the histories of keys with several attempts. They share a cluster, which takes seconds to start.
func TestHistory(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	b.signIn(c.URLs()[0], c.operator)
	readCheckout(c, b)
	settleSteps(c, b)
	readRepeatedStep(c, b)
	readFreedKey(c, b)
}

// stepLines selects what happened to the steps, without the times.
const stepLines = ".steps a, .steps > li > span, .steps p span"

// readCheckout reads a checkout with two attempts, a lookup, and three steps.
func readCheckout(c *cluster, b *browser) {
	lookup := object{"timeout": "30s", "lookup": object{"by_account": true}}
	c.stopCheckout("order-1042", "charge", "the connection to the payment provider broke", lookup)
	b.lookUp("order-1042")
	b.waitText("h1", "The operation is unfinished")
	b.waitText(".answer", "A retry now looks up the step charge, and resumes the operation if that settles it.")

	second := c.checkout("order-1042")
	second.step("stock", nil)
	asked := second.step("charge", lookup)
	asked.call("answer", object{"token": asked.Question.Token, "outcome": "executed", "response": jsonResponse(200, `{"id":"ch_7001"}`)})
	second.step("charge", lookup)
	second.step("receipt", object{"on_lapse": "retry"}).complete(200, "null")
	second.complete(201, `{"hold":"h_81","charge":"ch_7001"}`)

	b.lookUp("order-1042")
	b.waitTexts("h1", "The operation returned 201 in attempt 2")
	b.waitTexts(stepLines,
		"stock", "done", "Ran in attempt 1",
		"charge", "done", "Started in attempt 1", "The outcome became unknown: the connection to the payment provider broke", "A lookup found that the step happened",
		"receipt", "done", "Ran in attempt 2")
	b.waitTexts(".timeline strong, .timeline p",
		"Attempt 1 started", "Steps that it started: stock, charge", "Attempt 1 was interrupted", `the outcome of the step "charge" is unknown`,
		"Attempt 2 started", "Steps that it started: receipt", "Response 201 was stored", "Attempt 2", "The record expires")
	b.waitFor("!document.querySelector('.answer').innerText.includes('may')")
	b.checkPage("checkout")
	b.screenshot("checkout")

	b.click(".steps a", "charge")
	b.waitTexts("h1", "A lookup found that the step happened")
	b.waitTexts(".eyebrow", "Step charge of order-1042 · acme")
	b.waitText("pre", `"id": "ch_7001"`)
	b.screenshot("step")
	b.click(".eyebrow a", "order-1042")
	b.waitText("h1", "in attempt 2")
}

// settleSteps settles the unknown steps of two checkouts. The texts of one look like markup.
func settleSteps(c *cluster, b *browser) {
	const name, reason = `<img src=x onerror=alert(1)>`, `<script>alert(2)</script>`
	c.stopCheckout("order-1043", "charge", "the payment provider did not respond", nil)
	c.stopCheckout("order-1044", name, reason, nil)
	b.click("nav a", "Unknown outcomes")
	b.waitTexts("h1", "2 unknown outcomes and 2 unfinished operations")
	b.waitText("tbody th a", "Step "+name+" of order-1044")
	b.checkPage("unfinished operations")
	b.screenshot("unfinished-list")
	b.click("[aria-label='Select all']", "")
	b.click("button", "Settle 2 keys…")
	b.click("dialog label", "Yes, all of them happened")
	b.waitText("dialog:has(.primary:disabled)", "Different steps have different results.")
	b.click("dialog button", "Cancel")
	b.click(".tabs a", "Only unfinished")
	b.waitTexts("h1", "2 unfinished operations")
	b.waitTexts("tbody th a, main button, main [type=checkbox]", "order-1043", "order-1044")
	b.waitFor("!document.querySelector('main').innerText.includes('may not have happened')")

	b.click("tbody a", "order-1043")
	b.waitText(".answer", "A retry now receives outcome_unknown until the step charge is settled.")
	b.waitTexts(".answer button", "Settle the step charge…", "Copy link")
	b.waitTexts(".timeline strong", "A request reserved the key", "Attempt 1 was interrupted")
	b.screenshot("unfinished")
	b.click("button", "Settle the step")
	b.click("dialog label", "Yes, it happened")
	b.fill("reason", "found as ch_7002 at the bank")
	for _, wrong := range [][2]string{{"ch_7002", "Enter the result as JSON"}, {`{"id":9007199254740993}`, "would round"}} {
		b.fill("result", wrong[0])
		b.click("dialog button", "Mark 1 step as completed")
		if got := evaluate[string](b, "document.querySelector('[name=result]').validationMessage"); !strings.Contains(got, wrong[1]) {
			c.t.Fatalf("the message about the result %s is %q", wrong[0], got)
		}
	}
	const result = `{"id":"ch_7002","reference":"9007199254740993"}`
	b.fill("result", result)
	b.checkPage("question about a step")
	b.screenshot("settle-step")
	b.click("dialog button", "Mark 1 step as completed")
	b.waitText(".steps", "Marked as completed by alice: found as ch_7002 at the bank")
	b.waitText(".answer", "A retry now resumes the operation.")
	if got := c.checkout("order-1043").step("charge", nil).Response.Body; got != result {
		c.t.Errorf("the step returns %s", got)
	}

	b.lookUp("order-1044")
	b.waitText(".steps", "The outcome became unknown: "+reason)
	b.checkPage("long name of a step")
	b.click(".steps a", name)
	b.waitTexts("h1", "The step may or may not have happened")
	b.click("button", "Settle…")
	b.click("dialog label", "No, it did not happen")
	b.fill("reason", reason)
	b.click("dialog button", "Release 1 step")
	b.waitTexts("h1", "Released by alice")
	b.click(".eyebrow a", "order-1044")
	b.waitText(".steps", "Released by alice: "+reason)
	b.waitTexts("main img, main script")
	b.click("button", "Mark as completed…")
	b.waitTexts("dialog .choice", "Yes, I have finished or undone it") // It cannot be released.
	b.click("dialog label", "Yes")
	b.fill("status", "402")
	b.fill("reason", "the stock is returned")
	b.click("dialog button", "Mark 1 key as completed")
	b.waitTexts("h1", "Marked as completed by alice")
	b.click("nav a", "Unknown outcomes")
	b.waitTexts(".timeline strong", "order-1044", "Step "+name+" of order-1044", "Step charge of order-1043")
}

// readRepeatedStep reads a checkout whose receipt may have been sent twice.
func readRepeatedStep(c *cluster, b *browser) {
	repeatable := object{"on_lapse": "retry"}
	c.stopCheckout("order-1045", "receipt", "the mail server did not respond", repeatable)
	second := c.checkout("order-1045")
	second.step("receipt", repeatable).complete(200, "null")
	second.complete(201, "{}")
	b.lookUp("order-1045")
	b.waitText(".answer", "The step receipt may have run more than once.")
	b.waitTexts(".steps > li > span", "done", "done, possibly more than once")
	b.click(".steps a", "receipt")
	b.waitTexts("h1", "The step finished in attempt 2")
	b.waitText(".answer", "The step may have run in attempt 1.")
}

// readFreedKey reads a key that the gateway's lookup has freed, before and after its operation runs again.
func readFreedKey(c *cluster, b *browser) {
	const doubt = "The operation may have run in attempt 1, but a lookup found no sign of that."
	id := onced.ID{Tenant: "globex", Key: "order-2001"} // alice belongs to another tenant
	c.payUnknown(c.Nodes[0], id.Tenant, string(id.Key))
	c.payments.findsNothing.Store(true)
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	c.must(harness.Poll(ctx, func() error {
		if c.record(id.Tenant, string(id.Key)).State != onced.StateAbsent {
			return errors.New("the lookup has not freed the key")
		}
		return nil
	}))
	b.lookUp("order-2001")
	b.waitTexts("h1", "A lookup freed the key")
	b.waitText(".answer", doubt)
	b.waitText(".answer", "A retry now runs the operation.")
	b.screenshot("freed")

	b.click("nav a", "Overview")
	b.run(chromedp.Evaluate[chromedp.Void](fmt.Sprintf("location.hash = 'key?tenant=globex&scope=&digest=%s'", id.Digest()))) // the link in the log
	b.waitTexts("h1", "A lookup freed the key")

	c.must(c.pay(c.Nodes[0], id.Tenant, string(id.Key)))
	b.lookUp("order-2001")
	b.waitTexts("h1", "The operation returned 201 in attempt 2")
	b.waitText(".answer", doubt)
	b.waitTexts(".timeline strong", "Attempt 1 started", "The outcome of attempt 1 became unknown", "A lookup found no sign of attempt 1",
		"Attempt 2 started", "Response 201 was stored", "The record expires")
	b.screenshot("ran-again")
}

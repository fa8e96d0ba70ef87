package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"
)

// result is the provider's response to a charge, and to a lookup that finds it.
type result struct {
	ID       string `json:"id"`
	Declined bool   `json:"declined"`
	Note     string `json:"note"`
}

// charge is an entry of the ledger.
type charge struct {
	result
	payment, key string
	lands        time.Time // Earlier lookups miss the charge.
}

// behavior says how the provider handles a request for a charge. The zero value is a success.
type behavior struct {
	status             int
	noEffect, declines bool
	hangsUp            bool // instead of responding
	padding            int  // of the result, in bytes
	landsAfter         time.Duration
	meanwhile          func() // runs between the effect and the response
}

// provide serves the URLs of all jobs.
func (l *lab) provide(w http.ResponseWriter, r *http.Request) {
	t := l.trialOf(r.URL.Path)
	if t == nil {
		w.WriteHeader(http.StatusGone)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	j := t.jobs[path.Base(path.Dir(r.URL.Path))]
	c := &call{to: "provider", op: path.Base(r.URL.Path), key: j.Key, status: http.StatusOK}
	t.record(c)
	landed := slices.DeleteFunc(slices.Clone(t.ledger), func(ch charge) bool { return ch.lands.After(c.at) })
	var body any
	switch {
	case c.op == "work":
		body = t.charge(j, c)
	case t.lookupsFail:
		c.status = http.StatusServiceUnavailable
	case c.op == "order":
		c.note = "unpaid"
		if slices.ContainsFunc(landed, j.isPaidBy) {
			c.note = "paid"
		} else if t.isPending {
			c.note = "pending"
		}
		body = map[string]string{"status": c.note}
	default:
		if i := slices.IndexFunc(landed, func(ch charge) bool { return ch.key == j.Key }); i >= 0 {
			body = landed[i].result
		} else {
			c.status = http.StatusNotFound
		}
	}
	if c.status != http.StatusOK {
		body = map[string]string{"message": http.StatusText(c.status)}
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Connection", "close") // Some HTTP clients repeat a request if a reused connection breaks.
	w.WriteHeader(c.status)
	_ = json.NewEncoder(w).Encode(body) // The driver may have been killed.
}

func (j job) isPaidBy(ch charge) bool { return ch.payment == j.payment && !ch.Declined }

func (t *trial) charge(j job, c *call) result {
	b := t.nextWork
	t.nextWork = t.usualWork
	c.status = max(b.status, http.StatusOK)
	r := result{fmt.Sprintf("ch_%s_%d", t.id, len(t.ledger)+1), b.declines, `12.99 € for "a/b"` + strings.Repeat(".", b.padding)}
	if !b.noEffect {
		if slices.ContainsFunc(t.ledger, j.isPaidBy) {
			t.about(j.Key, func() { t.fail("The payment was made twice.") })
		}
		t.ledger = append(t.ledger, charge{r, j.payment, j.Key, c.at.Add(b.landsAfter)})
		c.note = "(enters " + r.ID + " in the ledger)"
	}
	if b.meanwhile != nil {
		b.meanwhile()
	}
	if b.hangsUp {
		c.note += string(lose)
		panic(http.ErrAbortHandler)
	}
	return r
}

// checkResult compares a result of the client with the ledger.
func (t *trial) checkResult(j job, text []byte) {
	var got result
	err := json.Unmarshal(text, &got)
	i := slices.IndexFunc(t.ledger, func(ch charge) bool { return ch.ID == got.ID })
	switch {
	case len(t.ledger) == 0:
		t.fail("The client returned the result %s, but the payment was never made.", text)
	case err != nil || i < 0 || t.ledger[i].result != got:
		t.fail("The client returned %.200s, which is not the result that the provider has.", text)
	case t.ledger[i].payment != j.payment:
		if t.options&concurrent != 0 { // The client has mixed up two replies, whatever the fault of the scenario is.
			t.rule = runAfter201
		}
		t.fail("The client returned the result of another payment, so this one was never made.")
	case t.last(func(c *call) bool { return c.key == j.Key && c.showsStoredResult() }) == nil:
		t.rule = storedResult
		t.fail("The client returned a result that the cluster has not stored.")
	}
}

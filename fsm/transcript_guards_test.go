package fsm_test

import (
	"cmp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

// This file has the arguments of transcripts that concern guards.

// addGuards reads the arguments once=VALUE or NAME:VALUE, turn=VALUE or NAME:VALUE, across, label=VALUE, and observe.
func (a arguments) addGuards(r *onced.ReserveRequest) {
	s := &onced.Subject{Labels: map[string]string{}}
	for argument, g := range map[string]*onced.Guard{"once": &s.OncePer, "turn": &s.OneAtATime, "label": {}} {
		if !a.has(argument) {
			continue
		}
		name, value, ok := strings.Cut(a.values[argument], ":")
		if !ok {
			name, value = "pay", name
		}
		s.Labels[argument], *g = value, onced.Guard{Label: argument, Name: name, AcrossAccounts: a.has("across")}
	}
	r.Subject, r.ObserveGuards = s, a.has("observe")
}

// addPayment reads the arguments pays=ORDER, pays_name=NAME, proof, probes, polled, gateway, and says=STATUS with the token of its question. The
// timeout is 10 seconds.
func (a arguments) addPayment(r *onced.ReserveRequest) {
	if !a.has("pays") {
		return
	}
	r.Timeout, r.Pays = 10*time.Second, &onced.Payment{
		Order: strings.Split(a.values["pays"], ","), Proof: a.has("proof"), Probes: a.has("probes"), Within: a.duration("within"),
		Name: a.values["pays_name"], Answer: onced.OrderAnswer{Token: onced.Token(a.number("token")), Status: onced.OrderStatus(a.values["says"])},
	}
	r.Request = cmp.Or(a.values["request"], r.Request)
	if a.has("polled") {
		r.Pays.Lookup = &onced.OrderLookup{Name: "orders", Input: a.values["pays"]}
	}
	if a.has("gateway") {
		r.Service, r.ProbeAfter = "s", 2*time.Second
	}
}

// pay runs a reserve with a new owner. If that gets a question about its order, it runs the reserve with the answer.
func (s *session) pay(t *testing.T, words []string) string {
	words = append([]string{words[0], "reserve", "owner=o" + strconv.FormatUint(s.index, 10)}, words[2:]...)
	if out := s.run(t, words); !strings.HasPrefix(out, "order_lookup") {
		return "without a question, " + out
	}
	return s.run(t, append(words, "token=last"))
}

// responseWith returns the response for the arguments response=BODY, status=STATUS, and mark=VALUE.
func (a arguments) responseWith(body string) *onced.Response {
	status, _ := strconv.Atoi(cmp.Or(a.values["status"], "201"))
	r := &onced.Response{Status: status, Body: []byte(body), BodyOmitted: a.has("omitted")}
	if a.has("mark") {
		r.Headers = []onced.Header{{Name: "onced-outcome", Value: a.values["mark"]}}
	}
	return r
}

// describeStanding returns what guards know about a record, after a space.
func describeStanding(r onced.Record) string {
	s := ""
	if r.Declined {
		s += " declined"
	}
	if r.Allowed {
		s += " allowed"
	}
	if r.OrderStatus != "" {
		s += " order=" + string(r.OrderStatus)
	}
	if r.WouldRefuse != "" {
		s += " would_refuse=" + string(r.WouldRefuse)
	}
	return s
}

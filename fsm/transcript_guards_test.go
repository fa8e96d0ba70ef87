package fsm_test

import (
	"cmp"
	"strconv"
	"strings"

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

// responseWith returns the response for the arguments response=BODY, status=STATUS, and mark=VALUE.
func (a arguments) responseWith(body string) *onced.Response {
	status, _ := strconv.Atoi(cmp.Or(a.values["status"], "201"))
	r := &onced.Response{Status: status, Body: []byte(body)}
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
	if r.WouldRefuse != "" {
		s += " would_refuse=" + string(r.WouldRefuse)
	}
	return s
}

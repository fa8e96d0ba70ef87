package cli

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/onced/onced"
)

// LabelText returns a label as NAME=VALUE. A value cannot pass for several labels.
func LabelText(s *onced.Subject, name string) string {
	if _, erased := onced.LabelDigests(s.Labels[name]); erased {
		return name + "=(erased)"
	}
	if value := s.Labels[name]; strings.Contains(value, " ") {
		return name + "=" + strconv.Quote(value)
	}
	return name + "=" + Printable(s.Labels[name])
}

// LabelTexts returns the labels in the order of their names. s can be nil.
func LabelTexts(s *onced.Subject) (texts []string) {
	if s == nil {
		return nil
	}
	for _, name := range s.LabelNames() {
		texts = append(texts, LabelText(s, name))
	}
	return texts
}

// guardTexts returns a line for each guard. s can be nil.
func guardTexts(s *onced.Subject) (texts []string) {
	for i, g := range s.Guards() {
		if s.HasOrder() && g == s.Pays.Guard() {
			proof := "without"
			if s.Pays.Proof {
				proof = "with"
			}
			texts = append(texts, fmt.Sprintf("pays %s, %s proof, under the name %s", g.Label, proof, Printable(s.Pays.Name)))
			continue
		}
		kind, span := "one_at_a_time", ""
		if i == 0 && g == s.OncePer {
			kind = "once_per"
		}
		if g.AcrossAccounts {
			span = ", across accounts"
		}
		texts = append(texts, fmt.Sprintf("%s %s%s, under the name %s", kind, g.Label, span, Printable(g.Name)))
	}
	return texts
}

// MainGuard returns the guard to name for a guarded record: its order, unless that ignores the record, and otherwise its first.
func MainGuard(r onced.Record) onced.Guard {
	if r.Subject.HasOrder() && r.OrderStatus != onced.OrderFailed {
		return r.Subject.Pays.Guard()
	}
	return r.Subject.Guards()[0]
}

// PrintSubject passes the rows about the labels and guards of a record to row. blockEnd says when its block ends, and can be "".
func PrintSubject(r onced.Record, blockEnd string, row func(name, value string)) {
	for _, text := range LabelTexts(r.Subject) {
		row("label", text)
	}
	for _, text := range guardTexts(r.Subject) {
		row("guard", text)
	}
	if r.Blocks() {
		row("blocks", "new keys for "+LabelText(r.Subject, MainGuard(r).Label))
		if blockEnd != "" {
			row("block ends", blockEnd)
		}
	}
	switch r.OrderStatus {
	case onced.OrderPaid:
		row("payment", "the lookup said that the order is paid, by this request or another")
	case onced.OrderFailed:
		row("payment", "it has failed or was undone, so pays ignores this key")
	}
	if r.Declined && !r.Subject.IsGuarded() && r.Step == nil {
		row("declined", "yes, so a retry after its retention runs again")
	} else if r.Declined {
		row("declined", "yes, so it had no effect and blocks no other key")
	}
	if r.Allowed {
		row("allowed", "an operator has allowed another operation, so it blocks no other key")
	}
	if r.WouldRefuse != "" {
		row("observed", "a guard would have refused it with "+Printable(string(r.WouldRefuse)))
	}
}

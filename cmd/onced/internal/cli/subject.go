package cli

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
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

// PrintSubject passes the rows about the labels and guards of a record to row.
func PrintSubject(r onced.Record, row func(name, value string)) {
	for _, text := range LabelTexts(r.Subject) {
		row("label", text)
	}
	for _, text := range guardTexts(r.Subject) {
		row("guard", text)
	}
	for _, sentence := range admin.Standing(r) {
		row("standing", OneLine(sentence.Text))
	}
}

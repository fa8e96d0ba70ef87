package replicas

import (
	"reflect"
	"strings"
	"testing"

	"github.com/onced/onced"
)

// TestCount gives the leader n1 the checksum 1 at the marks 10, 20, and 30, which follow the times 100, 200, and 300.
// All voters have agreed at the first, and n1 and n2 at the second.
func TestCount(t *testing.T) {
	type reports = map[string]Mark
	right, wrong := &Mark{30, 1}, &Mark{30, 2}
	for name, c := range map[string]struct {
		others reports
		voters int
		want   Result
	}{
		"all agree":                {reports{"n2": *right, "n3": *right}, 3, Result{Majority: right}},
		"one is silent":            {reports{"n2": *right}, 3, Result{Majority: right}},
		"all are silent":           {reports{}, 3, Result{}},
		"all are behind":           {reports{"n2": {20, 1}, "n3": {10, 1}}, 3, Result{}},
		"unknown marks":            {reports{"n2": {0, 0}, "n3": {25, 2}}, 3, Result{}},
		"a single node":            {reports{}, 1, Result{Majority: right}},
		"a follower is wrong":      {reports{"n2": *right, "n3": *wrong}, 3, Result{right, []string{"n3"}, false, 100}},
		"the leader is wrong":      {reports{"n2": *wrong, "n3": *wrong}, 3, Result{wrong, []string{"n1"}, false, 200}},
		"a slow follower is wrong": {reports{"n2": *right, "n3": {20, 2}}, 3, Result{right, []string{"n3"}, false, 100}},
		"it was outvoted earlier":  {reports{"n3": {20, 2}}, 3, Result{nil, []string{"n3"}, false, 100}},
		"the third is silent":      {reports{"n2": *wrong}, 3, Result{Undecided: true, Since: 200}},
		"the third is behind":      {reports{"n2": *wrong, "n3": {20, 1}}, 3, Result{Undecided: true, Since: 200}},
		"all differ":               {reports{"n2": *wrong, "n3": {30, 3}}, 3, Result{Undecided: true, Since: 200}},
		"two against two":          {reports{"n2": *wrong, "n3": *wrong, "n4": *right}, 4, Result{Undecided: true, Since: 200}},
		"a new voter is wrong":     {reports{"n2": *right, "n4": *wrong}, 3, Result{right, []string{"n4"}, false, 0}},
	} {
		tally := Tally{}
		tally.Add(Mark{10, 1}, 100)
		tally.Count(reports{"n1": {10, 1}, "n2": {10, 1}, "n3": {10, 1}}, 3)
		tally.Add(Mark{20, 1}, 200)
		tally.Count(reports{"n1": {20, 1}, "n2": {20, 1}}, 3)
		tally.Add(*right, 300)
		c.others["n1"] = *right
		if got := tally.Count(c.others, c.voters); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestTallyForgetsOldMarks(t *testing.T) {
	var tally Tally
	for i := range uint64(2 * maxMarks) {
		tally.Add(Mark{i + 1, 1}, 1)
	}
	if got := tally.Count(map[string]Mark{"n2": {1, 2}}, 3); len(tally.own) > maxMarks+1 || !reflect.DeepEqual(got, Result{}) {
		t.Errorf("got %+v with %d marks", got, len(tally.own))
	}
}

func TestIncidentWith(t *testing.T) {
	const now = onced.Instant(900)
	majority, n1, n2 := &Mark{}, []string{"n1"}, []string{"n2"}
	decided, undecided := &Incident{Since: 100, Until: 200, Outvoted: n2}, &Incident{Since: 100, Until: 200, Undecided: true}
	for name, c := range map[string]struct {
		was    *Incident
		result Result
		want   *Incident
	}{
		"no difference":        {nil, Result{Majority: majority}, nil},
		"silence":              {nil, Result{}, nil},
		"a first difference":   {nil, Result{majority, n2, false, 800}, &Incident{800, now, n2, false}},
		"the same one":         {decided, Result{majority, n2, false, 100}, nil},
		"agreement afterward":  {decided, Result{Majority: majority}, nil},
		"the same node again":  {decided, Result{majority, n2, false, 800}, &Incident{100, now, n2, false}},
		"another node":         {decided, Result{majority, n1, false, 100}, &Incident{100, now, []string{"n1", "n2"}, false}},
		"silence cannot end":   {undecided, Result{}, nil},
		"a majority decides":   {undecided, Result{majority, n1, false, 0}, &Incident{100, now, n1, false}},
		"an operator chooses":  {undecided, Result{Majority: majority}, &Incident{100, now, nil, false}},
		"undecided after that": {decided, Result{Undecided: true}, &Incident{100, now, n2, true}},
	} {
		if got := c.was.With(c.result, now); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %#v, want %#v", name, got, c.want)
		}
	}
	if got := (&Incident{Until: 1500}).Finding(); !strings.Contains(got, "from an unknown time to 1970-01-01T00:00:02Z") {
		t.Errorf("without a beginning: got %q", got)
	}
}

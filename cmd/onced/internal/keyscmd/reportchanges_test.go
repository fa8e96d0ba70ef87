package keyscmd

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/importer"
)

// TestReportWithChanges gives the unknown key k the rows of each case, in both orders. A row has the status and the payment.
func TestReportWithChanges(t *testing.T) {
	const completed, staysUnknown = "[k] [] [] <nil>", "[] [] [] <nil>"
	records := []onced.Record{unknownKey(1, "k", "K"), succeededKey("old", -time.Minute), succeededKey("new", 5*time.Minute)}
	for _, test := range []struct{ payment, rows, want string }{
		{"id", "k,received,1 k,no,1", proven},
		{"id", "k,received,1 k,paid,1", completed},
		{"id", "k,received,1 k,no,1 k,paid,1", completed},
		{"id", "k,received,1 k,no,1 k,received,2 k,no,2", proven},
		{"id", "k,received,1 k,no,1 k,received,2 k,paid,2", completed},
		{"id", "k,received,1 k,no,1 k,no,1 k,received,2", staysUnknown},
		{"id", "k,no,1 k,received,2", staysUnknown},
		{"id", "k,received, k,no,", staysUnknown},
		{"id", "k,received,1 old,no,1", staysUnknown},
		{"id", "k,paid,1 k,paid,2", "succeeded twice"},
		{"id", "foreign,received,1 foreign,no,1", proven},
		{"id", "foreign,received,1 foreign,paid,1 foreign,paid,1", "add --unmatched=1 "},
		{"", "k,received,1 k,paid,1", completed},
		{"", "k,received,1 k,no,1", "or --payment"},
		{"psp", "k,no,1", `no header with the columns ["psp"]`},
	} {
		rows := strings.Fields(test.rows + " old,paid,8 new,paid,9")
		for range 2 {
			c := reportCommand()
			c.Payment = test.payment
			if got := decide(t, c, strings.Join(rows, " "), records); !strings.Contains(got, test.want) {
				t.Errorf("%s: got %s, want %s", rows, got, test.want)
			}
			slices.Reverse(rows)
		}
	}
}

// TestFeeIsNoRefusal has an open charge and a second row of its payment that fits --failed.
func TestFeeIsNoRefusal(t *testing.T) {
	for _, succeeded := range []columnValues{{"status": {"paid"}}, {"status": {"paid"}, "type": {"charge"}}} {
		p := reportCommand().newReport(nil, nil)
		p.Payment, p.succeeded, p.failed = "id", succeeded, columnValues{"status": {"no"}, "type": {"fee"}}
		for second, want := range map[string]int{"charge no": 1, "fee paid": 2, "fee pending": 2, "fee no": 2} {
			kind, status, _ := strings.Cut(second, " ")
			rows := p.finalRows([]importer.ReportRow{
				{Line: 2, Cells: map[string]string{"id": "1", "type": "charge", "status": "pending"}},
				{Line: 3, Cells: map[string]string{"id": "1", "type": kind, "status": status}},
			})
			if len(rows) != want {
				t.Errorf("%v, %s: got %v, want %d rows", succeeded, second, rows, want)
			}
		}
	}
}

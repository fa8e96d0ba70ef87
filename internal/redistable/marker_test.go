package redistable

import (
	"strings"
	"testing"
	"time"
)

var patterns = MarkerList{
	{Value: "running"}, {Prefix: "pending:"}, {Field: "status", Value: "INPROGRESS"}, {Field: "done", Value: "false"}, {Field: "step", Value: "a/é"},
}

func TestFind(t *testing.T) {
	for value, want := range map[string]bool{
		"running": true, "running2": false, "": false,
		"pending:": true, "pending:4f1c": true, "pending": false, "not pending:": false,
		`{"status": "INPROGRESS", "expiration": 1}`: true,
		` {"expiration":1,"status":"INPROGRESS"}`:   true,
		`{"done":false}`:                               true,
		`{"step":"a\/\u00e9"}`:                         true,
		`{"status":"COMPLETED","data":"INPROGRESS"}`:   false,
		`{"data":{"status":"INPROGRESS"}}`:             false,
		`{"Status":"INPROGRESS"}`:                      false,
		`{"status":"INPROGRESS","status":"COMPLETED"}`: false,
		`{"status":"INPROGRESS"`:                       false,
		`INPROGRESS`:                                   false,
	} {
		if _, got := patterns.Find([]byte(value)); got != want {
			t.Errorf("%s: got %t", value, got)
		}
	}
}

// TestResultsCostNothing verifies that a SET of a usual result allocates nothing, with or without patterns.
func TestResultsCostNothing(t *testing.T) {
	result := []byte(`{"status":"COMPLETED","data":"` + strings.Repeat("x", 1000) + `"}`)
	for _, list := range []MarkerList{nil, patterns[:3]} {
		if n := testing.AllocsPerRun(10, func() { list.Find(result) }); n != 0 {
			t.Errorf("%v: %.0f allocations", list, n)
		}
	}
}

func TestCheckResult(t *testing.T) {
	const (
		powertools = `{"status": "INPROGRESS", "expiration": 2000, "in_progress_expiration": 900000}`
		validated  = `{"status":"INPROGRESS","expiration":2000,"validation":"abc"}`
		node       = `{"status":"IN_PROGRESS","fingerPrint":"abc"}`
		bare       = `{"status":"IN_PROGRESS"}`
	)
	for _, tc := range []struct{ key, marker, result, want string }{
		{"k", "running", "", ""},
		{"k", "imported", "imported", "in progress"},
		{"k", "pending:1", "pending:2", "in progress"},
		{"k", "pending:1", "", "is empty"},
		{"k", "pending:1", "charged", ""},
		{"k", `{"done":false}`, "charged", "not a JSON object"},
		{"k", `{"done":false}`, `{"id":1}`, ""},
		{"k", powertools, `{"status":"COMPLETED","data":"{}"}`, ""},
		{"k", powertools, `{"status":"COMPLETED","data":{},"expiration":2000}`, ""},
		{"k", powertools, `{"id":"ch_1"}`, `Powertools could run the operation again; expected {"status":"COMPLETED","data":...}`},
		{"k", powertools, `{"status":"COMPLETED"}`, "no data"},
		{"k", powertools, `{"status":"COMPLETED","data":{},"expiration":1999}`, "expiration"},
		{"k", powertools, `{"status":"COMPLETED","data":{},"expiration":null}`, "expiration"},
		{"k", `{"status":"INPROGRESS","expiration":999}`, `{"status":"COMPLETED","data":{},"expiration":999}`, "expiration"},
		{"k", validated, `{"status":"COMPLETED","data":{}}`, `"validation":"abc"}`},
		{"k", validated, `{"status":"COMPLETED","data":{},"validation":"abc"}`, ""},
		{"k", node, `{"status":"COMPLETE","fingerPrint":"abc","response":{"body":1}}`, ""},
		{"k", node, `{"status":"COMPLETE","fingerPrint":"abc"}`, "node-idempotency could run the operation again"},
		{"k", node, `{"status":"COMPLETE","response":{}}`, `"fingerPrint":"abc"}`},
		{"node-idempotency:POST:/pay:1", bare, `{"id":"ch_1"}`, "could run the operation again"},
		{"k", bare, `{"status":"COMPLETE"}`, "could run the operation again"},
		{"k", bare, `{"status":"DONE"}`, ""},
	} {
		err := patterns.CheckResult(tc.key, []byte(tc.marker), []byte(tc.result), time.Unix(1000, 0))
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s for %s: got %v, want %q", tc.result, tc.marker, err, tc.want)
		}
	}
}

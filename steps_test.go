package onced_test

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

func namedReserve(c onced.Call) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: "t", Key: "k"}, Steps: true, Timeout: time.Second, Operation: &c}.WithDefaults()
}

func TestFingerprintOfACall(t *testing.T) {
	const stored = "call1:a6938064b08f583f9f1a4011260f18cbc04a8b4dda5fc119ef983fdb700170ea"
	for _, input := range []string{`{"a":[1.0,true,null],"b":"é"}`, ` { "b": "\u00e9", "a": [1.0, true, null] }`} {
		if got := namedReserve(onced.Call{Name: "n", Input: input}).Fingerprint; got != stored {
			t.Errorf("%s has the fingerprint %s, so it would not match its stored record", input, got)
		}
	}
	seen := map[string]string{namedReserve(onced.Call{Name: "other", Input: "1"}).Fingerprint: "another name"}
	for input := range strings.FieldsSeq(`1 "1" [1] [1,2] [2,1] [12] [[1],2] [[1,2]] {} [] null "" {"a":"b"} ["a","b"] 9007199254740992 9007199254740993`) {
		got := namedReserve(onced.Call{Name: "n", Input: input}).Fingerprint
		if seen[got] != "" {
			t.Errorf("%s and %s have the same fingerprint", input, seen[got])
		}
		seen[got] = input
	}
}

func TestInvalidCalls(t *testing.T) {
	longest := `"` + strings.Repeat("x", onced.MaxInput-2) + `"`
	if err := namedReserve(onced.Call{Name: "n", Account: "a", Input: longest}).Validate(); err != nil {
		t.Error(err)
	}
	for want, c := range map[string]onced.Call{
		"name of the operation": {Account: "a", Input: "1"},
		"requires an account":   {Name: "n", Input: "1"},
		"not valid JSON":        {Name: "n", Account: "a", Input: "1 2"},
		"not valid UTF-8":       {Name: "n", Account: "a", Input: "\"\xff\""},
		"the maximum is 65536":  {Name: "n", Account: "a", Input: longest + " "},
	} {
		if err := namedReserve(c).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

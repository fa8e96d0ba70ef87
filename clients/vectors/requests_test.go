package vectors_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client/clienttest"
	"github.com/onced/onced/internal/wire"
)

// checkRecord compares the record of a call's key with the members that the call lists.
func (s *scenario) checkRecord(c onceCall) {
	record, err := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Key: onced.Key(s.key + c.Key)}})
	if err != nil || record.Response == nil {
		s.t.Fatalf("got the record %+v, %v", record, err)
	}
	var body any
	decode(s.t, record.Response.Body, &body)
	response := map[string]any{"status": float64(record.Response.Status), "outcome": nil, "json": body}
	for _, h := range record.Response.Headers {
		switch strings.ToLower(h.Name) {
		case "content-type":
			response["type"] = h.Value
		case "onced-outcome":
			response["outcome"] = h.Value
		}
	}
	var got map[string]any
	decode(s.t, wire.EncodeRecord(record), &got)
	got["response"] = response
	for name, want := range c.Record {
		if !reflect.DeepEqual(got[name], want) {
			s.t.Errorf("%s of the record: got %v, want %v", name, got[name], want)
		}
	}
}

func TestRequestsInMemory(t *testing.T) {
	runOperations(t, "requests.json", "memory", clienttest.NewMemoryClient())
}

package clients

import (
	"slices"
	"testing"
)

func TestScanResults(t *testing.T) {
	const batch = `{"results":[{"key":"token","status":201,"token":17},{"status":200,"response":{"status":500,"body":"}\"{\\"},"token":4},{"status":503}]}`
	if got, want := scanResults(nil, []byte(batch), 2), []result{{201, 17}, {200, 4}, {503, 0}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for n := range len(batch) {
		scanResults(nil, []byte(batch[:n]), 2) // must not panic
	}
}

package store

import (
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// TestSending verifies that Sending returns true during a transfer, and for as long after it.
func TestSending(t *testing.T) {
	d := mustOpen(t, t.TempDir())
	fill(t, d.Table(), 1, 10)
	id, err := take(d, 10, 1)
	if err != nil {
		t.Fatal(err)
	}
	if d.Snapshots().Sending() {
		t.Error("Sending() = true without a transfer")
	}
	_, r, err := d.Snapshots().Open(id)
	if err != nil {
		t.Fatal(err)
	}
	if !d.Snapshots().Sending() {
		t.Error("Sending() = false during a transfer")
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if d.Snapshots().transfer.open != 0 {
		t.Error("a transfer is open after the stream was closed")
	}

	testenv.InVirtualTime(t, func(t *testing.T) {
		var s transfers
		expect := func(want bool) {
			t.Helper()
			if got := s.active(); got != want {
				t.Errorf("sending: %v, expected %v", got, want)
			}
		}
		long := s.begin()
		time.Sleep(50 * time.Second)
		short := s.begin()
		time.Sleep(10 * time.Second)
		long() // took a minute
		expect(true)
		short()
		short() // closed twice
		time.Sleep(59 * time.Second)
		expect(true)
		time.Sleep(time.Second)
		expect(false)
		if s.open != 0 {
			t.Errorf("%d are open", s.open)
		}
	})
}

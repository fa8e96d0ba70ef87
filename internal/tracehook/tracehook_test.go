package tracehook

import "testing"

func TestOffDoesNotAllocate(t *testing.T) {
	ctx := t.Context()
	if n := testing.AllocsPerRun(100, func() { ctx = With(ctx, From(ctx)) }); n != 0 {
		t.Errorf("%g allocations, want 0", n)
	}
}

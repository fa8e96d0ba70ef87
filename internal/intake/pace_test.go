package intake

import (
	"context"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestRestsAndPause(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		start, scan := time.Now(), StartScan()
		for _, work := range []time.Duration{time.Second, 2 * time.Second} {
			time.Sleep(work)
			scan.Rest(t.Context())
		}
		time.Sleep(time.Second)
		if took := time.Since(start); took != 16*time.Second {
			t.Errorf("the scan took %s, want 4s of work and 12s of rest", took)
		}
		if pause := scan.Pause(10); pause != 28*time.Second {
			t.Errorf("got a pause of %s, want 40s less the 12s of rest", pause)
		}
	})
}

func TestRestEndsWithContext(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		start, scan := time.Now(), StartScan()
		time.Sleep(time.Second)
		scan.Rest(ctx)
		if took := time.Since(start); took != 2*time.Second {
			t.Errorf("the rest ended after %s, want 2s", took)
		}
	})
}

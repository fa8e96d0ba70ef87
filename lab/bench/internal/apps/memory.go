package apps

import (
	"context"
	"fmt"
	"io"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/bench/system"
)

const memorySteps = 20

// WatchMemory sends requests to an application with onced's middleware, and writes its memory to w along the way.
func WatchMemory(ctx context.Context, w io.Writer, name string, requests, callers int, o Options) error {
	s := &setup{Options: o, name: name}
	defer s.close()
	if err := s.startCluster(ctx, ""); err != nil {
		return err
	}
	v, err := s.startMiddleware(ctx, current, root())
	if err != nil {
		return err
	}
	s.Progress.Begin(name, "requests")
	for v.sent < requests {
		sent := v.sent
		step := harness.LoadOptions{
			Callers:  callers,
			Count:    min(max(requests/memorySteps, 1), requests-sent),
			Progress: func(done int) { s.Progress.Step(sent+done, requests) },
		}
		if err := v.exercise(ctx, step); err != nil {
			return err
		}
		usage, err := system.UsageOf(v.shop.worker)
		if err != nil {
			return err
		}
		s.Progress.Finish()
		fmt.Fprintf(w, "%s after %9s requests: %.1f MiB resident\n", name, terminal.Thousands(v.sent), float64(usage.Resident)/(1<<20))
	}
	return v.verifyRetries()
}

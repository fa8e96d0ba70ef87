// Package apps measures what protection costs an application. It runs the small shop of the directory shop in several
// variants: bare, with Redis, with onced's middleware, and behind the gateway. docs/internals/benchmark.md describes the
// method. It also compares the CPU time of each of the [Features] with that of a peer.
//
// All variants of an application keep running, so that they stay warm, but only one receives requests at a time. A wrong
// response or a wrong number of charges ends the measurement with an error.
package apps

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/report"
)

// Gateway is the name of the bare Express application behind the gateway.
const Gateway = "gateway"

// Names lists the applications.
var Names = []string{"express", "fastapi", "flask", Wrapper, Gateway}

// lightLoad is the load with which the gateway is measured.
var lightLoad = harness.LoadOptions{Callers: 1, Rate: 100}

// Options describe a measurement.
type Options struct {
	Onced    string        // path of the onced command
	Dir      string        // empty directory for data and logs
	Disks    *disks.Pool   // for the data of the nodes, or nil; the caller unmounts them
	Nodes    int           // size of the cluster
	Baseline string        // source tree whose clients are measured too, or ""
	Callers  []int         // numbers of concurrent callers
	Runs     int           // number of samples for each figure
	Duration time.Duration // how long a run measures each variant
	WarmUp   int           // number of requests before the first run; 0 selects that of the framework
	Builds   *Builds       // for the applications in Go and Java
	Progress *terminal.Bar
}

// Compare measures all variants of an application.
func Compare(ctx context.Context, name string, o Options) (*report.Report, error) {
	s := &setup{Options: o, name: name}
	defer s.close()
	variants, err := s.startVariants(ctx)
	if err != nil {
		return nil, err
	}
	r := &report.Report{Info: []string{strings.Join(variants[0].shop.versions, ", ")}}
	for _, v := range variants {
		r.Systems = append(r.Systems, v.name)
		if err := s.warmUp(ctx, v); err != nil {
			return nil, err
		}
	}
	if name == Gateway {
		return r, s.compare(ctx, r, fmt.Sprintf("%g requests per second", lightLoad.Rate), variants, lightLoad)
	}
	for _, callers := range o.Callers {
		title := fmt.Sprintf("Concurrency %d", callers)
		if err := s.compare(ctx, r, title, variants, harness.LoadOptions{Callers: callers}); err != nil {
			return nil, err
		}
	}
	return r, nil
}

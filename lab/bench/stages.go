package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/pprof/profile"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

const busiestStageName = "Busiest serial stage of the leader, CPU time per pair"

// profileDuration returns how long the stages workload profiles the leader.
func (o options) profileDuration() time.Duration {
	return min(max(o.short.Truncate(time.Second), time.Second), time.Minute)
}

// stages measures the CPU time of the work that the leader cannot spread over its cores.
func (r *workloadRun) stages(ctx context.Context) error {
	leader, err := r.system.Cluster.WaitLeader(ctx)
	if err != nil {
		return err
	}
	url := "http://" + leader.API + "/debug/pprof/"
	idle, err := download(ctx, url+"goroutine")
	if err != nil {
		return err
	}
	addPurges := r.countPurges(ctx, leader)
	var cpu, busy *profile.Profile
	var cpuErr, busyErr error
	var profiling sync.WaitGroup
	duration := r.profileDuration()
	profiling.Go(func() { cpu, cpuErr = download(ctx, fmt.Sprintf("%sprofile?seconds=%.0f", url, duration.Seconds())) })
	profiling.Go(func() {
		harness.Sleep(ctx, duration/2)
		busy, busyErr = download(ctx, url+"goroutine")
	})
	keys := r.expiring(clients.NewKeys(responseBytes), duration)
	result, err := r.run(ctx, harness.LoadOptions{Callers: batchCallers, Duration: duration}, keys.Batch)
	profiling.Wait()
	if err := cmp.Or(err, cpuErr, busyErr); err != nil {
		return err
	}
	if r.system.Cluster.Leader(ctx) != leader {
		return errors.New("the leader changed during the profile")
	}
	pairs := batchedKeys(result) * min(float64(cpu.DurationNanos)/float64(result.Elapsed), 1)
	stages := serialStages(byRoot(cpu), byRoot(idle), byRoot(busy), int64(len(r.system.Cluster.Nodes)-1))
	if len(stages) == 0 {
		return errors.New("the profile has no samples of a serial stage")
	}
	busiest := 0.0
	for _, name := range slices.Sorted(maps.Keys(stages)) {
		perPair := float64(stages[name].Microseconds()) / pairs
		if busiest = max(busiest, perPair); perPair >= 0.2 {
			r.add(report.Metric{Name: "Serial stage: " + name + ", CPU time per pair", Unit: "µs"}, perPair)
		}
	}
	r.add(report.Metric{Name: busiestStageName, Unit: "µs"}, busiest)
	r.addExpired("Serial stages", batchedKeys(result), result, keys.Retention(0))
	return errors.Join(addPurges("Serial stages", batchedKeys(result)), r.saveProfile(cpu))
}

// saveProfile keeps the profile of the latest run, for go tool pprof.
func (r *workloadRun) saveProfile(p *profile.Profile) error {
	var b bytes.Buffer
	if err := cmp.Or(p.Write(&b), os.MkdirAll(r.out, 0o755)); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(r.out, r.name+"-leader.pprof"), b.Bytes(), 0o644)
}

// download returns a profile. Older builds of onced have none.
func download(ctx context.Context, url string) (*profile.Profile, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		return profile.Parse(response.Body)
	case http.StatusNotFound:
		return nil, errors.ErrUnsupported
	}
	return nil, fmt.Errorf("%s: status %d", url, response.StatusCode)
}

// byRoot adds up a profile by the function in which each goroutine starts. The sums are nanoseconds in a CPU profile,
// and numbers of goroutines in a goroutine profile.
func byRoot(p *profile.Profile) map[string]int64 {
	sums := map[string]int64{}
	for _, s := range p.Sample {
		sums[rootOf(s)] += s.Value[len(s.Value)-1]
	}
	return sums
}

// launcher matches the functions that only start the work of a goroutine.
var launcher = regexp.MustCompile(`^(runtime\.goexit|pprof\.Do|sync\.\(\*WaitGroup\)\.Go\.|raft\.\(\*raftState\)\.goFunc\.)|-fm$|\.gowrap\d+$`)

func rootOf(s *profile.Sample) string {
	for _, location := range slices.Backward(s.Location) {
		for _, line := range slices.Backward(location.Line) {
			if name := path.Base(strings.Replace(line.Function.Name, "pebble/v2.", "pebble.", 1)); !launcher.MatchString(name) {
				return name
			}
		}
	}
	return ""
}

// flushRoot starts a goroutine for each flush of the table, but only one runs at a time.
const flushRoot = "pebble.(*DB).flush"

// stageNames describes the known stages. Any other one has the name of its function.
var stageNames = map[string]string{
	"raft.(*Raft).runFSM":                     "applying entries",
	"raft.(*Raft).run":                        "Raft's leader loop with the log's writes",
	"raft.(*Raft).startStopReplication.func1": "replication to one follower",
	"propose.(*Proposer).run":                 "proposer",
	flushRoot:                                 "flushing the table",
}

// serialStages returns the CPU time of one goroutine of each stage. A stage is a function whose number of goroutines
// is the same with and without load, and is one, or one for each follower. Compactions run in parallel, but their
// number can be the same by chance.
func serialStages(cpu, idle, busy map[string]int64, followers int64) map[string]time.Duration {
	stages := map[string]time.Duration{}
	for root, nanoseconds := range cpu {
		n := idle[root]
		if root == flushRoot {
			n = 1
		} else if n != busy[root] || n != 1 && n != followers || root == "pebble.(*DB).compact" {
			continue
		}
		stages[cmp.Or(stageNames[root], "`"+root+"`")] = time.Duration(nanoseconds / n)
	}
	return stages
}

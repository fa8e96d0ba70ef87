package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/importer"
	"github.com/onced/onced/internal/progress"
	"github.com/onced/onced/internal/wire"
)

// importFlags are the flags of all sources.
type importFlags struct {
	DryRun      bool   `xor:"mode" help:"Read all entries and show how some of them are understood. It does not use the cluster."`
	Resume      bool   `xor:"mode" help:"Continue an interrupted import instead of starting at the beginning."`
	StateFile   string `default:"onced-import.json" placeholder:"FILE" help:"Where the import saves its position until it has ended (${default})."`
	AllFailures bool   `help:"Show every entry that fails, instead of the first 20."`
	clusterFlags
}

const (
	shownFailures   = 20
	samplesPerState = 3
)

// run imports a source and closes it. errEmpty is the error for a source without entries, or nil. options must be the same to resume.
func (c *importFlags) run(a *app, source importer.Source, errEmpty error, options ...string) error {
	defer source.Close()
	job := &importer.Import{Source: source, State: &importer.State{}}
	if !c.DryRun {
		cluster, clusterID, err := c.transferClient(a)
		if err != nil {
			return err
		}
		defer cluster.Close(a.ctx)
		job.Cluster, job.State = cluster, importer.NewState(c.StateFile, append(options, c.Tenant, clusterID, source.Version())...)
		if err := c.prepare(a, job); err != nil {
			return refusal{err}
		}
	}
	samples, err := c.runWithProgress(a, job)
	if err != nil && a.ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	switch {
	case err != nil && job.State.Position != "":
		return fmt.Errorf("%w; the import is incomplete: to continue, repeat the command with --resume", err)
	case err != nil:
		return err
	case job.State.Read == 0 && errEmpty != nil:
		return errEmpty
	case job.State.Read == job.State.Skipped && errEmpty != nil:
		return errors.New("no route of the gateway protects any of the entries; check the routes in --config; if you expect this, set --allow-empty")
	}
	if redis, ok := source.(*importer.Redis); ok {
		warnOfOtherKeys(a.stderr, redis, job.State.Read)
	}
	if err := c.report(a.stdout, job.State, samples); err != nil || job.State.Failed == 0 {
		return err
	}
	return fmt.Errorf("%s of the entries failed, and their retries could run again; fix the causes, and repeat the command from the beginning",
		progress.Thousands(job.State.Failed))
}

// warnOfOtherKeys reports the keys that the import did not read. The number is an estimate, because keys are added and
// expire during the import.
func warnOfOtherKeys(w io.Writer, source *importer.Redis, read int) {
	const advice = "if any of them are idempotency keys, import them with --match or --pattern"
	if size, err := source.Size(); err != nil {
		fmt.Fprintf(w, "warning: keys that do not match %s were not read; %s\n", source.Match, advice)
	} else if size > read {
		fmt.Fprintf(w, "warning: about %s of the %s keys did not match %s; %s\n", progress.Thousands(size-read), progress.Thousands(size), source.Match, advice)
	}
}

// prepare verifies that the cluster accepts imports, and loads or creates the file of the state.
func (c *importFlags) prepare(a *app, job *importer.Import) error {
	if _, err := job.Cluster.Import(a.ctx, onced.ImportRequest{}); err != nil {
		return explainOldNode(err)
	}
	if c.Resume {
		if err := job.State.Load(); err != nil {
			return fmt.Errorf("cannot resume: %w; repeat the command without --resume, which is always safe", err)
		}
	}
	if err := job.State.Save(); err != nil {
		return fmt.Errorf("--state-file: %w", err)
	}
	return nil
}

// runWithProgress runs an import, and shows its progress and its failures. For a dry run, it returns some entries.
func (c *importFlags) runWithProgress(a *app, job *importer.Import) (samples []importer.Entry, _ error) {
	bar := progress.New(a.stderr)
	bar.Begin("import", "entries")
	defer bar.Finish()
	failures, sampled := 0, map[onced.State]int{}
	job.Progress = func(done float64) {
		bar.Show(done, fmt.Sprintf("%.0f%%, %s read", 100*done, progress.Thousands(job.State.Read)))
	}
	job.Failed = func(e importer.Entry, err error) {
		if failures++; failures <= shownFailures || c.AllFailures {
			bar.Printf("failed: %s: %v", e.Name, err)
		} else if failures == shownFailures+1 {
			bar.Printf("more entries fail; --all-failures shows them")
		}
	}
	job.Understood = func(e importer.Entry) {
		if c.DryRun && sampled[e.Item.State] < samplesPerState {
			sampled[e.Item.State]++
			samples = append(samples, e)
		}
	}
	err := job.Run(a.ctx)
	slices.SortStableFunc(samples, func(a, b importer.Entry) int { return cmp.Compare(a.Item.State, b.Item.State) })
	return samples, err
}

func (c *importFlags) report(w io.Writer, s *importer.State, samples []importer.Entry) error {
	if c.json() {
		items := map[string]json.RawMessage{}
		for _, e := range samples {
			items[e.Name] = wire.EncodeItem(e.Item)
		}
		return json.NewEncoder(w).Encode(struct {
			importer.Counts
			Samples map[string]json.RawMessage `json:"samples,omitempty"`
		}{s.Counts, items})
	}
	for _, e := range samples {
		fmt.Fprintf(w, "%s\n  tenant %s, scope %q, key %q\n  %s\n", e.Name, e.Item.Tenant, e.Item.Scope, e.Item.Key, describeItem(e.Item))
	}
	n := progress.Thousands
	if s.Skipped > 0 {
		fmt.Fprintf(w, "Skipped %s of the entries, because no route protects their requests.\n", n(s.Skipped))
	}
	if c.DryRun {
		fmt.Fprintf(w, "%s read: %s with a result, %s unknown, %s expired, %s failed. This dry run changed nothing.\n",
			n(s.Read), n(s.Read-s.Unknown-s.Expired-s.Skipped-s.Failed), n(s.Unknown), n(s.Expired), n(s.Failed))
		return nil
	}
	fmt.Fprintf(w, "%s read: %s added, %s updated, %s already present, %s expired, %s failed.\n",
		n(s.Read), n(s.Added), n(s.Updated), n(s.Present), n(s.Expired), n(s.Failed))
	if s.Unknown > 0 {
		fmt.Fprintf(w, "%s had no result. To list the unknown keys of all imports: onced keys list --all-tenants --state unknown\n", n(s.Unknown))
	}
	if c.Resume {
		fmt.Fprintf(w, "If the source has changed since %s, import it again without --resume.\n", s.StartedAt.UTC().Format(time.RFC3339))
	}
	return nil
}

// describeItem describes what a retry will receive, and for how long.
func describeItem(item onced.Item) string {
	kept := "for " + wire.FormatDuration(cmp.Or(item.Retention, onced.DefaultRetention).Round(time.Second))
	if item.ExpiresAt != 0 {
		kept = "until " + item.ExpiresAt.Time().Format(time.RFC3339)
	} else if item.Value != nil && item.Retention == 0 {
		kept = "forever"
	}
	switch {
	case item.Value != nil && item.State == onced.StateUnknown:
		return fmt.Sprintf("marker in database %s, kept %s: %#.100q", item.Scope, kept, *item.Value)
	case item.Value != nil:
		return fmt.Sprintf("value in database %s, kept %s: %#.100q", item.Scope, kept, *item.Value)
	case item.Response != nil:
		return fmt.Sprintf("completed, kept %s: status %d, body %#.100q", kept, item.Response.Status, item.Response.Body)
	case item.State == onced.StateUnknown:
		return "unknown: retries are refused until the key is settled"
	}
	return "expired: retries are refused until the tombstone ends"
}

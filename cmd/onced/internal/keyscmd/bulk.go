package keyscmd

import (
	"context"
	"fmt"
	"sync"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/terminal"
)

// This file changes many records, and says what has become of each.

// maxChanges limits the calls in flight. After this many errors, the command stops.
const maxChanges = 16

// errNotTried has a code, because any other error would count as a call without a result.
var errNotTried = onced.Problemf(onced.CodeInvalidRequest, "the command stopped before this key")

// bulkChange makes the same change to many records. It names each key for which no node has confirmed the change.
type bulkChange struct {
	verb, doing, done string // such as settle, settling, and settled

	mu        sync.Mutex
	bar       *terminal.Bar
	confirmed int
	changed   int // by someone else, since the records were selected
	failed    int
	unknown   int // the call had no result, but may have taken effect
}

// run calls change for each record, and prints the numbers. It returns an error if a key is left to do.
func (b *bulkChange) run(ctx context.Context, a *cli.App, asJSON bool, records []onced.Record, change func(onced.Record) (onced.Record, error)) error {
	b.bar = terminal.NewBar(a.Stderr)
	b.bar.Begin(b.doing, "keys")
	var running sync.WaitGroup
	free := make(chan struct{}, maxChanges)
	for _, r := range records {
		free <- struct{}{}
		if ctx.Err() != nil || b.hasGivenUp() {
			b.add(r.ID, errNotTried, len(records))
			<-free
			continue
		}
		running.Go(func() {
			_, err := change(r)
			b.add(r.ID, err, len(records))
			<-free
		})
	}
	running.Wait()
	b.bar.Finish()
	var unknown string
	if asJSON {
		if b.unknown > 0 {
			unknown = fmt.Sprintf(`,"unknown":%d`, b.unknown)
		}
		_, err := fmt.Fprintf(a.Stdout, `{%q:%d,"changed":%d,"failed":%d%s}`+"\n", b.done, b.confirmed, b.changed, b.failed, unknown)
		if err != nil {
			return err
		}
	} else {
		if b.unknown > 0 {
			unknown = ", " + terminal.Thousands(b.unknown) + " not known"
		}
		fmt.Fprintf(a.Stdout, "\n%s %s, %s changed in the meantime, %s failed%s\n",
			terminal.Thousands(b.confirmed), b.done, terminal.Thousands(b.changed), terminal.Thousands(b.failed), unknown)
	}
	switch {
	case b.unknown > 0:
		return fmt.Errorf("%s may or may not be %s; run the command again", english.Plural(b.unknown, "key", ""), b.done)
	case b.failed > 0:
		return fmt.Errorf("%s could not be %s; fix the errors above, and run the command again", english.Plural(b.failed, "key", ""), b.done)
	}
	return nil
}

func (b *bulkChange) hasGivenUp() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.failed+b.unknown >= maxChanges
}

// add counts the result of a call.
func (b *bulkChange) add(id onced.ID, err error, total int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch onced.CodeOf(err) {
	case "":
		b.confirmed++
	case onced.CodeStaleToken, onced.CodeAlreadyCompleted, onced.CodeKeyNotFound, onced.CodeRequestInProgress:
		b.changed++
		b.bar.Printf("skipped %s, because it has changed: %s", keyName(id), cli.ErrorLine(err))
	case onced.CodeUnavailable:
		b.unknown++
		b.bar.Printf("it is not known whether %s was %s: %s", keyName(id), b.done, cli.ErrorLine(err))
	default:
		b.failed++
		b.bar.Printf("could not %s %s: %s", b.verb, keyName(id), cli.ErrorLine(err))
	}
	b.bar.Step(b.confirmed+b.changed+b.failed+b.unknown, total)
}

func keyName(id onced.ID) string {
	return cli.Printable(string(id.Key)) + " of " + cli.Printable(id.Tenant)
}

// explainLost says what to do if the error of a change leaves it open whether that has taken effect.
func explainLost(err error) error {
	if onced.CodeOf(err) != onced.CodeUnavailable {
		return err
	}
	return fmt.Errorf("the change may have taken effect; to find out, run the command again: %w", err)
}

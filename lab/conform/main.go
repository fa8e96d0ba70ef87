// Command conform tests a client of onced, in any language, against the rules of docs/write-a-client.md.
//
// Each scenario sends jobs to drivers, which are small programs around the client. The client calls real
// nodes through proxies that lose and delay calls, and its work is a charge at a provider with a ledger.
// The ledger decides whether money went wrong. The recorded calls name the rule, and show the faults that
// the ledger cannot see. A verdict that a slow machine could have caused counts only if it recurs with
// longer time limits.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

const usage = `Usage: go run ./lab/conform [-concurrent] [-run REGEXP] COMMAND [ARG...]

Test a client against real nodes, and name the rules of docs/write-a-client.md that it breaks.
The nodes are built from this checkout, unless ONCED_BINARY is set. For example:

  go run ./lab/conform php examples/php/driver.php

  -concurrent   Also run the scenarios with concurrent calls in one client.
  -run REGEXP   Run only the scenarios whose names match.

COMMAND starts a driver. Several drivers run at once, with ONCED_NODES, ONCED_TOKEN, and
ONCED_CLUSTER_ID set. For each line on stdin, a driver calls its client's once one time:

  {"key": "k", "request": "text", "account": "a", "timeout": 2, "work": URL,
   "lookup": URL, "order": "A-1", "order_lookup": URL}

  account   The account, or null.
  timeout   The work's time limit in seconds. A client that renews also uses it as its lease.
  work      POST to it without a body. 200 has the result, which is a decline if its "declined"
            is true. 429 means "not executed". Any other status is a failure of the provider.
  lookup    Unless it is null, GET it to look the key up. 200 has the result, 404 means "not
            found", and any other status is a failure. It does not check the account.
  order     Unless it is null, the call pays this order, with proof. GET order_lookup to look it
            up. 200 has {"status": "paid"}, "unpaid", or "pending". Any other response is a failure.

The driver then prints one of these lines, and flushes stdout. Its logs belong on stderr.

  {"result": OBJECT}
  {"code": "...", "retry": "..."}   for an error of onced
  {"error": "text"}                 for any other error, such as the work's own

With -concurrent, a line can also be an array of jobs. The driver runs them at the same time with
one client, and prints a line for each, in the order of the array. If the client combines calls
with POST /v1/batch, the faults hit such a batch.

Scenarios:
`

// patience leaves time for a lease of one minute.
const patience = 2 * time.Minute

var errFailed = errors.New("the client has failed the test")

func main() {
	flag.Usage = func() {
		fmt.Fprint(os.Stderr, usage)
		for _, s := range scenarios {
			fmt.Fprintf(os.Stderr, "  %-25s %s\n", s.name, s.story)
		}
	}
	filter := regexp.MustCompile("")
	flag.TextVar(filter, "run", filter, "")
	isConcurrent := flag.Bool("concurrent", false, "")
	if flag.Parse(); flag.NArg() == 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // A closed stdout must not prevent the cleanup.
	dir, err := os.MkdirTemp("", "onced-conform-")
	if err == nil {
		os.Setenv("TMPDIR", dir) // Killed processes cannot remove their own files.
		l := &lab{command: flag.Args(), dir: dir, patience: patience, isConcurrent: *isConcurrent}
		err = errors.Join(l.test(ctx, filter, os.Stdout), os.RemoveAll(dir))
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "conform:", err)
		os.Exit(1)
	}
}

// test runs the scenarios that match filter. It returns errFailed if one of them fails.
func (l *lab) test(ctx context.Context, filter *regexp.Regexp, out io.Writer) error {
	chosen := slices.DeleteFunc(slices.Clone(scenarios), func(s scenario) bool { return !filter.MatchString(s.name) })
	if len(chosen) == 0 {
		return fmt.Errorf("no scenario matches %q; -h lists them", filter)
	}
	if !l.isConcurrent {
		chosen = slices.DeleteFunc(chosen, func(s scenario) bool { return s.options&concurrent != 0 })
	}
	if len(chosen) == 0 {
		return fmt.Errorf("the scenarios that match %q need -concurrent", filter)
	}
	if _, err := exec.LookPath(l.command[0]); err != nil {
		return fmt.Errorf("the driver cannot be started: %w", err)
	}
	fmt.Fprintln(out, "Starting the nodes. Their first build can take a few minutes.")
	defer l.close()
	if err := l.start(ctx); err != nil {
		return err
	}
	began, total := time.Now(), len(chosen)
	var failed []*trial
	for len(chosen) > 0 && ctx.Err() == nil {
		count := 1
		for count < len(chosen) && !chosen[0].runsAlone() && !chosen[count].runsAlone() {
			count++
		}
		failed = append(failed, l.runTogether(ctx, chosen[:count], out)...)
		chosen = chosen[count:]
		if len(failed) > 0 && failed[0].name == "plain" && failed[0].verdict != nil {
			break // All other scenarios would fail for the same reason.
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	report(out, failed)
	fmt.Fprintf(out, "\n%d passed, %d failed, %d not run, in %.0f seconds\n",
		total-len(failed)-len(chosen), len(failed), len(chosen), time.Since(began).Seconds())
	if len(failed) > 0 {
		return errFailed
	}
	return nil
}

// runTogether runs scenarios side by side, and prints their progress.
func (l *lab) runTogether(ctx context.Context, group []scenario, out io.Writer) (failed []*trial) {
	var running []string
	ended := make(chan *trial)
	for _, s := range group {
		running = append(running, s.name)
		go func() { ended <- l.run(ctx, s) }()
	}
	for len(running) > 0 {
		select {
		case t := <-ended:
			running = slices.DeleteFunc(running, func(name string) bool { return name == t.name })
			status := "ok  "
			if t.verdict != nil || len(t.findings) > 0 {
				status, failed = "FAIL", append(failed, t)
			}
			if ctx.Err() == nil {
				fmt.Fprintln(out, status, t.name)
			}
		case <-time.After(10 * time.Second):
			fmt.Fprintf(out, "     %d still running, such as %s\n", len(running), running[0])
		}
	}
	return failed
}

// report explains the failures. It shows the calls only once for a finding that has done no harm.
func report(out io.Writer, failed []*trial) {
	shown := map[string]bool{}
	for _, t := range failed {
		fmt.Fprintf(out, "\n--- %s: %s\n", t.name, t.story)
		faults, isNew := t.findings, t.verdict != nil
		if t.verdict != nil {
			faults = append([]*fault{t.verdict}, faults...)
		}
		for i, f := range faults {
			fmt.Fprintln(out, f.text)
			if i == len(faults)-1 || faults[i+1].rule != f.rule {
				fmt.Fprintln(out, f.rule)
			}
			isNew, shown[f.text] = isNew || !shown[f.text], true
		}
		if isNew {
			printTail(out, "The last calls:", t.describeCalls())
			printTail(out, "The driver's stderr:", t.stderr)
		}
	}
}

func printTail(out io.Writer, title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintln(out, title)
	}
	for _, line := range lines[max(0, len(lines)-16):] {
		fmt.Fprintf(out, "  %.400s\n", strings.TrimRight(line, "\r\n "))
	}
}

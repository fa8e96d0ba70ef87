package fsm_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

var update = flag.Bool("update", false, "write the current results to testdata")

// TestTranscripts runs the scripts in testdata/*.txt. Each line contains a time, a command, and its
// arguments. The following line, which starts with "> ", is the expected result.
func TestTranscripts(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("testdata has no transcripts")
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := transcript(t, string(want))
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			} else if diff := cmp.Diff(string(want), got); diff != "" {
				t.Errorf("results differ (-want +got):\n%s", diff)
			}
		})
	}
}

// transcript returns the script with its current results.
func transcript(t *testing.T, script string) string {
	s := &session{table: fsmtest.NewTable()}
	var out strings.Builder
	for line := range strings.Lines(script) {
		if strings.HasPrefix(line, "> ") {
			continue
		}
		out.WriteString(line)
		if !strings.HasPrefix(line, "#") {
			fmt.Fprintf(&out, "> %s\n", s.run(t, strings.Fields(line)))
		}
	}
	return out.String()
}

type session struct {
	table *fsmtest.Table
	index uint64
}

func (s *session) run(t *testing.T, words []string) string {
	if words[1] == "pay" {
		return s.pay(t, words)
	}
	now := parseMillis(t, words[0])
	args := arguments{t, map[string]string{}}
	for _, w := range words[2:] {
		name, value, ok := strings.Cut(w, "=")
		if !ok && args.values["key"] == "" {
			name, value = "key", w
		}
		if row, _ := s.table.Row(testID(strings.TrimPrefix(value, "@"))); strings.HasPrefix(value, "@") { // the token of that key
			value = fmt.Sprint(row.Token)
		} else if value == "last" {
			value = fmt.Sprint(s.table.Meta().LastToken)
		}
		args.values[name] = value
	}
	id := testID(args.values["key"])
	id.Scope = args.values["scope"]
	if args.has("tenant") {
		id.Tenant = args.values["tenant"]
	}
	if operation, name, ok := strings.Cut(args.values["key"], "/"); ok { // a step, whose operation has the fingerprint ""
		id = onced.ID{Tenant: id.Tenant, Scope: onced.StepScope, Key: stored.StepKey(stored.StepSeed(testID(operation), ""), name)}
	}
	if out, ok := s.inspect(words[1], id, now); ok {
		return out
	}
	if words[1] == "get" {
		row, _ := s.table.Row(id)
		return describe(row, now)
	}
	if words[1] == "decisions" {
		return s.decisions()
	}
	c := args.command(words[1], id)
	c.NotAfterMs = args.millis("not_after", 0)
	if args.values["who"] == "" { // Decisions use up tokens, which would make most scripts harder to read.
		c.Decision = nil
	}
	s.index++
	level := uint32(fsm.Version)
	if args.has("level") {
		level = uint32(args.number("level"))
	}
	results, err := fsm.Apply(s.table, s.index, &command.Entry{Version: level, StampMs: now, Commands: []*command.Command{c}})
	if err != nil {
		return "FATAL " + err.Error()
	}
	if _, err := fsm.DecodeResult(fsm.EncodeResult(results[0])); err != nil {
		t.Errorf("%s: the result cannot reach its caller: %v", words, err)
	}
	out := results[0].Outcome.String()
	switch r := results[0]; {
	case r.Outcome == fsm.OutcomeAsk || r.Outcome == fsm.OutcomeAskOrder:
		out += fmt.Sprintf(": token=%d within=%v", fsm.QuestionOf(id, r.Row).Token, fsm.QuestionOf(id, r.Row).Within)
	case r.Outcome >= fsm.OutcomeLookingUp || r.Outcome == fsm.OutcomeUnknown && r.Row.Extra != nil && r.Row.StateAt(r.Now) == onced.StateUnknown:
		_, err := fsm.ReserveResult(id, r)
		p := onced.AsProblem(err)
		out += fmt.Sprintf(": %s %s", p.Code, p.Advice())
	case r.Row != nil && r.Row.Phase != fsm.PhaseFree:
		out += ": " + describe(r.Row, r.Now)
	}
	return out
}

// decisions describes all decisions, the newest first.
func (s *session) decisions() string {
	all := s.table.Decisions()
	out := []string{fmt.Sprint(len(all))}
	for _, d := range all {
		at := time.Duration(d.At) * time.Millisecond
		out = append(out, fmt.Sprintf("%v %s %s %s attempt=%d: %s", at, d.Who, d.Action, d.Key, d.Attempt, d.Reason))
	}
	return strings.Join(out, "; ")
}

func testID(key string) onced.ID { return onced.ID{Tenant: "t", Key: onced.Key(key)} }

func parseMillis(t *testing.T, s string) int64 {
	d, err := time.ParseDuration(s)
	if err != nil {
		t.Fatal(err)
	}
	return d.Milliseconds()
}

type arguments struct {
	t      *testing.T
	values map[string]string
}

func (a arguments) millis(name string, otherwise int64) int64 {
	if a.values[name] == "" {
		return otherwise
	}
	return parseMillis(a.t, a.values[name])
}

func (a arguments) number(name string) uint64 {
	n, _ := strconv.ParseUint(a.values[name], 10, 64)
	return n
}

func (a arguments) duration(name string) time.Duration {
	return time.Duration(a.millis(name, 0)) * time.Millisecond
}

func (a arguments) command(name string, id onced.ID) *command.Command {
	token := onced.Token(a.number("token"))
	var response *onced.Response
	if body, ok := a.values["response"]; ok {
		response = a.responseWith(body)
	}
	_, force := a.values["force"]
	who, reason := a.values["who"], a.values["reason"]
	switch name {
	case "reserve":
		r := onced.ReserveRequest{ID: id, Fingerprint: a.values["fp"], Owner: a.values["owner"], Lease: a.duration("lease"),
			Retention: time.Duration(a.millis("retention", 3_600_000)) * time.Millisecond, Tombstone: a.duration("tombstone"),
			Takeover: onced.Token(a.number("takeover")), MaxKeys: int64(a.number("max_keys"))}
		if a.values["on_lapse"] == "retry" {
			r.OnLapse = onced.Retry
		}
		a.addLookupAndSteps(&r)
		a.addGuards(&r)
		a.addPayment(&r)
		return fsm.ReserveCommand(r.WithDefaults())
	case "ask":
		return fsm.AskCommand(id, token, a.values["owner"])
	case "answer":
		return fsm.AnswerCommand(onced.AnswerRequest{ID: id, Token: token, Response: response, NotExecuted: a.has("not_found")})
	case "complete":
		return fsm.CompleteCommand(onced.CompleteRequest{ID: id, Token: token, Response: response, Retention: a.duration("retention"), Reason: strings.ReplaceAll(reason, "_", " "), Stop: a.has("stop"), ByLookup: a.has("by_lookup")})
	case "release":
		return fsm.ReleaseCommand(onced.ReleaseRequest{ID: id, Token: token, ByLookup: a.has("by_lookup")})
	case "cancel":
		c := fsm.CancelCommand(id, a.values["owner"])
		c.GetCancel().RememberMs = a.millis("remember", 60_000)
		return c
	case "renew":
		r := onced.RenewRequest{ID: id, Token: token, Lease: a.duration("lease")}
		if checkpoint, ok := a.values["checkpoint"]; ok {
			r.Checkpoint = []byte(checkpoint)
		}
		return fsm.RenewCommand(r)
	case "resolve":
		return fsm.ResolveCommand(onced.ResolveRequest{ID: id, Token: token, Response: response, Force: force, Who: who, Reason: reason, Resume: a.has("resume")})
	case "end_gap":
		return &command.Command{Kind: &command.Command_ChangeRoutes{ChangeRoutes: &command.ChangeRoutes{EndAllGaps: true}}}
	case "forget":
		return fsm.ForgetCommand(onced.ForgetRequest{ID: id, Force: force, Who: who, Reason: reason}, token)
	case "allow":
		return fsm.AllowCommand(onced.AllowRequest{ID: id, Token: token, Who: who, Reason: reason})
	case "check":
		return fsm.CheckCommand(admin.CheckRequest{ID: id, Token: token, Who: who, Reason: reason})
	case "keep":
		return fsm.KeepCommand(id, token)
	case "erase":
		records := []*command.ID{{Tenant: id.Tenant, Scope: id.Scope, Key: []byte(id.Key)}}
		return &command.Command{Kind: &command.Command_Erase{Erase: &command.Erase{Records: records}}}
	case "expire":
		return &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 100}}}
	case "tick":
		return &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}}
	case "init":
		return &command.Command{Kind: &command.Command_InitCluster{InitCluster: &command.InitCluster{ClusterId: a.values["cluster"], FirstToken: uint64(token)}}}
	}
	a.t.Fatalf("unknown command %q", name)
	return nil
}

// describe returns the record in one line.
func describe(row *fsm.Row, now int64) string {
	state := row.StateAt(now)
	if state == onced.StateAbsent {
		return state.String()
	}
	millis := func(v int64) time.Duration { return time.Duration(v) * time.Millisecond }
	s := fmt.Sprintf("%s attempt=%d token=%d owner=%s", state, row.Attempt, row.Token, row.Owner)
	if row.Settled() && row.Due() == 0 {
		s += fmt.Sprintf(" completed=%v", millis(row.CompletedAt))
	} else if row.Settled() {
		s += fmt.Sprintf(" completed=%v until=%v", millis(row.CompletedAt), millis(row.ExpiresAt()))
	} else {
		s += fmt.Sprintf(" lease_until=%v", millis(row.LeaseUntil))
	}
	if row.ReportedUnknownAt != 0 {
		s += fmt.Sprintf(" reported_unknown=%v", millis(row.ReportedUnknownAt))
	}
	if row.Checkpoint != nil {
		s += " checkpoint=" + string(row.Checkpoint)
	}
	if row.Phase == fsm.PhaseCompleted {
		response, err := fsm.DecodeResponse(row.Response)
		if err != nil {
			return err.Error()
		}
		s += fmt.Sprintf(" response=%d:%s", response.Status, response.Body)
	}
	return s + describeStanding(fsm.RecordOf(onced.ID{}, row, now))
}

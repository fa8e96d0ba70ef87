package peer

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/lab/testenv"
)

// recorder is a pipeline that records the messages.
type recorder struct {
	raft.AppendPipeline
	requests []*raft.AppendEntriesRequest
}

func (r *recorder) AppendEntries(args *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	r.requests = append(r.requests, args)
	return nil, nil
}

// TestPipelineSkipsRepetitions checks that entries and new commit indexes are sent immediately, but
// the same commit index only once in repeatEvery.
func TestPipelineSkipsRepetitions(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r := &recorder{}
		p := &pipeline{AppendPipeline: r, maxWait: time.Minute}
		send := func(commit uint64, entries ...*raft.Log) {
			t.Helper()
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{LeaderCommitIndex: commit, Entries: entries}, new(raft.AppendEntriesResponse)); err != nil {
				t.Fatal(err)
			}
		}
		for _, step := range []struct {
			name    string
			wait    time.Duration
			commit  uint64
			entries []*raft.Log
			want    int // the number of messages so far
		}{
			{"first message", 0, 0, nil, 1},
			{"repetition", 0, 0, nil, 1},
			{"new commit index", 0, 4, nil, 2},
			{"repetition", repeatEvery - 1, 4, nil, 2},
			{"entry", 0, 4, []*raft.Log{{Index: 5}}, 3},
			{"repetition without an entry", 0, 4, nil, 3},
			{"another entry", 0, 4, []*raft.Log{{Index: 6}}, 4},
			{"new commit index", 0, 6, nil, 5},
			{"repetition after a while", repeatEvery, 6, nil, 6},
			{"repetition", 0, 6, nil, 6},
		} {
			time.Sleep(step.wait)
			send(step.commit, step.entries...)
			if len(r.requests) != step.want {
				t.Fatalf("%s: got %d messages, want %d", step.name, len(r.requests), step.want)
			}
		}
		if last := r.requests[5]; last.LeaderCommitIndex != 6 || len(last.Entries) != 0 {
			t.Errorf("got the last message %+v", last)
		}
	})
}

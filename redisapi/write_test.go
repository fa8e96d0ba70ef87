package redisapi

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/redistable"
)

// overloadedValues refuses the locks of some keys.
type overloadedValues struct{ redistable.Values }

func (v overloadedValues) WriteValues(ctx context.Context, r redistable.WriteValuesRequest) ([]redistable.ValueResult, error) {
	for key, reason := range map[string]string{"a": onced.RefusedOverload, "b": onced.RefusedDisk, "c": onced.RefusedTablesDiffer, "alone": onced.RefusedNoLeader} {
		refused := intake.RefusedLocks{Problem: onced.AsProblem(intake.Refusal(reason, "refused")), Keys: []string{key}}
		if slices.ContainsFunc(r.Writes, refused.Covers) {
			return nil, refused
		}
	}
	return v.Values.WriteValues(ctx, r)
}

func TestRefusedLockLeavesItsPipelineAlone(t *testing.T) {
	_, addr := start(t, Config{Values: overloadedValues{newKeeper()}})
	c := dial(t, "tcp", addr)
	steps := [][2]string{
		{"SET a running NX", "-TRYAGAIN"},
		{"SET result done", "+OK"},
		{"SET other done", "+OK"},
		{"DEL x other y", ":1"},
		{"SETNX b running", "-OOM"},
		{"SETNX c running", "-OOM"},
		{"SETNX result running", ":0"},
		{"EXPIRE result 9", ":1"},
		{"EXISTS a b result", ":1"},
		{"SETNX alone running", "-TRYAGAIN"},
	}
	var pipeline strings.Builder
	for _, step := range steps {
		pipeline.WriteString(encode(strings.Fields(step[0])...))
	}
	c.send(pipeline.String())
	for _, step := range steps {
		if got := c.reply(); !strings.HasPrefix(got, step[1]) {
			t.Errorf("%s: got %q, want %q", step[0], got, step[1])
		}
	}
}

package redisapi

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
)

// overloadedValues refuses each batch with a lock.
type overloadedValues struct{ onced.Values }

func (v overloadedValues) WriteValues(ctx context.Context, r onced.WriteValuesRequest) ([]onced.ValueResult, error) {
	if slices.ContainsFunc(r.Writes, intake.Locks) {
		return nil, intake.ErrOverloaded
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
		{"SETNX b running", "-TRYAGAIN"},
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

package propose

import (
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

func TestRunningOperationsUseTheHoldersQueue(t *testing.T) {
	lock, result := redistable.ValueWrite{Action: redistable.SetValue, If: redistable.IfAbsent}, redistable.ValueWrite{Action: redistable.SetValue}
	answer := &onced.Payment{}
	answer.Answer.Token = 1
	values := func(writes ...redistable.ValueWrite) *command.Command {
		return fsm.WriteValuesCommand(redistable.WriteValuesRequest{Writes: writes}, "s", 0, 1)
	}
	for name, c := range map[string]struct {
		cmd   *command.Command
		isNew bool
	}{
		"a reserve":              {fsm.ReserveCommand(onced.ReserveRequest{}), true},
		"a named operation":      {fsm.ReserveCommand(onced.ReserveRequest{Operation: &onced.Call{}}), true},
		"a lock":                 {values(lock), true},
		"a step":                 {fsm.ReserveCommand(onced.ReserveRequest{Step: &onced.Step{}}), false},
		"a resume":               {fsm.ReserveCommand(onced.ReserveRequest{Operation: &onced.Call{Resume: 1}}), false},
		"an answer":              {fsm.ReserveCommand(onced.ReserveRequest{Pays: answer}), false},
		"an internal record":     {fsm.ReserveCommand(onced.ReserveRequest{ID: onced.ID{Scope: stored.InternalScope}}), false},
		"a result beside a lock": {values(lock, result), false},
	} {
		var p proposal
		if p.classify(c.cmd); p.isReserve != c.isNew {
			t.Errorf("%s counts against the limit for new work: %t", name, p.isReserve)
		}
	}
}

package fsm

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/onced/onced/fsm/command"
)

// The feature levels of a cluster. The leader writes the cluster's level into each entry as its version.
const (
	BaseLevel = 2  // every release but the first supports this level; see internal/legacy
	Version   = 14 // the highest level that this release supports
)

// LevelError means that a table or a log has a feature level that this release does not support. Its value is that level.
type LevelError uint32

func (e LevelError) Error() string {
	return fmt.Sprintf("cannot downgrade: the cluster has feature level %d, but this release supports only levels up to %d; "+
		"install a newer release", uint32(e), Version)
}

// Unwrap returns ErrUnknownCommand.
func (LevelError) Unwrap() error { return ErrUnknownCommand }

// CheckLevel returns a LevelError unless this release supports a feature level.
func CheckLevel(level uint32) error {
	if level > Version {
		return LevelError(level)
	}
	return nil
}

// These errors mean that the node must stop.
var (
	ErrUnknownCommand  = errors.New("command from a newer release")
	ErrDiverged        = errors.New("this node's table differs from the majority's")
	ErrTokensExhausted = errors.New("no tokens left")
	ErrCorrupt         = errors.New("corrupt data")
)

// DecodeEntry decodes the data of a log entry. The error is ErrUnknownCommand if the entry contains
// anything that this release does not recognize.
func DecodeEntry(data []byte) (*command.Entry, error) {
	e := new(command.Entry)
	if err := proto.Unmarshal(data, e); err != nil {
		return nil, fmt.Errorf("decoding log entry: %w: %w", err, ErrCorrupt)
	}
	if err := CheckLevel(e.Version); err != nil {
		return nil, err
	}
	if len(e.ProtoReflect().GetUnknown()) > 0 {
		return nil, fmt.Errorf("decoding log entry: %w", ErrUnknownCommand)
	}
	for i, c := range e.Commands {
		if c.Kind == nil || len(c.ProtoReflect().GetUnknown()) > 0 {
			return nil, fmt.Errorf("decoding command %d of log entry: %w", i, ErrUnknownCommand)
		}
		if e.Version < 2 {
			dropVersion2(c)
		}
	}
	return e, nil
}

// dropVersion2 removes the fields that were added in version 2. Entries of version 1 can contain them during an upgrade:
// an older leader copies the commands of newer nodes to the log, but older nodes ignore these fields.
func dropVersion2(c *command.Command) {
	if r := c.GetReserve(); r != nil {
		r.Route, r.Request, r.Service, r.TimeoutMs, r.ProbeAfterMs = "", "", "", 0, 0
	}
	if r := c.GetComplete(); r != nil {
		r.Reason = ""
	}
}

// Apply runs the commands of the log entry at index, in order, and returns a result for each. The
// caller must not commit tx after an error.
func Apply(tx Tx, index uint64, e *command.Entry) ([]Result, error) {
	meta := tx.Meta()
	sum := &checksummer{Tx: tx}
	sum.addEntry(meta.History, index, e)
	if e.StampMs >= meta.Clock {
		meta.Clock, meta.Lag = e.StampMs, e.LagMs
	}
	if e.Version > meta.FeatureLevel() {
		meta.RaisedLevel = e.Version
	}
	routes, atRest, apiTokens, memory := meta.Routes, meta.AtRest, meta.APITokens, meta.Memory
	meta.beginGap()
	meta.advanceMemory()
	tx.PutMeta(meta)
	results := make([]Result, len(e.Commands))
	var held heldResponses
	for i, c := range e.Commands {
		var err error
		if results[i], err = Step(sum, index, c); err != nil {
			return nil, fmt.Errorf("applying command %d of entry %d: %w", i, index, err)
		}
		sum.addOutcome(results[i].Outcome)
		results[i] = held.limit(results[i])
	}
	if meta = tx.Meta(); meta.Routes != routes {
		sum.add(meta.Routes.Append(append(sum.buf[:0], 'g')))
	}
	if meta.AtRest != atRest {
		sum.add(meta.AtRest.Append(append(sum.buf[:0], 'p')))
	}
	if meta.APITokens != apiTokens {
		sum.add(meta.APITokens.Append(append(sum.buf[:0], 't')))
	}
	if meta.Memory != memory {
		sum.add(meta.Memory.Append(append(sum.buf[:0], 'y')))
	}
	meta.History = sum.digest.Sum64()
	tx.PutMeta(meta)
	return results, nil
}

// Step runs a single command at the table's current time.
func Step(tx Tx, index uint64, c *command.Command) (Result, error) {
	x := executor{tx, reader{tx, tx.Meta().Clock}}
	if c.NotAfterMs != 0 && x.now > c.NotAfterMs {
		return Result{Outcome: OutcomeLate, Now: x.now}, nil
	}
	if w := c.GetWriteValues(); w != nil {
		values, outcome, err := x.writeValues(w, c.Decision)
		return Result{Outcome: outcome, Values: values, Now: x.now}, err
	}
	if i := c.GetImport(); i != nil {
		if outcome, err := x.importRoutes(i.Routes); outcome != OutcomeDone || err != nil {
			return Result{Outcome: outcome, Now: x.now}, err
		}
		outcomes, err := x.importItems(i)
		return Result{Outcome: OutcomeDone, Values: outcomes, Now: x.now}, err
	}
	row, outcome, err := x.run(index, c)
	return Result{Outcome: outcome, Row: row, Now: x.now}, err
}

// run returns the Row and the Outcome of a command's Result.
func (x executor) run(index uint64, c *command.Command) (*Row, Outcome, error) {
	switch k := c.Kind.(type) {
	case *command.Command_Reserve:
		return x.reserve(k.Reserve)
	case *command.Command_Complete:
		return x.complete(k.Complete)
	case *command.Command_Release:
		return x.release(k.Release)
	case *command.Command_Cancel:
		return x.cancel(k.Cancel)
	case *command.Command_Renew:
		return x.renew(k.Renew)
	case *command.Command_Resolve:
		return x.resolve(k.Resolve, c.Decision)
	case *command.Command_Forget:
		return x.forget(k.Forget, c.Decision)
	case *command.Command_Ask:
		return x.ask(k.Ask)
	case *command.Command_Answer:
		return x.answer(k.Answer)
	case *command.Command_Allow:
		return x.allow(k.Allow, c.Decision)
	case *command.Command_Check:
		return x.check(k.Check, c.Decision)
	case *command.Command_Erase:
		return nil, OutcomeDone, x.erase(k.Erase)
	case *command.Command_Expire:
		return nil, OutcomeDone, x.expire(k.Expire)
	case *command.Command_ChecksumMark:
		x.markChecksum(index)
		return nil, OutcomeDone, nil
	case *command.Command_ChecksumVerdict:
		return nil, OutcomeDone, x.verifyChecksum(k.ChecksumVerdict)
	case *command.Command_InitCluster:
		return nil, OutcomeDone, x.initCluster(k.InitCluster)
	case *command.Command_ChangeRoutes:
		return nil, x.changeRoutes(k.ChangeRoutes), nil
	case *command.Command_UseKey:
		x.useKey(k.UseKey)
		return nil, OutcomeDone, nil
	case *command.Command_ChangeApiTokens:
		if name := k.ChangeApiTokens.AddService; name != "" {
			return nil, OutcomeDone, x.addService(name)
		}
		x.changeAPITokens(k.ChangeApiTokens)
		return nil, OutcomeDone, nil
	case *command.Command_ChangeMemory:
		return nil, OutcomeDone, x.changeMemory(k.ChangeMemory, c.Decision)
	case *command.Command_Tick:
		return nil, OutcomeDone, nil // Apply has advanced the clock.
	}
	return nil, 0, ErrUnknownCommand
}

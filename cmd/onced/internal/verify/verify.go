// Package verify tests the installation of a gateway with a sample request, and says what to change.
//
// [File.Check] judges the configuration. [NewPlan] prepares the requests without sending any, so that a person can
// confirm their effects. [Plan.Run] sends them: operations through the installed gateway, and lookups and one operation
// directly to the service, with [gateway.Trial]. A check never passes for lack of facts: it is skipped.
package verify

import (
	"fmt"
	"slices"
)

// Level is the result of a check.
type Level string

// The values of Level.
const (
	OK      Level = "ok"
	Note    Level = "note"    // it passed, with a choice that is right for only some services
	Skipped Level = "skipped" // it could not run
	Warning Level = "warning" // the protection is incomplete, or the result is in doubt
	Error   Level = "error"   // an operation can run twice, or a client can get a wrong response
)

var levels = []Level{OK, Note, Skipped, Warning, Error}

// Worst returns the worst level of the checks.
func Worst(checks []Check) Level {
	worst := 0
	for _, c := range checks {
		worst = max(worst, slices.Index(levels, c.Level))
	}
	return levels[worst]
}

// Check is the result for one topic. Its texts can contain parts of responses.
type Check struct {
	Name    string `json:"name"`
	Level   Level  `json:"level"`
	Summary string `json:"summary"`
	Fix     string `json:"fix,omitempty"`
}

// result returns a Check without a name.
func result(level Level, format string, args ...any) Check {
	return Check{Level: level, Summary: fmt.Sprintf(format, args...)}
}

// fix returns the check with advice.
func (c Check) fix(format string, args ...any) Check {
	c.Fix = fmt.Sprintf(format, args...)
	return c
}

func (c Check) named(name string) Check {
	c.Name = name
	return c
}

// passed reports whether the checks that build on this one can run.
func (c Check) passed() bool { return c.Level != Error && c.Level != Skipped }

package onced

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// StepScope is the scope of the records of steps (spec §3.14).
const StepScope = "onced:step"

// Limits of steps.
const (
	MaxSteps    = 64 // of one operation
	MaxStepName = 64 // bytes
)

// Step says which operation a record is a step of. Both have the same tenant.
type Step struct {
	Name  string `json:"name"`
	Key   Key    `json:"key"`            // of the operation
	Scope string `json:"scope"`          // of the operation
	Token Token  `json:"token,omitzero"` // in a reserve, that of the operation's attempt; 0 in a Record
}

// CheckStepName returns a CodeInvalidRequest problem unless name can be the Name of a Step.
func CheckStepName(name string) error { return checkName("the name of the step", name, MaxStepName) }

// validateStep checks the Step of a reserve.
func (r ReserveRequest) validateStep() error {
	switch s := r.Step; {
	case s == nil:
		return nil
	case r.Scope != StepScope || r.Fingerprint != "" || r.Steps || r.Takeover != 0:
		return Problemf(CodeInvalidRequest, `a step requires the scope %q and the fingerprint "", and cannot have "steps" or "takeover"`, StepScope)
	default:
		return cmp.Or(CheckStepName(s.Name), CheckID(ID{r.Tenant, s.Scope, s.Key}), CheckToken("the token of the step's operation", s.Token, false))
	}
}

// MaxInput limits the input of a named operation, in bytes.
const MaxInput = 64 << 10

// Call is what the reserve of a named operation stores, so that any process with the name can resume it (spec §3.20).
type Call struct {
	Name    string `json:"name"`
	Account string `json:"account,omitzero"` // is handed back in each Question
	Input   string `json:"input,omitzero"`   // JSON; likewise
	// Resume is the token of the Question that has offered the operation. The record then keeps its account, input, and labels.
	Resume Token  `json:"resume,omitzero"`
	Caller string `json:"-"` // see Lookup
}

// Progress says how a named operation that has not ended goes on.
type Progress struct {
	Name     string     `json:"name"`
	ResumeAt Instant    `json:"resume_at,omitzero"` // 0 while it is running or stopped
	Stopped  StopReason `json:"stopped,omitzero"`   // "" unless it waits for a person
}

// StopReason says why a named operation waits for a person. The values are stored.
type StopReason string

// For the first two reasons, Record.UnknownReason names the step.
const (
	StoppedByStep    StopReason = "step"
	StoppedByCode    StopReason = "code"
	StoppedUnclaimed StopReason = "no_process"
	StoppedByCrashes StopReason = "crashes"
	StoppedByAge     StopReason = "age"
	StoppedByGap     StopReason = "gap"
	StoppedByErasure StopReason = "erased"
)

// Explanation returns a clause that can follow "because".
func (s StopReason) Explanation() string {
	switch s {
	case StoppedByStep:
		return "a step may have happened, and no lookup can settle it"
	case StoppedByCode:
		return "its function cannot continue from the steps that have begun"
	case StoppedUnclaimed:
		return "no process with its name has taken it for a minute"
	case StoppedByCrashes:
		return "its process has ended five times while running it"
	case StoppedByAge:
		return "it has not ended within a day"
	case StoppedByGap:
		return "it began before a restore, an import, or a loss of records"
	case StoppedByErasure:
		return "its input was erased"
	}
	return string(s)
}

// Fingerprint covers the name and the input, without whitespace, escapes, and the order of members. Numbers count as they
// are written. The result is stored, so it must never change.
func (c *Call) Fingerprint() string {
	var input any
	decoder := json.NewDecoder(strings.NewReader(c.Input))
	decoder.UseNumber()
	if len(c.Input) > MaxInput || decoder.Decode(&input) != nil {
		return "" // Only a resume is valid without an input.
	}
	digest := sha256.New()
	writeCanonical(digest, []any{c.Name, input})
	return "call1:" + hex.EncodeToString(digest.Sum(nil))
}

// writeCanonical writes a decoded JSON value so that different values have different bytes.
func writeCanonical(w io.Writer, value any) {
	switch v := value.(type) {
	case map[string]any:
		_, _ = fmt.Fprintf(w, "{%d:", len(v))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			writeCanonical(w, name)
			writeCanonical(w, v[name])
		}
	case []any:
		_, _ = fmt.Fprintf(w, "[%d:", len(v))
		for _, element := range v {
			writeCanonical(w, element)
		}
	case string:
		_, _ = fmt.Fprintf(w, "s%d:%s", len(v), v)
	default:
		_, _ = fmt.Fprintf(w, "%v;", v)
	}
}

// validateCall checks the Operation of a reserve.
func (r ReserveRequest) validateCall() error {
	switch {
	case r.Operation == nil:
		return nil
	case !r.Steps || r.Timeout < time.Millisecond || r.Takeover != 0 || r.ObserveGuards:
		return Problemf(CodeInvalidRequest, `"operation" requires "steps" and "timeout", and cannot have "takeover" or "observe_guards"`)
	}
	return r.Operation.Validate()
}

// Validate returns a problem if the call cannot be stored.
func (c *Call) Validate() error {
	switch err := checkName("the name of the operation", c.Name, MaxLookupName); {
	case err != nil || c.Resume != 0:
		return cmp.Or(err, CheckToken("resume", c.Resume, true))
	case c.Account == "":
		return Problemf(CodeInvalidRequest, "a named operation requires an account")
	case len(c.Input) > MaxInput:
		return Problemf(CodeRequestTooLarge, "the input is %d bytes long; the maximum is %d, so pass an ID instead of large content", len(c.Input), MaxInput)
	case !json.Valid([]byte(c.Input)):
		return Problemf(CodeInvalidRequest, "the input is not valid JSON")
	}
	return cmp.Or(CheckText("account", c.Account, MaxAccount), CheckText("the input", c.Input, MaxInput))
}

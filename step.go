package onced

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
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

// StepSeed returns the value from which the keys of an operation's steps are derived. Providers store these keys, so
// the result must never change.
func StepSeed(operation ID, fingerprint string) string {
	sum := sha256.Sum256([]byte("onced step v1\n" + operation.Tenant + "\n" + operation.Scope + "\n" + string(operation.Key) + "\n" + fingerprint))
	return hex.EncodeToString(sum[:])
}

// StepKey returns the key of a step. It has the form of a random UUID, which some providers require.
func StepKey(seed, name string) Key {
	d := sha256.Sum256([]byte(seed + "\n" + name))
	d[6], d[8] = d[6]&0x0f|0x40, d[8]&0x3f|0x80
	return Key(fmt.Sprintf("%x-%x-%x-%x-%x", d[:4], d[4:6], d[6:8], d[8:10], d[10:16]))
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
		return firstError(CheckStepName(s.Name), checkID(ID{r.Tenant, s.Scope, s.Key}), checkToken("the token of the step's operation", s.Token, false))
	}
}

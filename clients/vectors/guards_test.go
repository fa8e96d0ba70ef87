package vectors_test

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client/clienttest"
)

// guard is an object, or only the name of the label.
type guard struct {
	Label, Name    string
	AcrossAccounts bool `json:"across_accounts"`
}

func (g *guard) UnmarshalJSON(data []byte) error {
	type object guard
	if data[0] == '"' {
		return json.Unmarshal(data, &g.Label)
	}
	return json.Unmarshal(data, (*object)(g))
}

// in returns the guard with a name that only this case uses.
func (g guard) in(s *scenario) onced.Guard {
	if g.Name != "" {
		g.Name = s.key + g.Name
	}
	return onced.Guard(g)
}

// predicate is the option declined.
type predicate struct {
	Equals any
	Throws string
}

func (p *predicate) function() func(any) bool {
	if p == nil {
		return nil
	}
	return func(result any) bool {
		if p.Throws != "" {
			panic(p.Throws)
		}
		return reflect.DeepEqual(result, p.Equals)
	}
}

func TestGuardsInMemory(t *testing.T) {
	runOperations(t, "guards.json", "memory", clienttest.NewMemoryClient())
}

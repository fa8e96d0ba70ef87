// Package manual lets the memory client resume the named operations of package client, without an exported name in either.
package manual

import (
	"context"
	"slices"
	"sync"

	"github.com/onced/onced"
)

// Operation is a registered operation.
type Operation struct {
	Name, Scope string
	Lifetime    context.Context      // of the registration
	Resume      func(onced.Question) // returns when the attempt has ended
}

// Operations is embedded in a keeper that resumes operations on request, and is not polled.
type Operations struct {
	mu   sync.Mutex
	list []Operation
}

func (o *Operations) add(operation Operation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.list = append(o.list, operation)
}

// Add registers an operation if the keeper embeds Operations, and reports whether it does.
func Add(keeper onced.Keeper, operation Operation) bool {
	o, ok := keeper.(interface{ add(Operation) })
	if ok {
		o.add(operation)
	}
	return ok
}

// Registered returns the operations whose registration has not ended.
func Registered(o *Operations) []Operation {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(o.list), func(operation Operation) bool { return operation.Lifetime.Err() != nil })
}

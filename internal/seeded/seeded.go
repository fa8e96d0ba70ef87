// Package seeded gives tests random choices that are the same in every run.
package seeded

import (
	"math/rand/v2"
	"sync"
)

// New returns a generator that several goroutines can share.
func New(seed int) *rand.Rand { return rand.New(&source{pcg: rand.NewPCG(uint64(seed), 0)}) }

type source struct {
	mu  sync.Mutex
	pcg *rand.PCG
}

func (s *source) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pcg.Uint64()
}

package seeds

import (
	"math/rand/v2"
	"sync"
)

// Shared returns a generator that several goroutines can share.
func Shared(seed int) *rand.Rand { return rand.New(&source{pcg: rand.NewPCG(uint64(seed), 0)}) }

type source struct {
	mu  sync.Mutex
	pcg *rand.PCG
}

func (s *source) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pcg.Uint64()
}

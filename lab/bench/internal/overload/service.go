package overload

import (
	"sync"

	"github.com/valyala/fasthttp"

	"github.com/onced/onced/internal/harness"
)

// service accepts every payment, and counts how often each one has run.
type service struct {
	data harness.Data

	mu   sync.Mutex
	runs map[int]int
}

func newService() *service { return &service{data: harness.NewData(), runs: map[int]int{}} }

func (s *service) handle(r *fasthttp.RequestCtx) {
	i, err := fasthttp.ParseUint(r.Request.Header.Peek(numberHeader))
	if err != nil {
		r.NotFound()
		return
	}
	s.count(i)
	r.SetStatusCode(fasthttp.StatusCreated)
	r.SetContentType("application/json")
	r.Response.SetBodyRaw(s.data.Append(nil, charge, i))
}

func (s *service) count(i int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs[i]++
}

func (s *service) ranTwice() (keys int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, runs := range s.runs {
		if runs > 1 {
			keys++
		}
	}
	return keys
}

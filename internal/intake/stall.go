package intake

import (
	"io"
	"slices"
	"time"
)

// This file ends the transfers of slow clients while other callers wait for their memory.

// A client has stalled if it takes longer than stallTime for a Piece of that many bytes.
const (
	Piece     = 64 << 10
	stallTime = time.Second
	// maxCredit is the time for the 4 MiB that the kernel can buffer. It wakes a writer only after much of that is sent,
	// so one write to a steady client can take many seconds.
	maxCredit = 64 * stallTime
)

// Watch calls move, which reads a Piece from a client or writes one to it. If the client stalls while other callers
// wait for its memory, Watch ends move with setDeadline, and returns ErrNoMemory.
func (h *Hold) Watch(move func() error, setDeadline func(time.Time) error) error {
	if h.bytes == 0 {
		return move()
	}
	moved, isCut := make(chan struct{}), make(chan bool, 1)
	// h is a field of its caller, whose bodies must not stay in memory with the stopped timer.
	watched := &Hold{Budget: h.Budget, Tenant: h.Tenant}
	timer := time.AfterFunc(stallTime+h.credit, func() { isCut <- watched.cutWhenNeeded(moved, setDeadline) })
	err := move()
	close(moved)
	if !timer.Stop() && <-isCut {
		return ErrNoMemory
	}
	return err
}

// Write writes data to a client, and watches its average rate. h can be nil.
func (h *Hold) Write(w io.Writer, data []byte, setDeadline func(time.Time) error) error {
	if h == nil || h.bytes == 0 {
		_, err := w.Write(data)
		return err
	}
	for piece := range slices.Chunk(data, Piece) {
		start := time.Now()
		if err := h.Watch(func() error { _, err := w.Write(piece); return err }, setDeadline); err != nil {
			return err
		}
		earned := stallTime*time.Duration(len(piece))/Piece - time.Since(start)
		h.credit = min(max(h.credit+earned, 0), maxCredit)
	}
	return nil
}

// cutWhenNeeded ends a stalled transfer as soon as another caller needs its memory. It returns false if it moves
// first.
func (h *Hold) cutWhenNeeded(moved <-chan struct{}, setDeadline func(time.Time) error) bool {
	for !h.isNeeded() {
		select {
		case <-moved:
			return false
		case <-time.After(stallTime / 4):
		}
	}
	return setDeadline(time.Unix(1, 0)) == nil
}

func (h *Hold) isNeeded() bool {
	b := h.Budget
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.waiting, func(other *Hold) bool {
		return other.Tenant == h.Tenant || b.used >= b.limit
	})
}

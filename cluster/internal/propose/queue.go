package propose

import "sync"

// queue contains the waiting proposals in the order of their arrival. Reserves and other commands
// have separate limits.
type queue struct {
	mu         sync.Mutex
	head, tail *proposal
	reserves   usage
	holders    usage
	closed     bool
}

// usage is the used part of a QueueLimit.
type usage struct {
	limit           QueueLimit
	commands, bytes int
}

func (u *usage) hasRoom(size int) bool {
	return u.commands == 0 || u.commands < u.limit.Commands && u.bytes+size <= u.limit.Bytes
}

func (q *queue) usageOf(p *proposal) *usage {
	if p.isReserve {
		return &q.reserves
	}
	return &q.holders
}

// push appends proposals in one step, so that they can be sent together. It calls refuse with
// ErrOverloaded or ErrClosed for those that it does not accept. refuse must not use the queue.
func (q *queue) push(proposals []*proposal, refuse func(*proposal, error)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, p := range proposals {
		switch {
		case q.closed:
			refuse(p, ErrClosed)
		case !q.usageOf(p).hasRoom(p.size()):
			refuse(p, ErrOverloaded)
		default:
			q.link(p)
		}
	}
}

// link appends p. The caller holds mu.
func (q *queue) link(p *proposal) {
	u := q.usageOf(p)
	u.commands++
	u.bytes += p.size()
	p.queued, p.prev = true, q.tail
	if q.tail == nil {
		q.head = p
	} else {
		q.tail.next = p
	}
	q.tail = p
}

// unlink removes p, which must be in the queue. The caller holds mu.
func (q *queue) unlink(p *proposal) {
	if p.prev == nil {
		q.head = p.next
	} else {
		p.prev.next = p.next
	}
	if p.next == nil {
		q.tail = p.prev
	} else {
		p.next.prev = p.prev
	}
	p.next, p.prev, p.queued = nil, nil, false
	u := q.usageOf(p)
	u.commands--
	u.bytes -= p.size()
}

// remove removes p and reports whether it was in the queue.
func (q *queue) remove(p *proposal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !p.queued {
		return false
	}
	q.unlink(p)
	return true
}

// take removes and returns the next batch, which has at least one proposal unless the queue is
// empty.
func (q *queue) take(maxCommands, maxBytes int) []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == nil {
		return nil
	}
	batch := make([]*proposal, 0, min(maxCommands, q.reserves.commands+q.holders.commands))
	for p := q.head; p != nil && len(batch) < maxCommands; p = q.head {
		maxBytes -= p.size()
		if len(batch) > 0 && (maxBytes < 0 || p.exclusive) {
			break
		}
		q.unlink(p)
		batch = append(batch, p)
		if p.exclusive {
			break
		}
	}
	return batch
}

// size returns the number of commands in the queue, and their size in bytes.
func (q *queue) size() (commands, bytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.reserves.commands + q.holders.commands, q.reserves.bytes + q.holders.bytes
}

// takeFunc removes and returns the proposals for which match returns true.
func (q *queue) takeFunc(match func(*proposal) bool) []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	var out []*proposal
	for p := q.head; p != nil; {
		next := p.next
		if match(p) {
			q.unlink(p)
			out = append(out, p)
		}
		p = next
	}
	return out
}

// close refuses all later proposals.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
}

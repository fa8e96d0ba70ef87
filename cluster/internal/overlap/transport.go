package overlap

import (
	"sync"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/catchup"
)

// Transport returns a transport that holds a follower's acknowledgment until its entries are durable in this log.
func (l *Log) Transport(inner catchup.Transport) catchup.Transport { return transport{inner, l} }

type transport struct {
	catchup.Transport
	log *Log
}

// hold returns when Raft may see the response. If a sync has failed, it returns that error.
func (l *Log) hold(request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	var acknowledged uint64
	if n := len(request.Entries); n > 0 && response.Success {
		acknowledged = request.Entries[n-1].Index
	}
	return l.await(acknowledged)
}

// AppendEntries implements raft.Transport.
func (t transport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	if err := t.Transport.AppendEntries(id, addr, request, response); err != nil {
		return err
	}
	return t.log.hold(request, response)
}

// Close implements raft.WithClose. Raft calls it last, so the running sync is a part of Raft's shutdown, and falls under the
// time limit for that.
func (t transport) Close() error {
	err := t.Transport.Close()
	_ = t.log.awaitAll() // The store reports its failure.
	return err
}

// AppendEntriesPipeline implements raft.Transport.
func (t transport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.Transport.AppendEntriesPipeline(id, addr)
	if err != nil {
		return nil, err
	}
	p := &pipeline{AppendPipeline: inner, released: make(chan raft.AppendFuture), closed: make(chan struct{})}
	go p.release(t.log)
	return p, nil
}

type pipeline struct {
	raft.AppendPipeline
	released chan raft.AppendFuture
	closed   chan struct{}
	closing  sync.Once
}

// release passes the responses to Raft, in their order, until the pipeline is closed.
func (p *pipeline) release(l *Log) {
	for received := p.AppendPipeline.Consumer(); ; {
		select {
		case <-p.closed:
			return
		case future := <-received:
			if l.hold(future.Request(), future.Response()) != nil {
				future.Response().Success = false // Raft ignores the errors of a pipeline, but ends it at a refusal.
			}
			select {
			case <-p.closed:
				return
			case p.released <- future:
			}
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.released }

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.closing.Do(func() { close(p.closed) })
	return p.AppendPipeline.Close()
}

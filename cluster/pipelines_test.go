package cluster_test

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/catchup"
	"github.com/onced/onced/cluster/peer"
)

// withPipelines makes Raft replicate through pipelines, as it does over TCP. Package memnet has none.
func withPipelines(listen func(string) (peer.Link, error)) func(string) (peer.Link, error) {
	return func(serverID string) (peer.Link, error) {
		link, err := listen(serverID)
		return pipelinedLink{link}, err
	}
}

type pipelinedLink struct{ peer.Link }

func (l pipelinedLink) RaftTransport(timeout time.Duration) raft.Transport {
	return pipelinedTransport{l.Link.RaftTransport(timeout).(catchup.Transport)}
}

type pipelinedTransport struct{ catchup.Transport }

func (t pipelinedTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p := &serialPipeline{transport: t.Transport, id: id, addr: addr, responses: make(chan raft.AppendFuture)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p, nil
}

// serialPipeline sends one message at a time, and passes its response to the consumer.
type serialPipeline struct {
	transport raft.Transport
	id        raft.ServerID
	addr      raft.ServerAddress
	responses chan raft.AppendFuture
	ctx       context.Context
	cancel    context.CancelFunc
}

func (p *serialPipeline) AppendEntries(request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	sent := exchanged{request, response, time.Now()}
	if err := p.transport.AppendEntries(p.id, p.addr, request, response); err != nil {
		return nil, err
	}
	select {
	case p.responses <- sent:
		return sent, nil
	case <-p.ctx.Done():
	case <-time.After(4 * time.Second): // as in package peer
	}
	return nil, raft.ErrPipelineShutdown
}

func (p *serialPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }
func (p *serialPipeline) Close() error                       { p.cancel(); return nil }

type exchanged struct {
	request  *raft.AppendEntriesRequest
	response *raft.AppendEntriesResponse
	start    time.Time
}

func (exchanged) Error() error                            { return nil }
func (e exchanged) Start() time.Time                      { return e.start }
func (e exchanged) Request() *raft.AppendEntriesRequest   { return e.request }
func (e exchanged) Response() *raft.AppendEntriesResponse { return e.response }

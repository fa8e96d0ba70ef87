package main

import (
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// members has a connection to each server, and knows which one leads the bucket's stream.
// A call through another server would take two more hops.
type members struct {
	all    []jetstream.JetStream
	leader atomic.Int64 // index into all
}

// connect connects to the servers in the background, and follows their announcements of new leaders.
func connect(addrs []string) (*members, error) {
	m := &members{all: make([]jetstream.JetStream, len(addrs))}
	for i, addr := range addrs {
		conn, err := nats.Connect(addr,
			nats.IgnoreDiscoveredServers(), // each connection stays with its server
			nats.RetryOnFailedConnect(true),
			nats.MaxReconnects(-1),
			nats.ReconnectWait(100*time.Millisecond),
			nats.ReconnectBufSize(-1), // calls fail at once while the server is down
		)
		if err != nil {
			return nil, err
		}
		if m.all[i], err = jetstream.New(conn); err != nil {
			return nil, err
		}
		if _, err := conn.Subscribe(server.JSAdvisoryStreamLeaderElectedPre+"."+streamName, m.onElection); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func (m *members) onElection(message *nats.Msg) {
	var election server.JSStreamLeaderElectedAdvisory
	if json.Unmarshal(message.Data, &election) == nil {
		_, _ = m.follow(election.Leader) // an unknown name changes nothing
	}
}

// follow makes the server with the name the leader, and returns its index.
func (m *members) follow(name string) (int, error) {
	for i := range m.all {
		if memberName(i) == name {
			m.leader.Store(int64(i))
			return i, nil
		}
	}
	return 0, fmt.Errorf("no member leads: the leader's name is %q", name)
}

// current returns the connection to the last known leader.
func (m *members) current() jetstream.JetStream { return m.all[m.leader.Load()] }

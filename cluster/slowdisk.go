package cluster

import "github.com/hashicorp/raft"

type diskWatch struct{}

func (n *Node) raftTransport() raft.Transport { return n.link.RaftTransport(raftMessageTimeout) }

func (n *Node) raftLogs() raft.LogStore { return n.dir.Logs() }

func (n *Node) watchDiskSpeed(*raft.Raft) {}

package server

import (
	"context"
	"net"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/notify"
	"github.com/onced/onced/console"
)

// notify sends notifications until ctx ends.
func (s *nodeServer) notify(ctx context.Context) {
	receiver := s.settings.Receiver
	if receiver != nil && receiver.URL.Scheme == "http" && !config.IsLoopback(net.JoinHostPort(receiver.URL.Hostname(), "80")) {
		s.log.Warn("notifications travel unencrypted, and contain keys: use https in notify_url")
	}
	s.notifier.Run(ctx)
}

func (s *nodeServer) openNotifier() {
	s.notifier = notify.New(notify.Config{
		Node: s.node, NodeID: s.settings.NodeID, Receiver: s.settings.Receiver, After: s.settings.NotifyAfter,
		Console: s.publicURL() + console.Path, Logger: s.log, Registry: s.registry,
	})
}

package seat

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"syscall"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/store"
)

// ErrRefused is wrapped by the errors with which Move refuses to change a data directory.
var ErrRefused = errors.New("nothing was changed")

// Move allows the node of a data directory to take its seat at addr. It returns the addresses that the node leaves, or
// none if it is at addr already. It refuses while the node may be running at one of them.
func Move(ctx context.Context, dir *store.Dir, port *peer.Port, addr string) (from []string, err error) {
	s, err := readStored(dir)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	case s.id.Phase == store.PhaseRemoved:
		return nil, fmt.Errorf("%w: node %s was removed from cluster %s", ErrRefused, s.id.NodeID, s.id.ClusterID)
	case s.home() == "":
		return nil, fmt.Errorf("%w: node %s has not become a member yet, so it has no address to move from", ErrRefused, s.id.NodeID)
	case same(s.home(), addr) && s.record.CopyOf == "":
		return slices.DeleteFunc(s.record.From, func(old string) bool { return same(old, addr) }), nil
	}
	record := s.movedTo(addr)
	for _, old := range record.From {
		if err := checkLeft(ctx, port, s, old); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrRefused, err)
		}
	}
	return distinct(append(s.earlier(), s.home())), dir.SetAddressRecord(record)
}

// checkLeft returns an error if the node may be running at addr.
func checkLeft(ctx context.Context, port *peer.Port, s stored, addr string) error {
	call, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	err := port.CheckDial(call, addr)
	var network *net.OpError
	connected := !errors.As(err, &network) || network.Op != "dial"
	var p presence
	if err == nil {
		p, err = exchange(call, port, addr, presence{})
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err == nil && p.ServerID == s.serverID() && p.ClusterID == s.id.ClusterID:
		return fmt.Errorf("node %s is still running at %s, so this data directory is a copy that lacks its latest votes and keys; "+
			"to move the node, stop it there, and then take its data directory", s.id.NodeID, addr)
	case connected && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)):
		return fmt.Errorf("%s accepts connections but does not respond, so node %s may be paused there: stop it first", addr, s.id.NodeID)
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return fmt.Errorf("checking the old address: %w", err)
	}
	return nil
}

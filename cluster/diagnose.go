package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
)

const (
	measureTimeout = 3 * time.Second
	pings          = 5 // The fastest one gives the most accurate clock offset.
)

// Diagnose measures this node, and has the other members measure themselves. It takes up to 5 seconds, and needs
// neither a leader nor a cluster. Members that do not respond are left out.
func (n *Node) Diagnose(ctx context.Context) admin.Diagnosis {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout+2*time.Second)
	defer cancel()
	peers := n.expectedPeers()
	all := make([]admin.NodeDiagnosis, 1+len(peers))
	var calls sync.WaitGroup
	for i, p := range peers {
		calls.Go(func() {
			var d admin.NodeDiagnosis
			if body, err := n.link.Call(ctx, p.Address, pathDiagnose, nil); err == nil && json.Unmarshal(body, &d) == nil {
				all[1+i] = d
			}
		})
	}
	all[0] = n.diagnoseSelf(ctx)
	calls.Wait()
	return admin.Diagnosis{Nodes: slices.DeleteFunc(all, func(d admin.NodeDiagnosis) bool { return d.NodeID == "" })}
}

// expectedPeers returns the other members or, until this node knows them, the nodes in its settings.
func (n *Node) expectedPeers() (peers []Peer) {
	switch {
	case len(n.memberList()) > 0:
		for _, m := range n.otherMembers() {
			peers = append(peers, Peer{ID: peer.NodeName(m.ID), Address: string(m.Address)})
		}
		return peers
	case n.cfg.Join != "":
		return []Peer{{ID: n.cfg.Join, Address: n.cfg.Join}}
	}
	return slices.DeleteFunc(slices.Clone(n.cfg.Peers), func(p Peer) bool { return p.ID == n.cfg.NodeID })
}

func (n *Node) diagnoseSelf(ctx context.Context) admin.NodeDiagnosis {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	state, peers := n.state(), n.expectedPeers()
	d := admin.NodeDiagnosis{
		NodeID: n.cfg.NodeID, ClusterID: n.ClusterID(), Version: state.Version, Certificates: state.Certificates,
		Peers: make([]admin.PeerProbe, len(peers)), CanCreate: n.cfg.ClusterID == "" && n.cfg.Join == "",
	}
	if n.cfg.Inspect != nil {
		d.Settings, d.Resources = n.cfg.Inspect()
	}
	var probes sync.WaitGroup
	for i, p := range peers {
		probes.Go(func() {
			roundTrip, offset, err := n.probe(ctx, p.Address)
			d.Peers[i] = admin.PeerProbe{
				ID: p.ID, Address: p.Address, Error: measureError(err), RoundTripMs: milliseconds(roundTrip), ClockOffsetMs: milliseconds(offset),
			}
		})
	}
	disk, err := n.diskSpeed.call(ctx)
	disk.Error = measureError(err)
	disk.FreeBytes, disk.MinBytes, disk.TableBytes = state.DiskFreeBytes, state.DiskMinBytes, n.table.Metrics().DiskBytes
	probes.Wait()
	d.Disk = disk
	return d
}

func (n *Node) measureDisk() (admin.DiskDiagnosis, error) {
	median, slowest, err := n.dir.MeasureSyncs()
	return admin.DiskDiagnosis{SyncMedianMs: milliseconds(median), SyncMaxMs: milliseconds(slowest)}, err
}

// probe returns the round trip time to the node at addr, and how far its clock is ahead.
func (n *Node) probe(ctx context.Context, addr string) (roundTrip, offset time.Duration, err error) {
	if port, ok := n.link.(*peer.Port); ok {
		if err := port.CheckDial(ctx, addr); err != nil {
			return 0, 0, err
		}
	}
	for i := range pings {
		start, own := time.Now(), n.cfg.Wall()
		other, err := n.wallClockOf(ctx, addr)
		if err != nil {
			return 0, 0, err
		}
		if took := time.Since(start); i == 0 || took < roundTrip {
			roundTrip, offset = took, other.Sub(own.Add(took/2))
		}
	}
	return roundTrip, offset, nil
}

// wallClockOf returns the time of the node at addr.
func (n *Node) wallClockOf(ctx context.Context, addr string) (time.Time, error) {
	body, err := n.link.Call(ctx, addr, pathWallClock, nil)
	if err != nil {
		return time.Time{}, err
	}
	wall, err := parseVarints(body, 1)
	if err != nil {
		return time.Time{}, err
	}
	return time.UnixMilli(int64(wall[0])), nil
}

func measureError(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, context.DeadlineExceeded):
		return "no response within " + measureTimeout.String()
	}
	return err.Error()
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

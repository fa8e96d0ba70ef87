package seat

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/store"
)

// stored is what a data directory says about its node before Raft runs.
type stored struct {
	id      store.Identity
	record  store.AddressRecord
	members []raft.Server // the last membership
	last    uint64        // the index of the last entry
	founder bool          // see store.AddressRecord
	unused  bool          // a restore or a recovery has created the directory, and no node has run on it
}

func readStored(dir *store.Dir) (s stored, err error) {
	s.id, _ = dir.Identity()
	if s.record, err = dir.AddressRecord(); err != nil {
		return s, err
	}
	snapshots, err := dir.Snapshots().List()
	if err != nil {
		return s, fmt.Errorf("reading the snapshots: %w", err)
	}
	var index, covered uint64 // of the last membership, and of the snapshot
	if len(snapshots) > 0 {
		s.members, index, covered = snapshots[0].Configuration.Servers, snapshots[0].ConfigurationIndex, snapshots[0].Index
	}
	first, last, err := logRange(dir.Logs())
	if err != nil {
		return s, err
	}
	err = eachMembership(dir.Logs(), max(first, covered+1), last, func(i uint64, members []raft.Server) bool {
		s.members, index = members, i
		return true
	})
	s.last, s.unused = max(last, covered), last == 0 && index == covered && len(s.members) == 1
	if err != nil || !s.alone(s.members) {
		return s, err
	}
	// The first membership of a restored or recovered cluster is not entry 1, and that of a node that has joined has
	// other members. After a change of the address, only the log or the record can tell.
	s.founder = index == 1 && !s.unused || s.record.Founder
	if !s.founder && first == 1 {
		err = eachMembership(dir.Logs(), first, index, func(_ uint64, members []raft.Server) bool {
			s.founder = s.alone(members)
			return s.founder
		})
	}
	return s, err
}

func logRange(logs raft.LogStore) (first, last uint64, err error) {
	if first, err = logs.FirstIndex(); err == nil {
		last, err = logs.LastIndex()
	}
	if err != nil {
		return 0, 0, fmt.Errorf("reading the Raft log: %w", err)
	}
	return first, last, nil
}

// eachMembership calls f for the memberships among the entries from first to last, until it returns false.
func eachMembership(logs raft.LogStore, first, last uint64, f func(index uint64, members []raft.Server) bool) error {
	for i := first; i <= last; i++ {
		var entry raft.Log
		if err := logs.GetLog(i, &entry); err != nil {
			return fmt.Errorf("reading entry %d of the Raft log: %w", i, err)
		}
		if entry.Type == raft.LogConfiguration && !f(i, raft.DecodeConfiguration(entry.Data).Servers) {
			break
		}
	}
	return nil
}

func (s stored) serverID() raft.ServerID { return raft.ServerID(s.id.ServerID) }

// alone reports whether the node is the only one of the members.
func (s stored) alone(members []raft.Server) bool {
	return len(members) == 1 && members[0].ID == s.serverID()
}

// onlyVoter reports whether the node can elect itself.
func (s stored) onlyVoter(members []raft.Server) bool {
	return s.alone(slices.DeleteFunc(slices.Clone(members), func(m raft.Server) bool { return m.Suffrage != raft.Voter }))
}

// home returns the address at which the directory may be used, or "" if it has none yet.
func (s stored) home() string {
	settled := len(s.record.From) == 0 && s.record.CopyOf == ""
	if addr := addressOf(s.members, s.serverID()); addr != "" && settled {
		return canonical(addr)
	}
	return s.record.Address
}

// earlier returns the addresses at which the node may still run with another directory.
func (s stored) earlier() []string {
	if s.unused && s.record.ServerID == "" {
		return nil // The address in the membership is a placeholder.
	}
	return distinct(append([]string{s.home(), s.record.CopyOf}, s.record.From...))
}

// movedTo returns the record that allows the directory to be used at addr.
func (s stored) movedTo(addr string) store.AddressRecord {
	return store.AddressRecord{ServerID: s.id.ServerID, Address: addr, From: s.earlier(), Founder: s.founder}
}

// addressOf returns the address of a member, or "" if there is no such member.
func addressOf(members []raft.Server, id raft.ServerID) string {
	if i := slices.IndexFunc(members, func(m raft.Server) bool { return m.ID == id }); i >= 0 {
		return string(members[i].Address)
	}
	return ""
}

// respell returns another spelling of the same address, with a zero before the port. Raft refuses a membership that has an
// address twice and changes one member at a time, so members could not swap their addresses otherwise.
func respell(addr string) string {
	i := strings.LastIndexByte(addr, ':') + 1
	return addr[:i] + "0" + addr[i:]
}

// canonical reverses respell.
func canonical(addr string) string {
	i := strings.LastIndexByte(addr, ':') + 1
	return addr[:i] + strings.TrimLeft(addr[i:], "0")
}

func same(a, b string) bool { return canonical(a) == canonical(b) }

func contains(addrs []string, addr string) bool { return slices.Contains(addrs, canonical(addr)) }

// distinct returns the canonical addresses in order, without empty ones.
func distinct(addrs []string) (out []string) {
	for _, addr := range addrs {
		if addr != "" {
			out = append(out, canonical(addr))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

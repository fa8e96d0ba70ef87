package doctor

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
)

const (
	maxSyncMs    = 20        // SSDs and network volumes need a few milliseconds.
	minOpenFiles = 8192      // A route can have 1024 requests in flight, each with two connections.
	minMemory    = 512 << 20 // twice what a node needs without a gateway
	maxLogBytes  = 1 << 30   // room for Raft's log, even if the table is small
)

func (f *Facts) checkDisks(c *Check) {
	var times []string
	for _, n := range f.Nodes {
		const fix = "if the machine lacks CPU time, give it more; otherwise, move data_dir to an SSD that nothing else uses"
		switch d := n.Disk; {
		case strings.Contains(d.Error, "; "): // The node has added the cause and the fix.
			c.add(Error, fmt.Sprintf("%s cannot write to its disk: %s", n.NodeID, d.Error), "")
			continue
		case d.Error != "":
			c.add(Error, fmt.Sprintf("%s cannot write to its disk: %s", n.NodeID, d.Error), "check the disk of data_dir, its free space, and its permissions")
			continue
		case d.SyncMedianMs > maxSyncMs:
			c.add(Warning, fmt.Sprintf("a sync takes %s on %s, and every write waits for one; expected at most %dms", formatMs(d.SyncMedianMs), n.NodeID, maxSyncMs), fix)
		case d.SyncMaxMs > electionMs(n):
			c.add(Warning, fmt.Sprintf("the slowest sync took %s on %s, which is longer than election_timeout", formatMs(d.SyncMaxMs), n.NodeID), fix)
		}
		times = append(times, formatMs(n.Disk.SyncMedianMs)+" on "+n.NodeID)
	}
	if len(times) > 0 {
		c.summarize("a sync takes %s", strings.Join(times, ", "))
	}
}

func (f *Facts) checkLimits(c *Check) {
	var files, memory, space uint64
	for _, n := range f.Nodes {
		r, d := n.Resources, n.Disk
		if isTight(r.OpenFiles, r.MaxOpenFiles, minOpenFiles) {
			c.add(Warning, fmt.Sprintf("%s can open only %d files and connections%s", n.NodeID, r.MaxOpenFiles, andUses(r.OpenFiles, fmt.Sprint(r.OpenFiles))),
				fmt.Sprintf("raise the limit to %d, with LimitNOFILE in systemd or with ulimit -n", max(65536, 2*r.MaxOpenFiles)))
		}
		if isTight(r.MemoryBytes, r.MaxMemoryBytes, minMemory) {
			c.add(Warning, fmt.Sprintf("%s has only %s of memory%s", n.NodeID, humanize.IBytes(r.MaxMemoryBytes), andUses(r.MemoryBytes, humanize.IBytes(r.MemoryBytes))),
				"give its machine or container at least "+humanize.IBytes(max(minMemory, 2*r.MemoryBytes)))
		}
		// While a member catches up, a node needs space for another copy of the table, and about as much for the log.
		if need := d.MinBytes + 2*d.TableBytes + maxLogBytes; d.MinBytes > 0 && d.FreeBytes < need {
			c.add(Warning, fmt.Sprintf("%s has only %s of free disk space, but may need %s for its log and a snapshot", n.NodeID, humanize.IBytes(d.FreeBytes), humanize.IBytes(need)),
				"enlarge the disk of data_dir, or shorten the retention")
		}
		files, memory, space = lowest(files, r.MaxOpenFiles), lowest(memory, r.MaxMemoryBytes), lowest(space, d.FreeBytes)
	}
	if len(f.Nodes) > 0 {
		c.summarize("at least %d open files, %s of free disk space", files, humanize.IBytes(space))
	}
	if memory > 0 {
		c.Summary += ", " + humanize.IBytes(memory) + " of memory"
	}
}

// andUses continues a sentence with the text for an amount, unless that is 0, which means unknown.
func andUses(amount uint64, text string) string {
	if amount == 0 {
		return ""
	}
	return ", and uses " + text
}

// isTight reports whether a known limit is below the minimum, or more than 80 percent used.
func isTight(used, limit, minimum uint64) bool {
	return limit > 0 && (limit < minimum || used > limit/5*4)
}

// lowest is like min, but ignores 0, which means unknown.
func lowest(a, b uint64) uint64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

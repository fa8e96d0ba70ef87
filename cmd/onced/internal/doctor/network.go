package doctor

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/onced/onced/internal/admin"
)

func (f *Facts) checkPorts(c *Check) {
	probes, working := 0, 0
	failures := groups{}
	exhausted := f.outOfFiles()
	for _, id := range exhausted {
		c.add(Error, id+" has run out of open files, so it can neither accept nor open connections",
			"raise the limit of open files on "+id+", with LimitNOFILE in systemd or with ulimit -n, or for the whole machine with fs.file-max")
	}
	for _, n := range f.Nodes {
		for _, p := range n.Peers {
			probes++
			if p.Error != "" {
				if slices.Contains(exhausted, n.NodeID) || slices.Contains(exhausted, p.ID) {
					continue
				}
				reason, _, _ := strings.Cut(p.Error, ": tls: failed to verify certificate: x509: certificate signed by unknown") // already explained
				failures.add(p.ID+" at "+p.Address+": "+strings.TrimPrefix(reason, "dialing "+p.Address+": "), n.NodeID)
				continue
			}
			working++
			if p.RoundTripMs > electionMs(n)/4 {
				c.add(Warning, fmt.Sprintf("a round trip from %s to %s takes %s, which delays writes and can cause elections", n.NodeID, p.ID, formatMs(p.RoundTripMs)),
					"move the nodes closer together, or raise election_timeout on all nodes to ten times the round trip")
			}
		}
	}
	for _, failure := range failures.values() {
		c.add(Error, series(failures[failure])+" cannot reach "+failure, peerFix(failure))
	}
	responding := 0
	for _, api := range f.APIs {
		if api.Err == nil {
			responding++
			continue
		}
		level, fix := Error, apiFix(api.Err.Error(), exhausted)
		if api.Discovered {
			level, fix = Warning, fix+"; if this machine uses another address for it, add that to --nodes"
		}
		c.add(level, fmt.Sprintf("this machine cannot use the API at %s: %v", api.URL, api.Err), fix)
	}
	c.summarize("%d of %d APIs respond", responding, len(f.APIs))
	if probes > 0 {
		c.Summary += fmt.Sprintf(", %d of %d connections between nodes work", working, probes)
	}
}

// outOfFiles returns the nodes that have reached their limit of open files. To others, they only seem not to respond.
func (f *Facts) outOfFiles() (ids []string) {
	for _, n := range f.Nodes {
		if slices.ContainsFunc(n.Peers, func(p admin.PeerProbe) bool { return strings.Contains(p.Error, "too many open files") }) {
			ids = append(ids, n.NodeID)
		}
	}
	return ids
}

// peerFix returns the advice for an error of a cluster port. Errors of other nodes arrive as text.
func peerFix(failure string) string {
	if fix := systemFix(failure); fix != "" {
		return fix
	}
	switch {
	case strings.Contains(failure, "certificate"), strings.Contains(failure, "TLS"):
		return "give all nodes the same cluster_secret_file, or valid certificates for their addresses from the same cluster_tls_ca"
	case strings.Contains(failure, "connection refused"):
		return "start the node; if it is running, check that its cluster_addr listens on this address"
	}
	return "check that the node is running at this address, and that firewalls let the other nodes reach the port"
}

// systemFix returns the advice for an error whose cause is on the machine that connects, or "".
func systemFix(failure string) string {
	switch {
	case strings.Contains(failure, "too many open files"):
		return "raise the limit of open files on the machine that connects, with LimitNOFILE in systemd or with ulimit -n"
	case strings.Contains(failure, "no such host"):
		return "check the spelling of the host name, and that the machine that connects can resolve it"
	case strings.Contains(failure, "network is unreachable"), strings.Contains(failure, "no route to host"):
		return "check the address, that its host is up, and the routes and firewalls of the machine that connects"
	}
	return ""
}

// apiFix returns the advice for an error of an API. A URL that does not respond may belong to any exhausted node.
func apiFix(failure string, exhausted []string) string {
	if fix := systemFix(failure); fix != "" {
		return fix
	}
	switch {
	case strings.Contains(failure, "certificate"):
		return "set --ca to the authority of the node's http_tls_cert, which must be valid and contain this host"
	case strings.Contains(failure, "unauthenticated"), strings.Contains(failure, "forbidden"):
		return "set ONCED_TOKEN to a token with the role admin that is in the tokens_file of every node"
	case len(exhausted) > 0 && !strings.Contains(failure, "connection refused"):
		return "raise the limit of open files on " + series(exhausted) + ", and run this command again"
	}
	return "check that the node is running, that the URL matches its http_addr and TLS settings, and that no firewall blocks the port"
}

// maxOffsetMs is the difference between clocks that package clock allows for.
const maxOffsetMs = 100

// checkClocks compares each clock with the median, as measured by the node that reaches the most others.
func (f *Facts) checkClocks(c *Check) {
	var clocks []admin.PeerProbe
	for _, n := range f.Nodes {
		reached := slices.DeleteFunc(slices.Clone(n.Peers), func(p admin.PeerProbe) bool { return p.Error != "" })
		if len(reached) >= len(clocks) {
			clocks = append(reached, admin.PeerProbe{ID: n.NodeID})
		}
	}
	if len(clocks) < 2 {
		c.Summary = "a comparison needs two connected nodes"
		return
	}
	slices.SortFunc(clocks, func(a, b admin.PeerProbe) int { return cmp.Compare(a.ClockOffsetMs, b.ClockOffsetMs) })
	c.summarize("%d clocks are within %s", len(clocks), formatMs(clocks[len(clocks)-1].ClockOffsetMs-clocks[0].ClockOffsetMs))
	median := clocks[len(clocks)/2]
	for _, clock := range clocks {
		offset, direction := clock.ClockOffsetMs-median.ClockOffsetMs, "ahead of"
		if offset < 0 {
			direction = "behind"
		}
		if uncertainty := (clock.RoundTripMs + median.RoundTripMs) / 2; math.Abs(offset)-uncertainty > maxOffsetMs {
			c.add(Warning, fmt.Sprintf("the clock of %s is %s %s that of %s", clock.ID, formatMs(math.Abs(offset)), direction, median.ID),
				"synchronize the clocks with NTP; leases can end early if most of them are wrong")
		}
	}
}

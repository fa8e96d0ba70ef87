package doctor

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// healthy returns the facts of three nodes without a problem.
func healthy() Facts {
	f := Facts{Now: time.Now(), Status: admin.ClusterStatus{ClusterID: "a", NodeID: "n1", Leader: "n1"}}
	names := []string{"n1", "n2", "n3"}
	for _, name := range names {
		n := admin.NodeDiagnosis{
			NodeID: name, ClusterID: "a", Version: "v2",
			Certificates: []admin.Certificate{{Name: "http_tls_cert", ExpiresAt: inDays(30)}},
			Disk:         admin.DiskDiagnosis{SyncMedianMs: 5, SyncMaxMs: 500, FreeBytes: 10 << 30, MinBytes: 1 << 20},
			Resources:    admin.Resources{OpenFiles: 50, MaxOpenFiles: 65536, MemoryBytes: 200 << 20, MaxMemoryBytes: 1 << 30},
			Settings:     map[string]string{"election_timeout": "1s", "gateway_secret_file": "x"},
		}
		for _, other := range names {
			if other != name {
				n.Peers = append(n.Peers, admin.PeerProbe{ID: other, Address: other + ":1", RoundTripMs: 1})
			}
		}
		f.Nodes, f.APIs = append(f.Nodes, n), append(f.APIs, API{URL: "http://" + name})
		info := admin.MemberInfo{Version: n.Version, Certificates: n.Certificates}
		f.Status.Members = append(f.Status.Members, admin.Member{ID: name, Voter: true, MemberInfo: info})
	}
	return f
}

func inDays(n int) onced.Instant { return onced.InstantOf(time.Now().AddDate(0, 0, n)) }

// TestFindings verifies that each mistake causes one finding and no other.
func TestFindings(t *testing.T) {
	var f Facts
	var n1 *admin.NodeDiagnosis
	reports := func(kind admin.FindingKind) { // Only n2 itself knows of it.
		info := admin.MemberInfo{Findings: []admin.Finding{{Kind: kind, Text: "n2 has a finding"}}}
		f.AddFindings([]admin.ClusterStatus{{ClusterID: "a", NodeID: "n2", Members: []admin.Member{{ID: "n2", MemberInfo: info}}}})
	}
	route := func(id, service string) *routelist.RouteState { // Each has its own settings.
		if f.Status.Routes == nil {
			f.Status.Routes = &routelist.RouteList{Now: 1, Routes: make([]routelist.RouteState, 0, 2)}
		}
		l := f.Status.Routes
		r := routelist.Route{Service: service, Name: "POST /pay", Match: "POST /pay", Settings: []routelist.RouteSetting{{Name: "scope", Value: id}}}
		l.Routes = append(l.Routes, routelist.RouteState{Route: r, ID: id, Status: routelist.RouteActive, SeenAt: 1, LiveUntil: 2})
		return l.Find(id)
	}
	refuse := func(inUse bool) {
		route("1", "a")
		s := route("2", "a")
		s.Status, s.RefusedAt, s.InUse = routelist.RouteWaiting, 1, inUse
	}
	for i, tc := range []struct {
		change func()
		want   string // a regular expression for the level, the check, the problem, and the fix
	}{
		{func() {}, "ok$"},
		{func() { f.Status.Members[2].Role, f.Nodes = "down", f.Nodes[:2] }, "warning cluster: n3 is down"},
		{func() { n1.CanCreate = true }, "warning cluster: cluster_id is not set on n1.*set cluster_id to a"},
		{func() { n1.CanCreate, f.NoChoice = true, errors.New("cannot tell") }, "warning cluster: cannot tell"}, // a may be a stray node
		{func() { f.Status.Members[0].Backup = &admin.BackupStatus{Error: "denied"} }, "warning cluster: backups are failing on n1: denied"},
		{func() { f.Status.Leader = "" }, "error cluster: there is no leader"},
		{func() { f.Status.Members[2].Voter = false }, "warning cluster: .*add nodes"},
		{func() { f.Nodes = append(f.Nodes, admin.NodeDiagnosis{NodeID: "n4"}) }, "warning cluster: n4 has not joined"},
		{func() { f.Nodes = append(f.Nodes, admin.NodeDiagnosis{NodeID: "n4", ClusterID: "b"}) }, "error cluster: .*a on n1, n2, and n3; b on n4"},
		{func() { f.Nodes = append(f.Nodes, admin.NodeDiagnosis{NodeID: "n0", ClusterID: "b"}) }, "error cluster: .*leave n1, n2, and n3 as they are.*peers of n0. Keep every"},
		{func() { reports(admin.FindingSlowDisk) }, "warning cluster: n2 has a finding"},
		{func() { reports(admin.FindingLostEntries) }, "error cluster: n2 has a finding"},
		{func() { reports(admin.FindingCopiedNode) }, "error cluster: n2 has a finding"},

		{func() { n1.Peers[0].Error = "no response" }, "error ports: n1 cannot reach n2 at n2:1.*firewalls"},
		{func() { n1.Peers[0].Error = "socket: too many open files" }, "error ports: .*raise the limit of open files"},
		{func() { f.APIs[0].Err = errors.New("lookup n1: no such host") }, "error ports: .*spelling of the host name"},
		{func() { n1.Peers[0].RoundTripMs = 300 }, "warning ports: a round trip from n1 to n2"},
		{func() { f.APIs[0].Err = errors.New("bad certificate") }, "error ports: .*set --ca"},
		{func() { f.APIs[0].Err = errors.New("forbidden") }, "error ports: .*role admin"},
		{func() { f.APIs[0].Err, f.APIs[0].Discovered = errors.New("refused"), true }, "warning ports: .*add that to --nodes"},

		{func() { n1.Peers[0].ClockOffsetMs = 150 }, "warning clocks: the clock of n2 is 150.0ms ahead"},
		{func() { n1.Peers[0].ClockOffsetMs, n1.Peers[1].ClockOffsetMs = 2000, 2000 }, "warning clocks: the clock of n1 is 2s behind"},
		{func() { n1.Peers[0].ClockOffsetMs, n1.Peers[0].RoundTripMs = 150, 200 }, "ok$"},

		{func() { n1.Disk.Error = "read-only" }, "error disks: n1 .*read-only"},
		{func() { n1.Disk.Error = "too many open files; raise it" }, "error disks: n1 .*raise it: \n"},
		{func() { n1.Disk.SyncMedianMs = 25 }, "warning disks: a sync takes 25.0ms on n1.*CPU time.*SSD"},
		{func() { n1.Disk.SyncMaxMs = 1500 }, "warning disks: the slowest sync took 1.5s"},

		{func() { n1.Resources.MaxOpenFiles = 1024 }, "warning limits: .*only 1024 files.*to 65536"},
		{func() { n1.Resources = admin.Resources{MaxOpenFiles: 1024} }, "warning limits: .*only 1024 files and connections[^,]"},
		{func() { n1.Resources.OpenFiles = 60000 }, "warning limits: .*uses 60000.*to 131072"},
		{func() { n1.Resources.MaxMemoryBytes = 300 << 20 }, "warning limits: .*at least 512 MiB"},
		{func() { n1.Resources.MemoryBytes = 1 << 30 }, "warning limits: .*at least 2.0 GiB"},
		{func() { n1.Disk.TableBytes = 5 << 30 }, "warning limits: .*may need 11 GiB"},
		{func() { n1.Resources = admin.Resources{} }, "ok$"},

		{func() { n1.Certificates[0].ExpiresAt = inDays(3) }, "warning certificates: .*n1 in http_tls_cert expires"},
		{func() { n1.Certificates[0].ExpiresAt = inDays(-1) }, "error certificates: .*expired"},
		{func() { n1.Certificates[0].IssuedAt = inDays(1) }, "error certificates: .*not valid before"},

		{func() { n1.Version = "v3" }, "warning versions: .*different versions"},
		{func() { f.Nodes = f.Nodes[:2] }, "warning versions: .*of n3 were not checked"},

		{func() { n1.Settings["election_timeout"] = "2s" }, "warning settings: election_timeout differs: 2s on n1; 1s on n2 and n3"},
		{func() {
			n1.Settings["gateway.tenant"], f.Nodes[1].Settings["gateway.tenant"] = "single", "authorization"
		}, "error settings: gateway.account differs: single on n1; authorization on n2"},
		{func() { n1.Settings["gateway_secret_file"] = "y" }, "error settings: .*RUNS AGAIN"},
		{func() { delete(n1.Settings, "gateway_secret_file") }, "ok$"},

		{func() { route("1", "a"); route("2", "b") }, "ok$"},
		{func() { route("1", routelist.NodesService) }, "warning routes: the gateways in the nodes do not name.*set service"},
		{func() { route("1", "") }, "warning routes: standalone gateways do not name.*POST /pay.*set service"},
		{func() { route("1", "a"); route("2", "").SeenAt = -1e6 }, "warning routes: .*runs with other settings"},
		{func() { refuse(false) }, "warning routes: a reload was refused"},
		{func() { refuse(true) }, "error routes: .*responds with 503"},
	} {
		f = healthy()
		n1 = &f.Nodes[0]
		tc.change()
		r := Examine(f)
		got := string(r.Level)
		for _, c := range r.Checks {
			for _, finding := range c.Findings {
				got += fmt.Sprintf(" %s: %s: %s\n", c.Name, finding.Problem, finding.Fix)
			}
		}
		if !regexp.MustCompile("^"+tc.want).MatchString(got) || strings.Count(got, "\n") > 1 {
			t.Errorf("case %d: got %q, want %q", i, got, tc.want)
		}
	}
}

func TestNodeWithoutFilesIsTheOnlyCause(t *testing.T) {
	f := healthy()
	f.Nodes[1].Peers[0].Error = "socket: too many open files"
	f.Nodes[0].Peers[0].Error, f.APIs[0].Err = "no response", errors.New("it did not respond in time")
	var c Check
	f.checkPorts(&c)
	if got := fmt.Sprint(c.Findings); len(c.Findings) != 2 || strings.Count(got, "raise the limit of open files on n2") != 2 {
		t.Errorf("got %s", got)
	}
}

func TestNothingPassesWithoutFacts(t *testing.T) {
	for _, c := range Examine(Facts{APIs: []API{{Err: errors.New("refused")}}}).Checks {
		if c.Level == OK {
			t.Errorf("the check of the %s passes: %s", c.Name, c.Summary)
		}
	}
}

package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// checkCluster reports the problems of onced status, except for those that have their own check.
func (f *Facts) checkCluster(c *Check) {
	if f.NoChoice != nil {
		c.add(Warning, f.NoChoice.Error(), "")
	}
	s := f.Status
	if s.NodeID == "" {
		return
	}
	s.Members, s.Routes = slices.Clone(s.Members), nil
	voters := 0
	for i, m := range s.Members {
		s.Members[i].Certificates = nil
		if m.Voter {
			voters++
		}
	}
	s.Assess(f.Now)
	backups := "no scheduled backups"
	if _, interval := s.NewestBackup(); interval > 0 {
		backups = "backups are scheduled"
	}
	c.summarize("%s, leader %s, %s", count(voters, "voter"), cmp.Or(s.Leader, "unknown"), backups)
	if voters == 0 {
		c.Summary = "the members are not known yet"
	}
	level := Warning
	if s.Leader == "" || s.Health == admin.NoMajority {
		level = Error
	}
	for _, m := range s.Members {
		for _, finding := range m.Findings {
			c.addOnce(worse(level, findingLevels[finding.Kind]), finding.Text)
		}
	}
	for _, problem := range s.Problems { // They begin with the findings.
		c.addOnce(level, problem)
	}
	if f.Twins != "" {
		c.add(Error, f.Twins, "")
	}
	if voters == 1 || voters == 2 {
		c.add(Warning, "the cluster stops if a single node fails", "add nodes until there are three")
	}
	for _, m := range s.Members {
		if m.Backup != nil && m.Backup.Error != "" {
			c.add(Warning, fmt.Sprintf("backups are failing on %s: %s", m.ID, m.Backup.Error), "check backup_dir or backup_s3, and its permissions")
		}
	}
	f.checkClusterIDs(c)
}

// findingLevels contains the findings after which an operation can run twice.
var findingLevels = map[admin.FindingKind]Level{admin.FindingLostEntries: Error, admin.FindingCopiedNode: Error}

// checkClusterIDs finds nodes that belong to another cluster or could create one.
func (f *Facts) checkClusterIDs(c *Check) {
	clusters, unprotected := groups{}, groups{}
	for _, n := range f.Nodes {
		if n.CanCreate {
			unprotected.add(n.ClusterID, n.NodeID)
		}
		clusters.add(n.ClusterID, n.NodeID)
		if n.ClusterID == "" && f.Status.ClusterID != "" {
			c.add(Warning, n.NodeID+" has not joined the cluster", "its log says what it is waiting for")
		}
	}
	if nodes := unprotected[f.Status.ClusterID]; len(nodes) > 0 && len(clusters) == 1 && f.NoChoice == nil {
		c.add(Warning, "cluster_id is not set on "+series(nodes)+", so a wrong mount path could start an empty cluster",
			"set cluster_id to "+f.Status.ClusterID+", and restart the nodes one at a time")
	}
	if len(clusters) < 2 {
		return
	}
	problem := fmt.Sprintf("the nodes belong to different clusters: %s", clusters)
	suspects, intact := "the nodes", ""
	if id, ok := clusters.largest(); ok {
		var strays []string
		for _, other := range clusters.values() {
			if other != id {
				strays = append(strays, clusters[other]...)
			}
		}
		suspects, intact = series(strays), "leave "+series(clusters[id])+" as they are; "
	}
	c.add(Error, problem, intact+"check --nodes, and the data_dir and peers of "+suspects+
		". Keep every data directory: if one service has used both clusters, each has keys that the other lacks, and operations can run twice")
}

// members returns the version and the certificates of every node that has reported them, in the status or a diagnosis.
func (f *Facts) members() (all []admin.NodeDiagnosis) {
	for _, m := range f.Status.Members {
		if m.Version != "" && !f.HasNode(f.Status.ClusterID, m.ID) {
			all = append(all, admin.NodeDiagnosis{NodeID: m.ID, Version: m.Version, Certificates: m.Certificates})
		}
	}
	return append(all, f.Nodes...)
}

func (f *Facts) checkVersions(c *Check) {
	versions := groups{}
	for _, n := range f.members() {
		versions.add(n.Version, n.NodeID)
	}
	if len(versions) > 0 {
		c.summarize("%s", versions)
	}
	if len(versions) > 1 {
		c.add(Warning, "the nodes run different versions", "finish the upgrade; onced upgrade check says when you can restart the next node")
	}
	for _, m := range f.Status.Members {
		if !m.Down() && !f.HasNode(f.Status.ClusterID, m.ID) {
			c.add(Warning, fmt.Sprintf("the disk, limits, settings, and outgoing connections of %s were not checked, because it does not report them", m.ID),
				"add its API to --nodes")
		}
	}
}

func (f *Facts) checkCertificates(c *Check) {
	var expiries []onced.Instant
	for _, n := range f.members() {
		c.summarize("no certificate files are in use")
		for _, cert := range n.Certificates {
			expiries = append(expiries, cert.ExpiresAt)
			subject := fmt.Sprintf("the certificate of %s in %s", n.NodeID, cert.Name)
			const renew = "replace the file, and send SIGHUP to the node"
			switch {
			case f.Now.After(cert.ExpiresAt.Time()):
				c.add(Error, subject+" expired at "+formatTime(cert.ExpiresAt), renew)
			case f.Now.Before(cert.IssuedAt.Time()):
				c.add(Error, subject+" is not valid before "+formatTime(cert.IssuedAt), "check the clocks, or "+renew)
			case f.Now.After(cert.RenewalTime()):
				c.add(Warning, subject+" expires at "+formatTime(cert.ExpiresAt), renew)
			}
		}
	}
	if len(expiries) > 0 {
		c.summarize("%s, valid until %s or later", count(len(expiries), "certificate"), formatTime(slices.Min(expiries)))
	}
	f.checkTrust(c)
}

func formatTime(t onced.Instant) string { return t.Time().Format(time.RFC3339) }

// differences contains the findings for settings that need more than the usual warning.
var differences = map[string]Finding{
	"gateway_secret_file": {Level: Error, Fix: "give all gateways of a service the secret that most requests have used, and restart them; " +
		"until then, a retry at another gateway fails or RUNS AGAIN"},
	"gateway.service":     {Level: Warning, Fix: "set the same name on all nodes, and send SIGHUP; until then, the cluster cannot compare their routes"},
	"gateway.tenant":      {Level: Error, Fix: "set the same value on all nodes, and send SIGHUP; until then, a retry at another gateway fails or RUNS AGAIN"},
	"gateway.routes":      {Level: Error, Fix: "copy the same routes to all nodes, and send SIGHUP; until then, a retry at another gateway can RUN AGAIN"},
	"tokens_file":         {Level: Error, Fix: "copy the same file to all nodes, and send SIGHUP; until then, a revoked token can work, and a new one can fail"},
	"cluster_secret_file": {Level: Error, Fix: "copy the same file to all nodes, and send SIGHUP; see docs/rotation.md"},
	"encryption_key_file": {Level: Error, Fix: "give all nodes the same file, with every key that one of them has; until then, encryption is not on, or an old key writes"},
	"redis_in_flight":     {Level: Error, Fix: "set the same value on all nodes, and restart them one at a time; until then, unknown outcomes can be missed"},
	"notify_url":          {Level: Warning, Fix: "set the same value on all nodes, and restart them one at a time, because only the leader sends notifications"},
	"backup destination":  {Level: Warning, Fix: "set the same backup_dir or backup_s3 on all nodes, because only the leader makes backups"},
}

func (f *Facts) checkSettings(c *Check) {
	if len(f.Nodes) < 2 {
		c.Summary = "a comparison needs two nodes"
		return
	}
	settings := map[string]groups{}
	for _, n := range f.Nodes {
		for name, value := range n.Settings {
			if settings[name] == nil {
				settings[name] = groups{}
			}
			settings[name].add(value, n.NodeID)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if len(settings[name]) > 1 {
			d := cmp.Or(differences[name], Finding{Level: Warning, Fix: "set the same value on all nodes, and restart them one at a time"})
			option := strings.Replace(name, "gateway.tenant", "gateway.account", 1) // Nodes report it by its old name.
			c.add(d.Level, fmt.Sprintf("%s differs: %s", option, settings[name]), d.Fix)
		}
	}
	c.summarize("%d of %d are equal on %d nodes", len(settings)-len(c.Findings), len(settings), len(f.Nodes))
}

// groups contains the names of the nodes that have each value.
type groups map[string][]string

// add ignores a value that is unknown.
func (g groups) add(value, node string) {
	if value != "" {
		g[value] = append(g[value], node)
		slices.Sort(g[value])
	}
}

// values returns the values, sorted by the names of the nodes that have them.
func (g groups) values() []string {
	return slices.SortedFunc(maps.Keys(g), func(a, b string) int { return cmp.Or(slices.Compare(g[a], g[b]), cmp.Compare(a, b)) })
}

// largest returns the value that more nodes have than any other. It returns false for a tie.
func (g groups) largest() (value string, ok bool) {
	most := 0
	for v, nodes := range g {
		if len(nodes) >= most {
			value, ok, most = v, len(nodes) > most, len(nodes)
		}
	}
	return value, ok
}

// String returns a string such as "1s on n1 and n2; 2s on n3".
func (g groups) String() string {
	var parts []string
	for _, value := range g.values() {
		parts = append(parts, value+" on "+series(g[value]))
	}
	return strings.Join(parts, "; ")
}

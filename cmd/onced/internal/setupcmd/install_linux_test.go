package setupcmd

import (
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/internal/wire"
)

// copySetup makes a copy of the setup folder.
func (m machine) copySetup(name string) {
	for path, content := range m.all() {
		if rest, ok := strings.CutPrefix(path, "setup/"); ok {
			m.write(name+"/"+rest, content)
		}
	}
}

func TestOlderCopyIsRefused(t *testing.T) {
	m := installed(t)
	m.copySetup("old")
	m.must("connect billing --private --setup ROOT/setup")
	m.must("install ROOT/setup/n1")
	m.refuses("install ROOT/old/n1", "it lacks the changes of onced connect billing at 20")
	for range 3 { // The copy has more revisions now than the current folder.
		m.must("renew --setup ROOT/old")
	}
	m.refuses("install ROOT/old/n1", "To go back on purpose, add --force")
	m.must("install ROOT/old/payments") // That folder has not changed since.

	m.must("install ROOT/old/n1 --force")
	if strings.Contains(m.read("etc/onced/tokens"), "billing") {
		t.Error("--force has not gone back")
	}
	m.must("install ROOT/old/n1")
	m.refuses("install ROOT/setup/n1", "it lacks the changes of onced renew")
	m.must("install ROOT/setup/n1 --force")

	m.must("replace payments --setup ROOT/setup")
	m.must("install ROOT/setup/payments")
	m.refuses("install ROOT/old/payments", "it lacks the changes of onced token replace payments")
}

// TestOlderCopyAfterEdits changes secrets by hand, which adds no revision.
func TestOlderCopyAfterEdits(t *testing.T) {
	for file, edit := range map[string]func(machine, string) string{
		"tokens": func(_ machine, old string) string { return old[:strings.LastIndex(old, "sha256:")] },
		"secret": func(machine, string) string { return string(secretfile.Generate()) },
		keysFile: func(_ machine, old string) string { return string(secretfile.Generate()) + old },
	} {
		m := installed(t)
		m.copySetup("old")
		m.write("setup/n1/"+file, edit(m, m.read("setup/n1/"+file)))
		m.must("install ROOT/setup/n1")
		m.must("renew --setup ROOT/old")
		m.refuses("install ROOT/old/n1", "brings back what an earlier installation has removed from "+file)
	}
}

func TestNewerFolderMayRemoveThings(t *testing.T) {
	m := installed(t)
	before := m.read("setup/n1/tokens")
	m.write("setup/n1/tokens", before+"sha256:"+strings.Repeat("ab", 32)+" default operator alice\n")
	m.must("install ROOT/setup/n1")
	m.write("setup/n1/tokens", before)
	m.must("install ROOT/setup/n1")
	m.write("setup/n1/tokens", before+"sha256:"+strings.Repeat("cd", 32)+" kiosk gateway kiosk\n")
	m.must("install ROOT/setup/n1")
	m.write("setup/n1/tokens", before) // That could as well be a copy from before the edit.
	m.refuses("install ROOT/setup/n1", "it lacks the token of kiosk")
	m.must("install ROOT/setup/n1 --force")
	m.editTokens(`.* payments\n`, "")
	if out := m.must("install ROOT/setup/n1"); !strings.Contains(out, `revoked: ["payments"]`) {
		t.Errorf("the output does not name the revoked token:\n%s", out)
	}
}

func TestOlderCopyWithoutRevisions(t *testing.T) {
	m := newMachine(t)
	m.must(initCluster)
	m.copySetup("old")
	m.must("connect billing --private --setup ROOT/setup")
	m.remove("old/n1/"+revisionsFile, "setup/n1/"+revisionsFile)
	m.must("install ROOT/setup/n1")
	m.refuses("install ROOT/old/n1", "it lacks the token of billing")
	m.must("renew --setup ROOT/old")
	m.refuses("install ROOT/old/n1", "it lacks the token of billing")
	m.must("retire billing --setup ROOT/setup")
	m.must("install ROOT/setup/n1")
}

func TestInstallUsesTheRealParsers(t *testing.T) {
	m := installed(t)
	for _, c := range []struct{ file, old, next, want string }{
		{"n1/onced.yaml", "node_id: n1\n", "node_id: n1\nelection_timeout: 1ms\n", "election_timeout: 1ms is out of range"},
		{"n1/onced.yaml", "node_id: n1\n", "node_id: n1\nnode_id: n1\n", "node_id"},
		{"n1/onced.yaml", "node_id: n1\n", "node_id: n1\nnotify_url: https://hooks.example\n", "notify_secret_file"},
		{"n1/onced.yaml", "/tls.key", "/missing.key", "no such file"},
		{"n1/onced.yaml", "encryption_key_file", "# encryption_key_file", "lacks the key"},
		{"n1/onced.yaml", "node_id: n1\n", "node_id:\u00a0n1\n", "no-break space"},
		{"n1/tokens", " gateway ", " gatway ", "tokens_file"},
		{"n1/tls.key", m.read("setup/n1/tls.key"), m.read("setup/n2/tls.key"), "does not match"},
		{"n1/secret", m.read("setup/n1/secret"), "short", "cluster_secret_file"},
		{"n1/" + keysFile, "\n", "x\n", "encryption_key_file"},
		{"payments/gateway.yaml", "nodes: https", "nodes: ftp", "nodes"},
		{"payments/gateway.yaml", ":3000", ":8080", "the gateway's own address"},
		{"payments/gateway.yaml", "account: authorization", "account: single", "the cluster cannot say whether that hides live keys"},
		{"payments/gateway-token", "\n", " and more\n", "token_file"},
		{"payments/ca.crt", "BEGIN", "BEGUN", "ca.crt"},
	} {
		before := m.read("setup/" + c.file)
		m.edit("setup/"+c.file, c.old, c.next)
		folder, _, _ := strings.Cut(c.file, "/")
		m.refuses("install ROOT/setup/"+folder, c.want)
		m.write("setup/"+c.file, before)
	}
}

func TestInstallReadsTheUnitsVariables(t *testing.T) {
	m := installed(t)
	t.Setenv("ONCED_NODE_ID", "the operator's")
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	m.edit("setup/n1/onced.yaml", "backup_dir:", "backup_s3: {endpoint: 'http://127.0.0.1:1', bucket: backups}\n# backup_dir:")
	m.refuses("install ROOT/setup/n1", "no credentials")
	m.write("etc/onced/onced.env", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY='secret'\n")
	m.must("install ROOT/setup/n1")
}

func TestListOfNodesWithAnEmptyLine(t *testing.T) {
	m := installed(t)
	nodes := settingOf([]byte(m.read("etc/onced/gateway.yaml")), "nodes")
	m.edit("etc/onced/gateway.yaml", "nodes: "+nodes, "log_level: warn\nnodes:\n  - "+strings.ReplaceAll(nodes, ",", "\n\n  - "))
	restored := wire.SuccessorID(m.clusterID(), strings.Repeat("a", 32))
	for _, file := range []string{gatewayFile, serviceFile} {
		m.edit("setup/payments/"+file, m.clusterID(), restored)
	}
	m.edit("setup/payments/gateway.yaml", m.network+"3:", m.network+"4:")
	m.must("install ROOT/setup/payments")
	m.want("etc/onced/gateway.yaml", "log_level: warn\nnodes: https://NET1:8480,https://NET2:8480,https://NET4:8480\nca: ", restored)
}

func TestFolderAsPeopleSaveIt(t *testing.T) {
	for name, save := range map[string]func(string) string{
		"CRLF":    func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") },
		"a mark":  func(text string) string { return "\ufeff" + text },
		"Notepad": func(text string) string { return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00" },
	} {
		m := installed(t)
		before := m.all()
		for path, content := range before {
			if strings.HasPrefix(path, "setup/") {
				m.write(path, save(content))
			}
		}
		m.must("install ROOT/setup/n1")
		m.must("install ROOT/setup/payments")
		after := m.all()
		maps.DeleteFunc(after, func(path, content string) bool { return strings.HasPrefix(path, "setup/") || before[path] == content })
		if len(after) > 0 {
			t.Errorf("%s: install has changed %v", name, after)
		}
		for _, command := range []string{"renew --new-key", "connect payments 10.0.1.3", "connect billing --private", "replace payments", "retire billing"} {
			m.must(command + " --setup ROOT/setup")
		}
		m.must("install ROOT/setup/n1")
		m.must("install ROOT/setup/payments")
		m.want("setup/payments-haproxy.cfg", "server s0 10.0.1.1:8080 check\n", "server 10.0.1.3 10.0.1.3:8080 check\n")
	}
}

func TestInstallLeavesNoSecrets(t *testing.T) {
	temporary := t.TempDir()
	m := installed(t)
	t.Setenv("TMPDIR", temporary)
	m.must("install ROOT/setup/n1")
	m.edit("setup/n1/onced.yaml", "backup_dir", "bakup_dir")
	m.refuses("install ROOT/setup/n1", m.root+"/etc/onced/onced.yaml:")
	if entries, _ := os.ReadDir(temporary); len(entries) > 0 {
		t.Errorf("%v remain", entries)
	}
}

package browsertest

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"

	"github.com/onced/onced/internal/harness"
)

// TestPartition uses a cluster from onced init over HTTPS, while its nodes run but cannot reach each other.
func TestPartition(t *testing.T) {
	b := startBrowser(t)
	s := startSetup(t)
	stored := s.onced("token", "create", "--name", "bob", "--role", "operator")
	emergency := startBrowser(t)
	b.acceptCertificates()
	emergency.acceptCertificates()
	b.signIn(s.url, stored)
	b.waitTexts("td[data-label=Role] .leader", "leader")
	emergency.signIn(s.url, s.fileToken)
	evaluate[chromedp.Void](b, `new MutationObserver(() => window.sawSilence ||= /node does not respond/.test(document.body.textContent))
		.observe(document.body, {subtree: true, childList: true})`)

	heal := s.partition()
	const headline = "This node cannot reach a majority of the nodes"
	b.waitTexts("h1", headline)
	b.waitText(".health", "Start the other nodes again, or check the network.")
	b.waitText(".health", "sign in with a token from the tokens file")
	b.screenshot("partition")
	if evaluate[bool](b, "Boolean(window.sawSilence)") {
		t.Error("the console has said that the node does not respond")
	}
	emergency.waitText(".health", "n1 cannot reach n2 and n3")
	emergency.click("nav a", "Unknown outcomes")
	emergency.waitTexts("h1", headline)
	b.run(chromedp.Reload())
	b.waitTexts(".failure h1", headline)
	b.checkPage("partition")
	b.screenshot("partition-reloaded")

	heal()
	emergency.waitTexts("h1", "No unknown outcomes")
	b.waitTexts("td[data-label=Role] .leader", "leader")
	b.waitText("#account", "bob")
}

// acceptCertificates lets the tab use nodes whose authority Chromium does not know.
func (b *browser) acceptCertificates() {
	b.t.Helper()
	b.run(chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true})
		return err
	}))
}

// setup is a cluster from onced init. Each machine is a directory and a loopback address.
type setup struct {
	t         *testing.T
	dir       string
	url       string // of the first node
	fileToken string // an operator's token from the tokens file

	network sync.RWMutex // While it is locked, no data passes between the nodes.
}

func startSetup(t *testing.T) *setup {
	prefix := fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250))
	s := &setup{t: t, dir: t.TempDir(), url: "https://" + prefix + "1:8480"}
	s.onced("init", "--root", s.dir+"/1", "--backup-dir", s.dir+"/1/var/backups/onced", prefix+"1", prefix+"2", prefix+"3")
	token, err := os.ReadFile(s.dir + "/onced-setup/operator-token")
	s.must(err)
	for _, machine := range []string{"1", "2", "3"} {
		s.startNode(machine, prefix+machine)
	}
	s.fileToken = strings.TrimSpace(string(token))
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	s.must(harness.Poll(ctx, func() error { return s.command("status", "--ready").Run() }))
	return s
}

// startNode installs the folder of a node, and starts it behind a relay on its cluster port.
func (s *setup) startNode(machine, host string) {
	root, folder := filepath.Join(s.dir, machine), filepath.Join(s.dir, "onced-setup", "n"+machine)
	settings, err := os.ReadFile(folder + "/onced.yaml")
	s.must(err)
	local := strings.NewReplacer(s.dir+"/1/", root+"/", "0.0.0.0", host)
	s.must(os.WriteFile(folder+"/onced.yaml", []byte(local.Replace(string(settings))), 0o600))
	s.onced("install", folder)
	s.relay(host+":8481", host+":8491")
	node := &harness.Process{
		Args: []string{binary, "serve", "--config", root + "/etc/onced/onced.yaml", "--cluster-addr", host + ":8491"},
		Log:  root + ".log",
	}
	s.must(node.Start())
	s.t.Cleanup(node.Kill)
}

// relay forwards the connections to an address.
func (s *setup) relay(from, to string) {
	listener, err := net.Listen("tcp", from)
	s.must(err)
	s.t.Cleanup(func() { listener.Close() })
	forward := func(destination, source net.Conn) {
		defer destination.Close()
		_, _ = io.Copy(gatedWriter{destination, &s.network}, source) // It ends when a node closes the connection.
	}
	go func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return
			}
			node, err := net.Dial("tcp", to)
			if err != nil {
				caller.Close()
				continue
			}
			go forward(node, caller)
			go forward(caller, node)
		}
	}()
}

// gatedWriter waits with each write while its gate is locked.
type gatedWriter struct {
	io.Writer
	gate *sync.RWMutex
}

func (w gatedWriter) Write(data []byte) (int, error) {
	w.gate.RLock()
	defer w.gate.RUnlock()
	return w.Writer.Write(data)
}

// partition holds back all data between the nodes, without closing a connection, until heal is called.
func (s *setup) partition() (heal func()) {
	s.network.Lock()
	heal = sync.OnceFunc(s.network.Unlock)
	s.t.Cleanup(heal)
	return heal
}

// command returns an onced command. Once the nodes are started, it calls the first one as an operator.
func (s *setup) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), binary, args...)
	cmd.Dir, cmd.Env = s.dir, []string{"PATH=" + os.Getenv("PATH")}
	if s.fileToken != "" {
		cmd.Env = append(cmd.Env, "ONCED_NODES="+s.url, "ONCED_CA="+s.dir+"/onced-setup/ca.crt", "ONCED_TOKEN="+s.fileToken)
	}
	return cmd
}

// onced runs a command that must succeed, and returns its output.
func (s *setup) onced(args ...string) string {
	s.t.Helper()
	var problems strings.Builder
	cmd := s.command(args...)
	cmd.Stderr = &problems
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("onced %s: %v\n%s", args[0], err, &problems)
	}
	return strings.TrimSpace(string(out))
}

func (s *setup) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

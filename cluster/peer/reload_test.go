package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// rotating is a port whose secrets a test can change.
type rotating struct {
	*Port
	secrets []string
}

func openRotating(t *testing.T, id string, secrets ...string) *rotating {
	t.Helper()
	r := &rotating{secrets: secrets}
	security, err := RotatingSecretTLS(func() (all []Secret, _ error) {
		for _, s := range r.secrets {
			all = append(all, Secret{Value: []byte(s)})
		}
		return all, nil
	}, id)
	if err != nil {
		t.Fatal(err)
	}
	r.Port, _ = open(t, id, security)
	return r
}

func (r *rotating) reload(members []raft.Server, secrets ...string) error {
	r.secrets = secrets
	return r.ReloadTLSAmong(members)
}

func membersOf(ports ...*Port) (members []raft.Server) {
	for _, p := range ports {
		members = append(members, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(p.cfg.ServerID), Address: raft.ServerAddress(p.Addr())})
	}
	return members
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || !strings.Contains(fmt.Sprint(err), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

func TestNodesConnectWithAnyCommonSecret(t *testing.T) {
	const third = "9b2e61d07f4ac385e0d9b7126a4f38c5"
	lists := [][]string{{testSecret}, {otherSecret, testSecret}, {testSecret, otherSecret}, {otherSecret}, {third, testSecret}}
	for i, a := range lists {
		for j, b := range lists {
			err := openRotating(t, "n1", a...).CheckDial(testContext(t), openRotating(t, "n2", b...).Addr())
			if want := slices.ContainsFunc(a, func(s string) bool { return slices.Contains(b, s) }); (err == nil) != want {
				t.Errorf("from list %d to list %d: got the error %v, want a connection: %v", i, j, err, want)
			}
		}
	}
}

func TestEarlierReleaseConnectsDuringRotation(t *testing.T) {
	rotated := openRotating(t, "n1", otherSecret, testSecret).cfg.TLS
	earlier := func() *tls.Config {
		c := secretTLS(t, testSecret, "n2").creds.Load()
		return &tls.Config{Certificates: []tls.Certificate{c.cert}, RootCAs: c.roots, ClientCAs: c.roots, ClientAuth: tls.RequireAndVerifyClientCert}
	}
	for _, pair := range [][2]*tls.Config{{rotated.config(), earlier()}, {earlier(), rotated.config()}} {
		a, b := loopbackPair(t)
		pair[0].ServerName = peerName
		accepted := make(chan error, 1)
		go func() { accepted <- tls.Server(b, pair[1]).HandshakeContext(t.Context()) }()
		wantError(t, errors.Join(tls.Client(a, pair[0]).HandshakeContext(t.Context()), <-accepted), "")
	}
}

func TestReloadKeepsMembersConnected(t *testing.T) {
	a, b, c := openRotating(t, "n1", testSecret), openRotating(t, "n2", testSecret), openRotating(t, "n3", testSecret)
	members := membersOf(a.Port, b.Port, c.Port)
	wantError(t, a.reload(members, otherSecret), "cut this node off from n2 and n3")
	wantError(t, a.CheckDial(testContext(t), b.Addr()), "")

	wantError(t, b.reload(members, otherSecret, testSecret), "")
	wantError(t, a.reload(members, otherSecret), "cut this node off from n3:")

	c.Close()
	wantError(t, b.reload(members, otherSecret), "cut this node off from n1:")
	wantError(t, a.reload(members, otherSecret), "") // A majority has it.

	b.Close()
	wantError(t, a.reload(members, testSecret), "could cost the majority")
	wantError(t, a.reload(members, testSecret, otherSecret), "") // An addition is harmless.
}

func TestReloadClosesConnectionsOfRemovedSecret(t *testing.T) {
	node, caller := openRotating(t, "n1", testSecret), openRotating(t, "old", testSecret)
	started, ended := make(chan bool), make(chan error, 1)
	node.HandleAny("/wait", func(ctx context.Context, _ []byte) ([]byte, error) {
		close(started)
		<-ctx.Done()
		return nil, ctx.Err()
	})
	ctx := testContext(t)
	go func() {
		_, err := caller.Call(ctx, node.Addr(), "/wait", nil)
		ended <- err
	}()
	<-started
	wantError(t, node.reload(nil, otherSecret, testSecret), "")
	if n := connCount(node.Port); n != 1 {
		t.Fatalf("after adding a secret: got %d connections, want the one with a call", n)
	}
	wantError(t, node.reload(nil, otherSecret), "")
	if err := <-ended; err == nil || ctx.Err() != nil {
		t.Fatalf("the connection stayed open: %v", err)
	}
	wantError(t, caller.CheckDial(ctx, node.Addr()), "cluster secret differs")
}

func TestReloadRefusesCertificatesOutOfOrder(t *testing.T) {
	oldCA, nextCA := newCA(t), newCA(t)
	files := []certFiles{newFiles(t), newFiles(t)}
	var ports []*Port
	for i, f := range files {
		oldCA.write(t, f, nil)
		security, err := FileTLS(f.cert, f.key, f.ca)
		wantError(t, err, "")
		p, _ := open(t, fmt.Sprint("n", i+1), security)
		ports = append(ports, p)
	}
	oldPEM, _ := os.ReadFile(files[0].ca)
	nextCA.write(t, files[0], nil)
	nextPEM, _ := os.ReadFile(files[0].ca)
	both := strings.TrimSpace(string(oldPEM)) + string(nextPEM) // without a line break between them
	reload := func(node int, issuer testCA, authorities string, change func(*x509.Certificate)) error {
		issuer.write(t, files[node], change)
		wantError(t, os.WriteFile(files[node].ca, []byte(authorities), 0o600), "")
		return ports[node].ReloadTLSAmong(membersOf(ports...))
	}
	otherHost := func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 2)} }
	wantError(t, reload(0, oldCA, string(oldPEM), otherHost), "would refuse the new certificate")
	wantError(t, reload(0, nextCA, both, nil), "cut this node off from n2")
	wantError(t, reload(1, oldCA, both, nil), "")
	wantError(t, reload(0, nextCA, string(nextPEM), nil), "cut this node off from n2")
	wantError(t, reload(0, nextCA, both, nil), "")
	wantError(t, reload(1, nextCA, string(nextPEM), nil), "")
	wantError(t, reload(0, nextCA, string(nextPEM), nil), "")
}

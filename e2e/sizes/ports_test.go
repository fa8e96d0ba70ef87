//go:build e2e && slow && linux

package sizes

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestRemoteService sends 1,000 protected requests per second to a service on another machine.
// The gateway's machine has 2,000 ports, and a closed connection would keep one for a minute.
func TestRemoteService(t *testing.T) {
	for _, kind := range []string{"HTTP/1.1", "closing", "TLS", "h2c"} {
		t.Run(kind, func(t *testing.T) {
			load := harness.LoadOptions{Callers: 200, Rate: 1000, Count: 4000}
			if kind == "HTTP/1.1" {
				load.Count = 12_000 * *scale
			}
			gatewayMachine, serviceMachine := linkedMachines(t)
			var runs atomic.Int64
			settings := startRemoteService(t, serviceMachine, kind, &runs)
			config := rig.WriteFile(t, "gateway:\n  addr: 192.0.2.1:8080\n  account: header:X-Account\n"+
				"  routes: [{match: POST /payments}]\n"+settings)
			node := &rig.Process{Process: &harness.Process{
				Args: []string{"ip", "netns", "exec", gatewayMachine, testenv.Capped(t, rig.Binary),
					"serve", "--no-auth", "--data-dir", t.TempDir(), "--config", config},
				Log: filepath.Join(t.TempDir(), "onced.log"),
			}}
			if err := node.Start(); err != nil {
				t.Fatal(err)
			}
			defer node.Kill()
			node.WaitServing(t)

			client := &http.Client{Timeout: rig.Timeout, Transport: &http.Transport{
				MaxIdleConnsPerHost: load.Callers,
				DialContext: func(_ context.Context, network, address string) (net.Conn, error) {
					return onMachine(serviceMachine, func() (net.Conn, error) { return net.Dial(network, address) })
				},
			}}
			pay := func(_ context.Context, caller, _ int) error { return payRemotely(client, caller) }
			rig.Eventually(t, func() error { return pay(t.Context(), 0, 0) })
			result := harness.RunLoad(t.Context(), load, pay)
			t.Logf("%d payments in %s", result.Latency.Count(), result.Elapsed.Round(time.Second))
			waiting, _ := exec.Command("ip", "netns", "exec", gatewayMachine, "ss", "-Htn", "state", "time-wait").Output()
			t.Logf("%d sockets in TIME_WAIT", strings.Count(string(waiting), "\n"))
			if result.Failed() > 0 || runs.Load() != int64(1+load.Count) {
				t.Errorf("%d failures and %d runs: %v", result.Failed(), runs.Load(), result.LastError)
			}
		})
	}
}

func payRemotely(client *http.Client, caller int) error {
	r, _ := http.NewRequest(http.MethodPost, "http://192.0.2.1:8080/payments", strings.NewReader(`{"amount":1}`))
	r.Header = http.Header{"Idempotency-Key": {rand.Text()}, "X-Account": {fmt.Sprint("customer-", caller)}}
	response, err := client.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); string(body) != "paid" {
		return fmt.Errorf("status %d: %s", response.StatusCode, body)
	}
	return nil
}

// startRemoteService returns the lines of a gateway block that name the service.
func startRemoteService(t *testing.T, machine, kind string, runs *atomic.Int64) string {
	l, err := onMachine(machine, func() (net.Listener, error) { return net.Listen("tcp", "192.0.2.2:3000") })
	if err != nil {
		t.Fatal(err)
	}
	service := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		runs.Add(1)
		io.WriteString(w, "paid")
	})}}
	t.Cleanup(service.Close)
	switch kind {
	case "TLS":
		var authority string
		service.TLS, authority = serviceCertificate(t, "192.0.2.2")
		service.StartTLS()
		return "  upstream: https://192.0.2.2:3000\n  upstream_ca: " + authority + "\n"
	case "h2c":
		service.Config.Protocols = new(http.Protocols)
		service.Config.Protocols.SetUnencryptedHTTP2(true)
		service.Start()
		return "  upstream: h2c://192.0.2.2:3000\n"
	}
	service.Config.SetKeepAlivesEnabled(kind != "closing")
	service.Start()
	return "  upstream: http://192.0.2.2:3000\n"
}

// serviceCertificate returns a self-signed certificate for an address, and its file.
func serviceCertificate(t *testing.T, ip string) (*tls.Config, string) {
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{IPAddresses: []net.IP{net.ParseIP(ip)}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}
	file := rig.WriteFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}, file
}

// linkedMachines creates two network namespaces with the addresses 192.0.2.1 and 192.0.2.2.
func linkedMachines(t *testing.T) (first, second string) {
	testenv.Programs(t, "ip")
	first, second = "onced-"+rand.Text(), "onced-"+rand.Text()
	for _, name := range []string{first, second} {
		testenv.Root(t, "creating a network namespace", exec.Command("ip", "netns", "add", name).Run())
		t.Cleanup(func() { exec.Command("ip", "netns", "delete", name).Run() })
	}
	for _, command := range []string{
		"-n A link add wire type veth peer name wire netns B",
		"-n A address add 192.0.2.1/24 dev wire", "-n A link set wire up", "-n A link set lo up",
		"-n B address add 192.0.2.2/24 dev wire", "-n B link set wire up",
	} {
		args := strings.Fields(strings.NewReplacer("A", first, "B", second).Replace(command))
		if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v\n%s", command, err, out)
		}
	}
	if _, err := onMachine(first, func() (any, error) {
		return nil, os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("40000 41999"), 0o600)
	}); err != nil {
		t.Fatal(err)
	}
	return first, second
}

// onMachine calls f in a network namespace. Its thread returns afterward, because its end would kill the processes
// that it has started.
func onMachine[T any](name string, f func() (T, error)) (result T, err error) {
	runtime.LockOSThread()
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return result, err
	}
	defer home.Close()
	namespace, err := os.Open("/run/netns/" + name)
	if err != nil {
		return result, err
	}
	defer namespace.Close()
	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		return result, err
	}
	result, err = f()
	if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
		return result, err
	}
	runtime.UnlockOSThread()
	return result, err
}

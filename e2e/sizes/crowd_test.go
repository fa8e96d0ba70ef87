//go:build e2e && slow && linux

package sizes

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
)

// crowdPause is how long the clients of a slow crowd neither read nor write.
const crowdPause = 1200 * time.Millisecond

// crowd is a number of clients that each send one input at the same time.
type crowd struct {
	addr    string
	clients int                // at scale 1
	input   func(i int) string // of a client
	rest    string             // follows the input of all clients; it can be long
	slow    bool               // The clients pause, take what has arrived, and hang up.
	redis   bool
}

// dialDistant connects with the packets and the window of a slow network. On loopback, the kernel would take a whole
// response.
func dialDistant(addr string) (net.Conn, error) {
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4096)
			syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1400)
		})
	}}
	return dialer.Dial("tcp", addr)
}

// sendCrowd returns how many clients have got each result. It fails the test if a result is not among the allowed
// ones.
func (s *site) sendCrowd(c crowd, allowed ...string) map[string]int {
	s.t.Helper()
	var mu sync.Mutex
	var clients sync.WaitGroup
	results := map[string]int{}
	rest := []byte(c.rest)
	for i := range c.clients * *scale {
		clients.Go(func() {
			result := c.send(i, rest)
			mu.Lock()
			defer mu.Unlock()
			results[result]++
		})
	}
	clients.Wait()
	s.t.Logf("results: %v", results)
	for result := range maps.Keys(results) {
		if !slices.Contains(allowed, result) {
			s.t.Errorf("%d clients have got %q, want one of %q", results[result], result, allowed)
		}
	}
	return results
}

// send returns the status and the advice of an HTTP response, the first word of a Redis reply, "waiting", or "cut".
func (c crowd) send(i int, rest []byte) string {
	dial := func(addr string) (net.Conn, error) { return net.Dial("tcp", addr) }
	if c.slow {
		dial = dialDistant
	}
	conn, err := dial(c.addr)
	if err != nil {
		return "no connection"
	}
	defer conn.Close()
	conn.(*net.TCPConn).SetLinger(0)
	conn.SetDeadline(time.Now().Add(time.Duration(*scale) * rig.Timeout))
	go (&net.Buffers{[]byte(c.input(i)), rest}).WriteTo(conn) // It fails after a refusal.
	if c.slow {
		time.Sleep(crowdPause * time.Duration(1+*scale/2))
		conn.SetDeadline(time.Now().Add(crowdPause / 4))
	}
	result, err := c.receive(bufio.NewReader(conn))
	if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
		return "waiting"
	}
	if err != nil {
		return "cut"
	}
	return result
}

func (c crowd) receive(r *bufio.Reader) (string, error) {
	if c.redis {
		var word string
		var length int64
		_, err := fmt.Fscan(r, &word)
		if n, _ := fmt.Sscanf(word, "$%d", &length); n == 1 && !c.slow {
			_, err = io.CopyN(io.Discard, r, length)
		}
		return word, err
	}
	response, err := http.ReadResponse(r, nil)
	if err != nil {
		return "", err
	}
	result := fmt.Sprint(response.StatusCode)
	if response.StatusCode == http.StatusServiceUnavailable {
		body, _ := io.ReadAll(response.Body)
		result += " " + rig.Reply{Status: response.StatusCode, Body: string(body)}.Advice()
	} else if !c.slow {
		_, err = io.Copy(io.Discard, response.Body)
	}
	return result, err
}

// crowdRequest returns the head of an HTTP request. The account and the tenant are those of rig.Post and
// rig.Cluster.Only.
func crowdRequest(target, key string, length int, headers ...string) string {
	lines := append([]string{
		target + " HTTP/1.1", "Host: localhost", "Content-Type: application/json",
		fmt.Sprint("Content-Length: ", length),
		"X-Account: acme", "Onced-Tenant: acme", "Idempotency-Key: " + key,
	}, headers...)
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

func sameInput(input string) func(int) string { return func(int) string { return input } }

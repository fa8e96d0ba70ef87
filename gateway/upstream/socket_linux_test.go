package upstream

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
)

// TestClosedConnection verifies that the service can go on after its response, and that the port is free at once.
func TestClosedConnection(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	order := strings.Repeat("x", 2000)
	closed := make(chan error)
	go func() {
		r, _ := http.NewRequest("POST", "http://"+l.Addr().String(), strings.NewReader(order))
		resp, err := NewClient(nil).Send(r, false, nil)
		if err == nil {
			_, err = io.ReadAll(resp.Body)
		}
		closed <- err
	}()

	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	in := bufio.NewReaderSize(c, 16) // leaves the body in the kernel
	if _, err := http.ReadRequest(in); err != nil {
		t.Fatal(err)
	}
	io.WriteString(c, "HTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\nok")
	if err := <-closed; err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(in); string(rest) != order || err != nil {
		t.Errorf("after its response, the service reads %d bytes and the error %v", len(rest), err)
	}
	c.Close()

	sockets, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		t.Fatal(err)
	}
	const timeWait = "06"
	ours := fmt.Sprintf(":%04X 0100007F:%04X %s ", c.RemoteAddr().(*net.TCPAddr).Port, l.Addr().(*net.TCPAddr).Port, timeWait)
	if strings.Contains(string(sockets), ours) {
		t.Error("the gateway's port is in TIME_WAIT")
	}
}

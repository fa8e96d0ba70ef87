package server

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/tokens"
)

// sharedNode is a real node that three services use.
type sharedNode struct {
	*nodeServer
	client http.Client
}

var sharedServices = []string{onced.DefaultService, "billing", "shipping"}

const (
	operatorToken = "onced_operator"
	sharedTimeout = 30 * time.Second
)

// serviceToken returns a service's token with the role gateway, client, or support. All have the tenant default.
func serviceToken(service, role string) string { return "onced_" + service + "_" + role }

func sharedSettings(t *testing.T) config.Serve {
	lines := []string{tokens.Credential{Name: "operator", Tenant: "default", Roles: tokens.AllRoles}.Line(operatorToken)}
	for _, service := range sharedServices {
		for _, role := range []tokens.Roles{tokens.RoleGateway, tokens.RoleClient, tokens.RoleSupport} {
			c := tokens.Credential{Name: markOf(service) + "-" + role.String(), Tenant: onced.FullTenant(service, "default"), Roles: role}
			c.Creates = service != onced.DefaultService
			lines = append(lines, c.Line(serviceToken(service, role.String())))
		}
	}
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(receiver.Close)

	var parsed config.Serve
	_, err := kong.Must(&parsed).Parse([]string{
		"--node-id=n1", "--data-dir=" + filepath.Join(dir, "data"), "--cache-size=16MiB", "--shutdown-delay=0s", "--metrics-by-tenant",
		"--http-addr=127.0.0.1:0", "--cluster-addr=127.0.0.1:0", "--redis-addr=127.0.0.1:0",
		"--tokens-file=" + write("tokens", strings.Join(lines, "\n")),
		"--notify-url=" + receiver.URL, "--notify-secret-file=" + write("secret", rand.Text()+rand.Text()),
	})
	if err != nil {
		t.Fatal(err)
	}
	settings, err := config.Load(parsed, func(string) bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	settings.NotifyAfter = time.Millisecond
	settings.RedisInFlight = redistable.MarkerList{{Prefix: "running", Lease: time.Hour}}
	return settings
}

func startSharedNode(t *testing.T) *sharedNode {
	ready := make(chan struct{})
	process := Process{Log: slog.New(slog.DiscardHandler), Exit: func(err error) { t.Error(err) }}
	s := newNodeServer(process, Node{Settings: sharedSettings(t), Ready: func(string) { close(ready) }})
	n := &sharedNode{s, http.Client{Timeout: sharedTimeout, Transport: &http.Transport{}}}
	stopped := make(chan error, 1)
	go func() { stopped <- s.run(t.Context()) }()
	select {
	case <-ready:
	case err := <-stopped:
		t.Fatal(err)
	}
	t.Cleanup(func() {
		n.client.CloseIdleConnections()
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
	return n
}

// apiRequest is a call of the HTTP API. Its method defaults to GET.
type apiRequest struct {
	method, path, body string
	headers            map[string]string
}

type apiResponse struct {
	status int
	header http.Header
	body   string // of a stream, the first event
}

func (n *sharedNode) call(t *testing.T, token string, r apiRequest) apiResponse {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, cmp.Or(r.method, "GET"), n.url()+r.path, strings.NewReader(r.body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	for name, value := range r.headers {
		request.Header.Set(name, value)
	}
	response, err := n.client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	var body []byte
	if response.Header.Get("Content-Type") == "text/event-stream" {
		body, err = readEvent(response.Body)
	} else {
		body, err = io.ReadAll(response.Body)
	}
	if err != nil {
		t.Fatal(err)
	}
	return apiResponse{response.StatusCode, response.Header, string(body)}
}

// readEvent returns the first event, and all that has arrived with it.
func readEvent(stream io.Reader) (text []byte, _ error) {
	reader := bufio.NewReader(stream)
	for !strings.HasSuffix(string(text), "\n\n") || reader.Buffered() > 0 {
		line, err := reader.ReadBytes('\n')
		if err != nil {
			return nil, err
		}
		text = append(text, line...)
	}
	return text, nil
}

// mustCall returns the body of a successful response.
func (n *sharedNode) mustCall(t *testing.T, token string, r apiRequest) string {
	t.Helper()
	response := n.call(t, token, r)
	if response.status >= 300 {
		t.Fatalf("%v: got %d %s", r, response.status, response.body)
	}
	return response.body
}

// redisSession sends commands on a new connection, and returns their replies.
func (n *sharedNode) redisSession(t *testing.T, commands ...[]string) (replies []any) {
	t.Helper()
	conn, err := net.Dial("tcp", n.redisListener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(sharedTimeout))
	reader := bufio.NewReader(conn)
	for _, command := range commands {
		text := fmt.Sprintf("*%d\r\n", len(command))
		for _, arg := range command {
			text += fmt.Sprintf("$%d\r\n%s\r\n", len(arg), arg)
		}
		io.WriteString(conn, text) // After an error, the read fails too.
		reply, err := readRedisReply(reader)
		if err != nil {
			t.Fatalf("%q: %v", command, err)
		}
		replies = append(replies, reply)
	}
	return replies
}

// readRedisReply returns an array as []any, a bulk string as its content, and any other reply as its line.
func readRedisReply(reader *bufio.Reader) (any, error) {
	line, err := reader.ReadString('\n')
	if err != nil {
		return nil, err
	}
	line = strings.TrimSpace(line)
	size, _ := strconv.Atoi(line[1:])
	switch {
	case size < 0:
	case line[0] == '$':
		data := make([]byte, size+len("\r\n"))
		_, err := io.ReadFull(reader, data)
		return string(data[:size]), err
	case line[0] == '*':
		elements := make([]any, size)
		for i := range elements {
			if elements[i], err = readRedisReply(reader); err != nil {
				return nil, err
			}
		}
		return elements, nil
	}
	return line, nil
}

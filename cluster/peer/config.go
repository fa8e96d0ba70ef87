package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
)

// MaxNodeID is the maximum length of a node's name, in bytes.
const MaxNodeID = 64

// Config contains the settings of a Port.
type Config struct {
	ServerID  string       // this node's Raft server ID, see NewServerID
	Addr      string       // the address to listen on, host:port; port 0 selects a free one
	Advertise string       // the address at which other nodes reach this one; defaults to Addr
	TLS       *TLS         // nil for cleartext, which requires a loopback address
	Logger    *slog.Logger // nil discards the log

	sockets sockets // for tests
}

// sockets opens the connections of a Port.
type sockets interface {
	Listen(ctx context.Context, network, addr string) (net.Listener, error)
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

// systemSockets uses the real network.
type systemSockets struct {
	net.ListenConfig
	net.Dialer
}

// withDefaults validates c and fills in the defaults.
func (c Config) withDefaults() (Config, error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.sockets == nil {
		c.sockets = &systemSockets{net.ListenConfig{KeepAliveConfig: keepAlive}, net.Dialer{KeepAliveConfig: keepAlive}}
	}
	if err := CheckNodeID(NodeName(c.ServerID)); err != nil {
		return c, err
	}
	if _, _, err := splitAddr(c.Addr); err != nil {
		return c, fmt.Errorf("cluster address: %w", err)
	}
	if c.TLS == nil {
		if err := CheckCleartext(c.Addr); err != nil {
			return c, err
		}
	}
	if c.Advertise == "" {
		c.Advertise = c.Addr
	}
	host, _, err := splitAddr(c.Advertise)
	if err != nil {
		return c, fmt.Errorf("advertised cluster address: %w", err)
	}
	if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
		return c, fmt.Errorf("advertised cluster address %q: expected a host at which other nodes can reach this one", c.Advertise)
	}
	return c, nil
}

// CheckNodeID validates a node's name: 1 to MaxNodeID letters, digits, dots, underscores, and
// hyphens.
func CheckNodeID(id string) error {
	if id == "" {
		return errors.New("node id is empty")
	}
	if len(id) > MaxNodeID {
		return fmt.Errorf("node id is %d bytes long; the limit is %d", len(id), MaxNodeID)
	}
	for _, r := range id {
		letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
		if !letter && !strings.ContainsRune("._-", r) {
			return fmt.Errorf("node id %q: expected only letters, digits, '.', '_', and '-'", id)
		}
	}
	return nil
}

// CheckAddr validates the address of a node's cluster port, host:port.
func CheckAddr(addr string) error {
	host, port, err := splitAddr(addr)
	switch {
	case err != nil:
		return err
	case host == "":
		return fmt.Errorf("address %q: the host is missing", addr)
	case port == 0:
		return fmt.Errorf("address %q: expected a port from 1 to 65535", addr)
	}
	return nil
}

// CheckCleartext returns an error unless addr is on loopback. Without TLS, anyone who can reach the
// port can write to the table.
func CheckCleartext(addr string) error {
	host, _, err := splitAddr(addr)
	if err != nil {
		return fmt.Errorf("cluster address: %w", err)
	}
	ip := net.ParseIP(host)
	if host == "localhost" || (ip != nil && ip.IsLoopback()) {
		return nil
	}
	return fmt.Errorf("cluster address %q is not loopback: it requires a cluster secret or certificates "+
		"(alternatively, listen on 127.0.0.1, ::1, or localhost)", addr)
}

func splitAddr(addr string) (host string, port int, err error) {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("address %q: expected host:port", addr)
	}
	port, err = strconv.Atoi(p)
	if err != nil || port < 0 || port > 65535 {
		return "", 0, fmt.Errorf("address %q: port %q is not a number from 0 to 65535", addr, p)
	}
	if strings.ContainsAny(host, "=,/ \t") {
		return "", 0, fmt.Errorf("address %q: %q is not a host name", addr, host)
	}
	return host, port, nil
}

package config

import (
	"encoding"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/usertext"
)

// Bytes is a size in bytes. Its text form can have a unit: 1048576, 1MiB, or 1MB.
type Bytes int64

var binaryUnits = []struct {
	suffix string
	size   int64
}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// UnmarshalText implements encoding.TextUnmarshaler.
func (b *Bytes) UnmarshalText(text []byte) error {
	n, err := usertext.ParseSize(string(text))
	*b = Bytes(n)
	return err
}

// UnmarshalYAML implements yaml.Unmarshaler.
func (b *Bytes) UnmarshalYAML(node *yaml.Node) error { return unmarshalText(node, b) }

// String returns the size in the largest unit that divides it.
func (b Bytes) String() string {
	for _, unit := range binaryUnits {
		if b != 0 && int64(b)%unit.size == 0 {
			return fmt.Sprintf("%d%s", int64(b)/unit.size, unit.suffix)
		}
	}
	return strconv.FormatInt(int64(b), 10)
}

// Count is a whole number. The YAML library would cut off the fraction of 1.5.
type Count int64

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Count) UnmarshalText(text []byte) error {
	n, err := strconv.ParseInt(leadingZeros.ReplaceAllString(string(text), "$1"), 0, 64)
	if err != nil {
		return fmt.Errorf("expected a whole number, got %.40q", text)
	}
	*c = Count(n)
	return nil
}

// UnmarshalYAML implements yaml.Unmarshaler.
func (c *Count) UnmarshalYAML(node *yaml.Node) error {
	var number float64
	if node.Decode(&number) == nil && number != math.Trunc(number) {
		return &yaml.TypeError{Errors: []string{fmt.Sprintf("line %d: expected a whole number, got %q", node.Line, node.Value)}}
	}
	return node.Decode((*int64)(c))
}

// Delay is the value of shutdown_delay. Its text form is a duration, or auto for the zero value.
type Delay struct {
	fixed    bool
	duration time.Duration
}

// autoDelay covers HAProxy's defaults, which remove a server after three failed checks at intervals of 2 seconds.
const autoDelay = 8 * time.Second

// Duration returns the delay of a process, given whether a load balancer checks it.
func (d Delay) Duration(checked bool) time.Duration {
	if !d.fixed && checked {
		return autoDelay
	}
	return d.duration
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Delay) UnmarshalText(text []byte) error {
	if strings.EqualFold(string(text), "auto") {
		*d = Delay{}
		return nil
	}
	duration, err := usertext.ParseDuration(string(text))
	if err != nil {
		return fmt.Errorf("%.40q is not a delay; use auto, or a duration such as 8s", text)
	}
	*d = Delay{fixed: true, duration: duration}
	return nil
}

// UnmarshalYAML implements yaml.Unmarshaler.
func (d *Delay) UnmarshalYAML(node *yaml.Node) error { return unmarshalText(node, d) }

// Peer is an initial member: its node ID and the HOST:PORT of its cluster port.
type Peer struct{ ID, Addr string }

// Peers are the initial members. Their text form is ID=HOST:PORT,ID=HOST:PORT,...
type Peers []Peer

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *Peers) UnmarshalText(text []byte) error {
	*p = nil
	if len(text) == 0 {
		return nil
	}
	for entry := range strings.SplitSeq(string(text), ",") {
		id, addr, ok := strings.Cut(strings.TrimSpace(entry), "=")
		if !ok {
			return fmt.Errorf("%.80q is not a peer; use ID=HOST:PORT", entry)
		}
		*p = append(*p, Peer{ID: strings.TrimSpace(id), Addr: strings.TrimSpace(addr)})
	}
	return nil
}

// UnmarshalYAML implements yaml.Unmarshaler.
func (p *Peers) UnmarshalYAML(node *yaml.Node) error { return unmarshalText(node, p) }

// Addr returns the cluster address of a peer, or "" if the node is not in the list.
func (p Peers) Addr(id string) string {
	for _, peer := range p {
		if peer.ID == id {
			return peer.Addr
		}
	}
	return ""
}

// unmarshalText sets v from a scalar. Without it, the YAML library would not add the line to an error of v.
func unmarshalText(node *yaml.Node, v encoding.TextUnmarshaler) error {
	var text string
	if err := node.Decode(&text); err != nil {
		return err
	}
	if err := v.UnmarshalText([]byte(text)); err != nil {
		return &yaml.TypeError{Errors: []string{fmt.Sprintf("line %d: %v", node.Line, err)}}
	}
	return nil
}

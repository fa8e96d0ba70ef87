package setupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/usertext"
)

// proxyMargin is by how much HAProxy's timeouts exceed the longest timeout of a route. It covers the longest wait, and the
// cluster's decision.
const proxyMargin = 75 * time.Second

func haproxyFile(service string) string { return service + "-haproxy.cfg" }

var boundPort = regexp.MustCompile(`(?m)^\s*bind \S*:(\d+)`)

// portOf returns the port of the site in HAProxy's file. Without the file, it assumes the usual one.
func portOf(proxy []byte) int {
	port := 443
	if m := boundPort.FindSubmatch(proxy); m != nil {
		port, _ = strconv.Atoi(string(m[1]))
	}
	return port
}

// sitePort returns HAProxy's port for a service. Each service needs its own, because HAProxy would
// split the requests between two frontends on the same port.
func (s *setup) sitePort(service string) int {
	var used []int
	for _, other := range s.foldersWith(gatewayFile) {
		if proxy, _ := readFile(s.path(haproxyFile(other))); other != service {
			used = append(used, portOf(proxy))
		}
	}
	if s.layout.instance == 1 && !slices.Contains(used, 443) {
		return 443
	}
	port := s.layout.Port(8443) + len(used)
	for slices.Contains(used, port) { // An operator can have retired a service.
		port++
	}
	return port
}

// proxy returns HAProxy's file for a service. If it exists, it can have edits, so only its servers and timeouts change.
func (c *Connect) proxy(d *draft, block routes.Config, isNew bool) ([]byte, error) {
	settings, err := routes.Compile(block, nil)
	if err != nil {
		return nil, err
	}
	timeout, grpc := int((block.LongestTimeout() + proxyMargin).Seconds()), strings.HasPrefix(block.Upstream, "h2c:")
	path := d.path(haproxyFile(c.Service))
	text, err := readFile(path)
	if errors.Is(err, fs.ErrNotExist) || isNew {
		header, err := c.accountHeader(settings.Account)
		isIPv6 := func(host string) bool { return strings.Contains(host, ":") }
		return render("haproxy.cfg", values{
			"Service": c.Service, "ID": d.clusterID, "Layout": d.service.layout, "Hosts": d.Machines, "Port": d.sitePort(c.Service),
			"Header": header, "Proxies": strings.Join(c.AuthProxy, " "), "GRPC": grpc, "Timeout": timeout,
			"IPv6": slices.ContainsFunc(d.Machines, isIPv6),
		}), err
	} else if err != nil {
		return nil, err
	}
	text = withServers(text, d.service.layout, slices.Concat(d.Machines, c.Remove), c.Address, c.Remove)
	var needed []string
	for _, host := range c.Address {
		needed = append(needed, " "+d.service.layout.Address(host, gatewayPort))
	}
	if trustsHeader(settings.Account) {
		needed = append(needed, "del-header "+settings.Account.Header+" ")
	}
	if len(c.AuthProxy) > 0 {
		needed = append(needed, "{ src "+strings.Join(c.AuthProxy, " ")+" }")
	}
	if grpc {
		needed = append(needed, "proto h2")
	}
	for _, rule := range needed {
		if !strings.Contains(strings.ToLower(string(text)), strings.ToLower(rule)) {
			return nil, fmt.Errorf("%s lacks %q; to have it written again, move it aside, and repeat the command", path, strings.TrimSpace(rule))
		}
	}
	return withTimeout(text, timeout), nil
}

var timeoutLine = regexp.MustCompile(`(?m)^([ \t]*timeout\s+(?:client|server)\s+)(\d+)(\w*)`)

// withServers gives each added host a server beside those of a known one, and then takes out the removed ones.
// It leaves all other servers alone.
func withServers(text []byte, l layout, known, added, removed []string) []byte {
	serverOf := func(host string) *regexp.Regexp {
		return regexp.MustCompile(`(?mi)^([ \t]*server\s+)(\S+)\s+` + regexp.QuoteMeta(l.Address(host, gatewayPort)) + `\b(.*)\n`)
	}
	text = appendLine(text, "")
	model := slices.IndexFunc(known, func(host string) bool { return serverOf(host).Match(text) })
	for _, host := range added {
		if model < 0 || serverOf(host).Match(text) {
			continue
		}
		first := serverOf(known[model])
		text = first.ReplaceAllFunc(text, func(line []byte) []byte {
			m, name := first.FindStringSubmatch(string(line)), strings.ReplaceAll(host, ":", "-")
			options := strings.NewReplacer(" disabled", "", "/"+m[2], "/"+name).Replace(m[3]) // It can track its server in another backend.
			return fmt.Appendln(nil, m[0]+m[1]+name, l.Address(host, gatewayPort)+options)
		})
	}
	for _, host := range removed {
		text = serverOf(host).ReplaceAll(text, nil)
	}
	return text[:len(text)-1]
}

// withTimeout raises the timeouts for requests to a number of seconds.
func withTimeout(text []byte, seconds int) []byte {
	return timeoutLine.ReplaceAllFunc(text, func(line []byte) []byte {
		m := timeoutLine.FindSubmatch(line)
		old, err := usertext.ParseDuration(string(m[2]) + cmp.Or(string(m[3]), "ms"))
		if err != nil || old.Seconds() >= float64(seconds) {
			return line
		}
		return fmt.Appendf(nil, "%s%ds", m[1], seconds)
	})
}

func trustsHeader(account routes.Account) bool {
	return !account.Single() && !account.FromCredentials()
}

var plainHeader = regexp.MustCompile(`^[\w-]+$`)

// accountHeader returns the name of the header that the gateway trusts for the account, or "" if it trusts none.
func (c *Connect) accountHeader(account routes.Account) (string, error) {
	switch trusted := trustsHeader(account); {
	case !trusted && len(c.AuthProxy) > 0:
		return "", errors.New("--auth-proxy: it has an effect only with account: header:NAME")
	case !trusted:
		return "", nil
	case len(c.AuthProxy) == 0:
		return "", fmt.Errorf("any caller could choose an account by sending %s: set --auth-proxy to the address of the proxy that sets "+
			"this header, or choose another source of the account; see docs/authorize.md", account.Header)
	case !plainHeader.MatchString(account.Header):
		return "", fmt.Errorf("HAProxy's file cannot name the header %q; use only letters, digits, - and _", account.Header)
	}
	for _, proxy := range c.AuthProxy {
		if _, _, err := net.ParseCIDR(proxy); err != nil && net.ParseIP(proxy) == nil {
			return "", fmt.Errorf("--auth-proxy: %.80q is not an IP address or a network", proxy)
		}
	}
	return account.Header, nil
}

package setupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

// proxyMargin is by how much HAProxy's timeouts exceed the longest timeout of a route. It covers the longest wait, and the
// cluster's decision.
const proxyMargin = 75 * time.Second

func haproxyFile(service string) string { return service + "-haproxy.cfg" }

func (s *setup) targetsFile(service string) string {
	return s.prometheusFile("gateways-" + service + ".json")
}

// sitePort returns HAProxy's port for the next service. Each service needs its own, because HAProxy would
// split the requests between two frontends on the same port.
func (s *setup) sitePort() int {
	earlier := s.foldersWith(gatewayFile)
	if len(earlier) == 0 && s.layout.instance == 1 {
		return 443
	}
	port := s.layout.Port(8443) + len(earlier)
	hasPort := func(service string) bool {
		proxy, _ := readFile(s.path(haproxyFile(service))) // Without the file, the port is unknown.
		return bytes.Contains(proxy, fmt.Appendf(nil, "bind :%d ", port))
	}
	for slices.ContainsFunc(earlier, hasPort) { // An operator can have removed a service.
		port++
	}
	return port
}

// checkUnused returns an error if a service has a gateway at the address. HAProxy would send it the new service's requests.
func (s *setup) checkUnused(address string) error {
	for _, other := range s.foldersWith(gatewayFile) {
		if targets, _ := readFile(s.path(s.targetsFile(other))); bytes.Contains(targets, []byte(`"`+address+`"`)) {
			return fmt.Errorf("%s already has a gateway at %s; to share the machine, set --instance to an unused number from 2 to 9", other, address)
		}
	}
	return nil
}

// addGateway adds the files for the service's gateways, for HAProxy, and for Prometheus to f. tenant is that of its token in table.
func (c *Connect) addGateway(f files, s *setup, l layout, tenant string, table *tokens.Table) error {
	var health []string
	for _, host := range c.Address {
		if err := checkHost(host); err != nil {
			return err
		}
		address := l.Address(host, healthPort)
		if err := s.checkUnused(address); err != nil {
			return err
		}
		health = append(health, address)
	}
	block, settings, err := config.CheckBlock(c.Config)
	if err != nil {
		return err
	}
	if settings.Service != "" && settings.Service != c.Service {
		return fmt.Errorf("%s is for the service %s, not %s; use one name in both places", c.Config, settings.Service, c.Service)
	}
	header, err := c.accountHeader(settings.Account)
	if err != nil {
		return err
	}
	if f[c.Service+"/"+secretFile], err = s.gatewaySecret(tenant, table, settings); err != nil {
		return err
	}
	text, err := readBlock(c.Config, c.Service, settings.Service == "")
	if err != nil {
		return err
	}
	f[c.Service+"/"+gatewayFile] = s.forGateway(render(gatewayFile, values{"Layout": l, "Block": text}))
	f[s.targetsFile(c.Service)] = s.targets("onced-gateway", health)
	f[haproxyFile(c.Service)] = render("haproxy.cfg", values{
		"Service": c.Service, "ID": s.clusterID, "Layout": l, "Hosts": c.Address, "Port": s.sitePort(),
		"Header": header, "Proxies": strings.Join(c.AuthProxy, " "), "GRPC": strings.HasPrefix(block.Upstream, "h2c:"),
		"Timeout": int((block.LongestTimeout() + proxyMargin).Seconds()),
	})
	return nil
}

var plainHeader = regexp.MustCompile(`^[\w-]+$`)

// accountHeader returns the name of the header that the gateway trusts for the account, or "" if it trusts none.
func (c *Connect) accountHeader(account routes.Account) (string, error) {
	switch trusted := !account.Single() && !account.FromCredentials(); {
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

// readBlock returns the gateway block of a valid file with its comments, and adds the service's name if told to.
func readBlock(path, service string, addName bool) (string, error) {
	content, err := usertext.Read(path)
	if err != nil {
		return "", err
	}
	var file struct {
		Gateway yaml.Node `yaml:"gateway"`
	}
	if err := yaml.Unmarshal(content, &file); err != nil {
		return "", err
	}
	if file.Gateway.Kind != yaml.MappingNode { // A pipe is empty the second time.
		return "", fmt.Errorf("--config: %s is not a regular file with a gateway block", path)
	}
	if addName {
		name := []*yaml.Node{{}, {}}
		name[0].SetString("service")
		name[1].SetString(service)
		file.Gateway.Content = append(name, file.Gateway.Content...)
	}
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	err = encoder.Encode(&file)
	return text.String(), err
}

package setupcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strings"

	"github.com/onced/onced/internal/usertext"
)

// connectionFile is in a service's folder, and is not installed.
const connectionFile = "connection.json"

// connection is what onced connect remembers of its arguments.
type connection struct {
	Machines []string          `json:"machines"`
	Routes   string            `json:"routes,omitzero"`  // the absolute path of --config
	Read     map[string]string `json:"read,omitzero"`    // the digests of that file and of those that it names, by their paths
	Written  string            `json:"written,omitzero"` // the digest of the gateway block in the folder
}

// readConnection takes the machines of a folder of 1.3.0 from Prometheus's targets.
func (s *setup) readConnection(service string) (c connection, _ error) {
	read := func(name string, into any) error {
		text, err := usertext.Read(s.path(name))
		if err == nil {
			err = json.Unmarshal(text, into)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", s.path(name), err)
		}
		return nil
	}
	var groups []struct{ Targets []string }
	err := read(service+"/"+connectionFile, &c)
	if err == nil && c.Machines == nil {
		err = read(s.targetsFile(service), &groups)
	}
	for _, group := range groups {
		for _, target := range group.Targets {
			host, _, _ := net.SplitHostPort(target)
			c.Machines = append(c.Machines, host)
		}
	}
	for _, host := range c.Machines {
		err = errors.Join(err, checkHost(host))
	}
	return c, err
}

// services returns the names of the services, without spare copies of their folders.
func (s *setup) services() []string {
	return slices.DeleteFunc(s.foldersWith(serviceFile), func(name string) bool {
		variables, err := readFile(s.path(name, serviceFile))
		return err == nil && !slices.Contains([]string{"", name}, valueOf(variables, "# service"))
	})
}

// readService returns a service's folder, unless that is for another cluster.
func (s *setup) readService(name string) (folder, connection, error) {
	f, err := readFolder(s.path(name))
	if err != nil {
		return f, connection{}, err
	}
	if f.service != name {
		return f, connection{}, fmt.Errorf("%s is not the folder of a service with that name", s.path(name))
	}
	if f.clusterID != s.clusterID {
		return f, connection{}, fmt.Errorf("%s is for cluster %s; import its missing keys, and then run onced reconnect", s.path(name), f.clusterID)
	}
	c, err := s.readConnection(name)
	return f, c, err
}

// healthAddresses returns those of the service's gateways.
func (c connection) healthAddresses(l layout) (all []string) {
	for _, host := range c.Machines {
		all = append(all, l.Address(host, healthPort))
	}
	return all
}

// change adds and removes machines.
func (c *connection) change(add, remove []string) error {
	index := func(host string) int {
		return slices.IndexFunc(c.Machines, func(other string) bool { return strings.EqualFold(other, host) })
	}
	for _, host := range add {
		if err := checkHost(host); err != nil {
			return err
		}
		if index(host) < 0 {
			c.Machines = append(c.Machines, host)
		}
	}
	for _, host := range remove {
		i := index(host)
		if i < 0 {
			return fmt.Errorf("--remove: the service has no machine %.80q, only %q", host, c.Machines)
		}
		c.Machines = slices.Delete(c.Machines, i, i+1)
	}
	return nil
}

// sourceDigest returns the digest of the routes or of a file that they name, or "" if this machine lacks the file.
func (c connection) sourceDigest(path string) string {
	content, err := usertext.ReadBytes(path, usertext.MaxSize)
	switch {
	case err != nil:
		return ""
	case path == c.Routes:
		return digest(gatewayFile, content)
	}
	return digest("", content)
}

// checkSource returns an error if the routes or their files have changed since the folder was written.
func (c connection) checkSource(service string) error {
	for path, read := range c.Read {
		if now := c.sourceDigest(path); now != "" && now != read {
			return fmt.Errorf("%s has changed since you last ran onced connect %s; "+
				"undo the change, or first run: onced connect %[2]s --config %s", path, service, c.Routes)
		}
	}
	return nil
}

func (c connection) bytes() []byte {
	text, _ := json.MarshalIndent(c, "", "  ") // It has only strings.
	return append(text, '\n')
}

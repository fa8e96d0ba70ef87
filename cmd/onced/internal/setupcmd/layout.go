package setupcmd

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"strconv"
)

// The ports of the first instance. Those of each further instance are instancePorts higher.
const (
	gatewayPort   = 8080
	apiPort       = 8480
	clusterPort   = 8481
	healthPort    = 8482
	instancePorts = 10
	maxInstance   = 9
)

// layout determines the directories, users, units, and ports on a machine. Templates use its exported methods.
type layout struct {
	root     string // the prefix of all directories; "" for those of the package
	instance int    // from 1
}

func checkInstance(instance int) error {
	if instance < 1 || instance > maxInstance {
		return fmt.Errorf("--instance: %d is out of range; use 1 to %d", instance, maxInstance)
	}
	return nil
}

var settingsFile = regexp.MustCompile(`^(/.*)?/etc/onced(?:-([2-9]))?/[^/]+$`)

// layoutOf returns the layout in whose directory of settings a file is.
func layoutOf(file string) (layout, error) {
	m := settingsFile.FindStringSubmatch(file)
	if m == nil {
		return layout{}, fmt.Errorf("%q is not in /etc/onced, or in the directory of another instance", file)
	}
	instance, err := strconv.Atoi(cmp.Or(m[2], "1"))
	return layout{m[1], instance}, err
}

// numbered returns a name with the number of the instance, unless that is the first.
func (l layout) numbered(name, separator string) string {
	if l.instance == 1 {
		return name
	}
	return name + separator + strconv.Itoa(l.instance)
}

// Name returns the name of the instance's directories, and of its node's user.
func (l layout) Name() string { return l.numbered("onced", "-") }

// SettingsDir returns the directory that install writes to.
func (l layout) SettingsDir() string { return l.root + "/etc/" + l.Name() }

// DataDir returns the data directory of a node.
func (l layout) DataDir() string { return l.root + "/var/lib/" + l.Name() }

// BackupDir returns the directory for scheduled backups.
func (l layout) BackupDir() string { return l.root + "/var/backups/" + l.Name() }

// Port returns the instance's port for one of the first instance.
func (l layout) Port(first int) int { return first + instancePorts*(l.instance-1) }

// Address joins a host and the result of Port.
func (l layout) Address(host string, first int) string {
	return net.JoinHostPort(host, strconv.Itoa(l.Port(first)))
}

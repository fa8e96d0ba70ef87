package setupcmd

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"

	"github.com/onced/onced/cmd/onced/internal/cli"
)

// move gives a connected service another instance.
func (c *Connect) move(a *cli.App, s *setup) error {
	service, err := readFolder(s.path(c.Service))
	if err = cmp.Or(checkServiceName(c.Service), err, checkInstance(c.Instance)); err != nil {
		return cli.Refuse(err)
	}
	to := layout{service.layout.root, c.Instance}
	if err := c.moved(s, service, to).write(s.dir); err != nil {
		return err
	}
	_, err = fmt.Fprintf(a.Stdout, "%s now uses %s. Install its folder again, and for a gateway, also the files for HAProxy and Prometheus.\n"+
		"If a machine has its earlier directory, first copy any edits from there to the folder. To remove it, see docs/cluster.md#start-over.\n", c.Service, to.SettingsDir())
	return err
}

// moved returns the files of a service for another instance. It changes only directories and ports, so that the routes, the
// secrets, and the operator's edits remain.
func (c *Connect) moved(s *setup, service folder, to layout) files {
	from := service.layout
	f := files{}
	for _, name := range []string{serviceFile, gatewayFile} {
		if text := service.files[name]; text != nil {
			text = bytes.ReplaceAll(text, []byte(from.SettingsDir()+"/"), []byte(to.SettingsDir()+"/"))
			f[c.Service+"/"+name] = movePorts(text, `^\w+_addr: .*:`, from, to)
		}
	}
	for _, name := range []string{haproxyFile(c.Service), s.targetsFile(c.Service)} {
		if text, err := readFile(s.path(name)); err == nil { // A library has neither.
			f[name] = movePorts(text, `\S:|port `, from, to)
		}
	}
	return f
}

// movePorts replaces the ports of a gateway where they follow the pattern before.
func movePorts(text []byte, before string, from, to layout) []byte {
	for _, port := range []int{gatewayPort, healthPort} {
		old := regexp.MustCompile(fmt.Sprintf(`(?m)(%s)%d\b`, before, from.Port(port)))
		text = old.ReplaceAll(text, fmt.Appendf(nil, "${1}%d", to.Port(port)))
	}
	return text
}

package setupcmd

import (
	"fmt"
	"time"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/store"
)

// refusalTime is how long a process can take to refuse its settings.
const refusalTime = 1500 * time.Millisecond

func (f folder) unit() string { return f.layout.numbered(f.program(), "@") }

// hasUnit reports whether systemd runs the folder.
func (f folder) hasUnit() bool {
	return f.layout.root == "" && exists("/run/systemd/system") && run("systemctl", "cat", f.unit()) == nil
}

// start starts the unit of an installed folder. If the unit is running, start reloads or restarts it.
func (f folder) start(a *cli.App, u *update) error {
	command := "serve --config " + u.dir + "/" + nodeFile
	// A restart of a member could cost the majority, and a member needs no new list of peers.
	restart := u.moved && f.identity().Phase != store.PhaseMember
	if f.node == "" {
		if u.changed[serviceFile] != nil {
			fmt.Fprintf(a.Stdout, "A program that uses a library needs the variables in %s/%s, and a restart.\n", u.dir, serviceFile)
		}
		if f.files[gatewayFile] == nil {
			return nil
		}
		command, restart = "gateway --config "+u.dir+"/"+gatewayFile, u.moved
	}

	unit := f.unit()
	if !f.hasUnit() {
		fmt.Fprintf(a.Stdout, "No systemd unit runs this folder. Start or restart this command as the user that owns its files:\n  onced %s\n", command)
		return nil
	}
	action, done := "reload", "Reloaded"
	if run("systemctl", "is-active", unit) != nil {
		action, done = "start", "Started"
	} else if restart {
		action, done = "restart", "Restarted"
		fmt.Fprintf(a.Stdout, "Restarting %s, which first finishes its requests.\n", unit)
	}
	for _, verb := range []string{"enable", action} {
		if err := run("systemctl", verb, unit); err != nil {
			return err
		}
	}
	time.Sleep(refusalTime)
	if run("systemctl", "is-active", unit) != nil {
		return fmt.Errorf("%s has stopped again; sudo journalctl -u %[1]s says why", unit)
	}
	fmt.Fprintf(a.Stdout, "%s %s. Its log: sudo journalctl -u %[2]s\n", done, unit)
	if action == "reload" && u.edited {
		fmt.Fprintf(a.Stdout, "The changed settings need a restart, on one machine at a time: sudo systemctl restart %s\n", unit)
	}
	return nil
}

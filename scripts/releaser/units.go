package main

import (
	"os"
	"path/filepath"
	"regexp"
)

// instanceEdits turn a unit of the deploy directory into a template, in which %i is the number of the instance.
var instanceEdits = []struct{ pattern, replacement string }{
	{`(?m)^Description=.*`, "$0 %i"},
	{`(?m)^(User|StateDirectory)=.*`, "$0-%i"},
	{`/(etc|var/backups)/onced`, "$0-%i"},
	{`(?m)^After=.* onced\.service`, "$0 onced@%i.service"},
	{`systemctl edit \S+`, "$0@N"},
}

// instanceTemplate returns the unit for further nodes or gateways on a machine, which have their own users and files.
func instanceTemplate(unit string) string {
	for _, edit := range instanceEdits {
		unit = regexp.MustCompile(edit.pattern).ReplaceAllString(unit, edit.replacement)
	}
	return unit
}

// writeTemplate writes the template for the unit of a service, and returns its path.
func (r *release) writeTemplate(service string) (string, error) {
	unit, err := r.read("deploy/" + service + ".service")
	if err != nil {
		return "", err
	}
	path := filepath.Join(r.work, service+"@.service")
	return path, os.WriteFile(path, []byte(instanceTemplate(string(unit))), 0o600)
}

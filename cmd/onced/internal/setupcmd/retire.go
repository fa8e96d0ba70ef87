package setupcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/tokens"
)

// Retire is the command onced retire.
type Retire struct {
	Service string `arg:"" help:"Name of a service whose folder is in the setup folder."`
	SetupFlag
}

// retiredDir has the folders of retired services.
const retiredDir = "retired"

// retiredMark turns a line of the tokens file into a comment.
const retiredMark = "# Retired: "

// Run revokes a service's tokens, and moves its files aside. Its keys stay until they expire.
func (c *Retire) Run(a *cli.App) error {
	s, err := openCluster(c.Setup)
	if err != nil {
		return cli.Refuse(err)
	}
	folder, err := readFolder(s.path(c.Service))
	if err == nil && (folder.service != c.Service || !serviceName.MatchString(c.Service)) {
		err = fmt.Errorf("%s is not a service", c.Service)
	}
	f := files{}
	if err == nil {
		_, err = s.readTokens(f)
	}
	conn, connErr := s.readConnection(c.Service)
	if err := errors.Join(err, connErr); err != nil {
		return cli.Refuse(err)
	}
	names := c.Service + `(` + regexp.QuoteMeta(replacedSuffix) + `)?`
	lines := regexp.MustCompile(`(?m)^[ \t]*sha256:(\S+[ \t]+){3}` + names + `([ \t].*)?$`) // The name follows the tenant and the roles.
	for name, content := range f {
		f[name] = lines.ReplaceAll(content, []byte(retiredMark+"$0"))
	}
	token := valueOf(folder.files[serviceFile], "ONCED_TOKEN")
	remaining, _ := tokens.Parse(f[s.nodes[0].Name+"/tokens"]) // It was valid with those lines.
	_, hasOtherName := remaining.Lookup(token)
	hasGateway := folder.files[gatewayFile] != nil
	archive := retiredDir + "/" + c.Service + "." + time.Now().UTC().Format("20060102T150405")
	if hasGateway { // An empty list replaces the copy on Prometheus's machine.
		f[s.targetsFile(c.Service)] = []byte("[]\n")
	}
	f[c.Service+"/"+connectionFile] = conn.bytes()
	if err := s.save(f, "retire "+c.Service); err != nil {
		return err
	}
	if err := moveService(c.Service, s.dir, s.path(archive)); err != nil {
		return err
	}
	_, err = a.Stdout.Write(render("retire.txt", values{
		"Service": c.Service, "Archive": s.path(archive), "Undo": s.command("reconnect " + c.Service), "Gateway": hasGateway, "Machines": strings.Join(conn.Machines, ", "),
		"Layout": folder.layout, "Unit": folder.layout.numbered(gatewayProgram, "@"), "Deploy": s.command("deploy nodes"),
		"Remains": hasOtherName || tokens.InCluster(token),
	}))
	return err
}

// moveService moves a service's folder and its file for HAProxy.
func moveService(service, from, to string) error {
	err := os.MkdirAll(to, 0o700)
	for _, name := range []string{haproxyFile(service), service} {
		if err == nil && exists(filepath.Join(from, name)) {
			err = os.Rename(filepath.Join(from, name), filepath.Join(to, name))
		}
	}
	return err
}

// archiveOf returns the folder that the last retirement of a service has written, or "".
func (s *setup) archiveOf(service string) string {
	paths, _ := fs.Glob(os.DirFS(s.dir), retiredDir+"/"+service+".*/"+service) // An invalid name has none.
	if len(paths) == 0 {
		return ""
	}
	return filepath.Dir(slices.Max(paths))
}

// bringBack undoes the retirement of a service, and reports whether there was one.
func (s *setup) bringBack(service string) (bool, error) {
	if archive := s.archiveOf(service); archive != "" && !exists(s.path(service)) {
		if err := moveService(service, s.path(archive), s.dir); err != nil {
			return false, err
		}
	}
	variables, _ := readFile(s.path(service, serviceFile)) // reconnect reports a missing file.
	line := fmt.Appendf(nil, "sha256:%x", tokens.Digest(valueOf(variables, "ONCED_TOKEN")))
	retired, f := append([]byte(retiredMark), line...), files{}
	if _, err := s.readTokens(f); err != nil || !bytes.Contains(f[s.nodes[0].Name+"/tokens"], retired) {
		return false, err
	}
	for name, content := range f {
		f[name] = bytes.ReplaceAll(content, retired, line)
	}
	folder, folderErr := readFolder(s.path(service))
	conn, err := s.readConnection(service)
	if err := errors.Join(folderErr, err); err != nil {
		return false, err
	}
	if folder.files[gatewayFile] != nil {
		f[s.targetsFile(service)] = s.targets("onced-gateway", conn.healthAddresses(folder.layout))
	}
	return true, s.save(f, "reconnect "+service)
}

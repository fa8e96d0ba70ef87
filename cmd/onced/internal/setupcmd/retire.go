package setupcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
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
	lines := regexp.MustCompile(`(?m)^[ \t]*sha256:\w+[ \t]+\S+[ \t]+\S+[ \t]+` + c.Service + `(` + regexp.QuoteMeta(replacedSuffix) + `)?([ \t].*)?$`)
	for name, content := range f {
		f[name] = lines.ReplaceAll(content, []byte("# Retired: $0"))
	}
	token := valueOf(folder.files[serviceFile], "ONCED_TOKEN")
	remaining, _ := tokens.Parse(f[s.nodes[0].Name+"/tokens"]) // It was valid with those lines.
	_, hasOtherName := remaining.Lookup(token)
	hasGateway := folder.files[gatewayFile] != nil
	if hasGateway { // An empty list replaces the copy on Prometheus's machine.
		f[s.targetsFile(c.Service)] = []byte("[]\n")
	}
	archive := s.path(retiredDir, c.Service+"-"+time.Now().UTC().Format("20060102T150405"))
	if err := errors.Join(os.MkdirAll(archive, 0o700), s.save(f, "retire "+c.Service)); err != nil {
		return err
	}
	for _, name := range []string{haproxyFile(c.Service), c.Service} {
		if err := os.Rename(s.path(name), archive+"/"+name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	_, err = a.Stdout.Write(render("retire.txt", values{
		"Service": c.Service, "Archive": archive, "Gateway": hasGateway, "Machines": strings.Join(conn.Machines, ", "),
		"Layout": folder.layout, "Unit": folder.layout.numbered(gatewayProgram, "@"), "Deploy": s.command("deploy nodes"),
		"Remains": hasOtherName || tokens.InCluster(token),
	}))
	return err
}

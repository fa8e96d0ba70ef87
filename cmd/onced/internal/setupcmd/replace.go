package setupcmd

import (
	"bytes"
	"fmt"
	"regexp"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/tokens"
)

// ReplaceToken is the command onced token replace.
type ReplaceToken struct {
	Service   string `arg:"" help:"Name of a service whose folder is in the setup folder."`
	RevokeOld bool   `help:"Finish the replacement, once all machines of the service use the new token."`
	SetupFlag
}

// replacedSuffix ends the name of a token that works until its replacement is finished.
const replacedSuffix = ".old"

// Run gives a service a new token with the tenant of its current one, or revokes the tokens before that.
func (c *ReplaceToken) Run(a *cli.App) error {
	s, err := openCluster(c.Setup)
	if err != nil {
		return cli.Refuse(err)
	}
	f, err := c.files(s)
	if err != nil {
		return cli.Refuse(err)
	}
	if err := s.save(f, "token replace "+c.Service); err != nil {
		return err
	}
	_, err = a.Stdout.Write(render("replace.txt", values{ // The service comes first, in case it lacks the new token.
		"Service": c.Service, "Revoked": c.RevokeOld, "Nodes": s.command("deploy " + c.Service + " nodes"), "Deploy": s.command("deploy nodes " + c.Service),
		"Revoke": s.command("token replace " + c.Service + " --revoke-old"),
	}))
	return err
}

// files returns the files that change.
func (c *ReplaceToken) files(s *setup) (files, error) {
	folder, err := readFolder(s.path(c.Service))
	if err != nil {
		return nil, err
	}
	f := files{}
	table, err := s.readTokens(f)
	if err != nil {
		return nil, err
	}
	old := valueOf(folder.files[serviceFile], "ONCED_TOKEN")
	credential, ok := table.Lookup(old)
	if !ok {
		return nil, fmt.Errorf("the nodes' folders lack the token in %s, so its tenant is unknown; see docs/security.md#replace-a-token", s.path(c.Service))
	}
	replaced := credential
	replaced.Name = folder.service + replacedSuffix
	lines, next := fmt.Sprintf(`sha256:%x\s`, tokens.Digest(old)), replaced.Line(old)+"\n"
	if c.RevokeOld {
		lines, next = `sha256:.*\s`+regexp.QuoteMeta(replaced.Name)+`\b`, ""
	}
	pattern, found := regexp.MustCompile(`(?im)^[ \t]*`+lines+`.*\n?`), false
	for name, content := range f {
		f[name], found = pattern.ReplaceAllLiteral(content, []byte(next)), found || pattern.Match(content)
	}
	if !found {
		return nil, fmt.Errorf("%s has no old token; first run the command without --revoke-old", c.Service)
	}
	if c.RevokeOld {
		return f, nil
	}
	credential.Name = folder.service
	token := s.addToken(f, credential)
	f[c.Service+"/"+serviceFile] = bytes.ReplaceAll(folder.files[serviceFile], []byte(old), bytes.TrimSpace(token))
	if folder.files[gatewayFile] != nil {
		f[c.Service+"/gateway-token"] = token
	}
	return f, nil
}

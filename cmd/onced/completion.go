package main

import (
	"io"

	"github.com/alecthomas/kong"

	"github.com/onced/onced/cmd/onced/internal/cli"
)

type completionCommand struct {
	Shell string   `arg:"" enum:"bash,zsh,fish" help:"bash, zsh, or fish."`
	Word  []string `hidden:"" env:"-" sep:"none" help:"Print the completions of the last of these words. The scripts use this flag."`
}

// Help returns the text below the command's summary.
func (*completionCommand) Help() string {
	return `To install the script:

  bash   onced completion bash > /etc/bash_completion.d/onced
  zsh    onced completion zsh > "${fpath[1]}/_onced"
  fish   onced completion fish > ~/.config/fish/completions/onced.fish`
}

// Run prints the script for a shell, or responds to a call from that script.
func (c *completionCommand) Run(a *cli.App, parsed *kong.Context) error {
	text := cli.CompletionScript(c.Shell)
	if len(c.Word) > 0 {
		text = cli.Complete(parsed.Model.Node, c.Word)
	}
	_, err := io.WriteString(a.Stdout, text)
	return err
}

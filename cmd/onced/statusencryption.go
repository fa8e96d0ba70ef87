package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
)

// printEncryption prints the state of each encryption key, unless the cluster has none.
func (r *statusReport) printEncryption(w io.Writer) {
	e := r.Encryption
	if e == nil {
		return
	}
	switch {
	case e.Key == "":
		fmt.Fprintln(w, "\nencryption at rest: NOT ON YET")
	case e.Complete:
		fmt.Fprintln(w, "\nencryption at rest: on, and all files of the nodes have the current key")
	default:
		fmt.Fprintln(w, "\nencryption at rest: on, but some nodes may still have older files")
	}
	t := cli.NewTable(w)
	for _, key := range e.Keys {
		for i, line := range strings.Split(e.Describe(key), "; ") {
			name := ""
			if i == 0 {
				name = cmp.Or(cli.Printable(key.ID), "plain data")
			}
			fmt.Fprintf(t, "  %s\t%s\n", name, cli.OneLine(line))
		}
	}
	t.Flush()
	if e.Waiting != "" {
		fmt.Fprintln(w, cli.OneLine(e.Waiting))
	}
}

package main

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/doctor"
)

// printTrust prints which secrets or authorities the members accept.
func (r *statusReport) printTrust(w io.Writer) {
	s, ok := doctor.SummarizeTrust(r.Members)
	if !ok {
		return
	}
	fmt.Fprintf(w, "\n%s: %s\n", s.Title, cli.OneLine(s.Text))
	if s.Next != "" {
		fmt.Fprintf(w, "to continue the rotation, %s\n", cli.OneLine(s.Next))
	}
}

// printCertificates prints the certificates that the members use.
func (r *statusReport) printCertificates(w io.Writer) error {
	fmt.Fprintln(w)
	t := cli.NewTable(w)
	fmt.Fprintln(t, "NODE\tCERTIFICATE\tFINGERPRINT\tEXPIRES\tISSUER")
	for _, m := range r.Members {
		switch {
		case m.Down():
			fmt.Fprintf(t, "%s\tunknown\t-\t-\t-\n", m.ID)
		case len(m.Certificates) == 0:
			fmt.Fprintf(t, "%s\tnone\t-\t-\t-\n", m.ID)
		}
		for _, c := range m.Certificates {
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", m.ID, cli.Printable(c.Name), cmp.Or(cli.Printable(c.Fingerprint), "-"),
				c.ExpiresAt.Time().Format(time.RFC3339), cmp.Or(cli.Printable(c.Issuer), "-"))
		}
	}
	return t.Flush()
}

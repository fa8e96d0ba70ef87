package transfercmd

import (
	"fmt"
	"io"

	"github.com/onced/onced/cmd/onced/internal/importer"
	"github.com/onced/onced/internal/terminal"
)

// This file reports what an import has left out, although no entry has failed.

// noteIgnoredColumns names the columns of a table that the import has not read.
func noteIgnoredColumns(w io.Writer, source importer.Source) {
	if table, ok := source.(interface{ IgnoredColumns() []string }); ok && table.IgnoredColumns() != nil {
		fmt.Fprintf(w, "note: the import ignores the columns %.80q; if one of them has the account, the status, the request, or a label, "+
			"rename it as in docs/import.md#postgresql\n", table.IgnoredColumns())
	}
}

// warnOfUnguarded names the routes whose guards do not count all entries.
func warnOfUnguarded(w io.Writer, s *importer.State) {
	for _, u := range s.Unguarded {
		fmt.Fprintf(w, "warning: the guards of the route %q are blind to %s of the entries, so a new key can repeat their operations: each lacks %s; "+
			"import them again from a table that has this, which adds their labels\n", u.Route, terminal.Thousands(u.Entries), u.Lacks)
	}
}

// middlewareNote is the only thing that the import can say about guards that are in the code of a service.
const middlewareNote = "note: these keys get no labels, so if your middleware has a guard or pays, they block no new key for the same order; " +
	"see docs/import.md#labels-and-guards"

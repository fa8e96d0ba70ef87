package cli

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/mattn/go-isatty"

	"github.com/onced/onced/internal/usertext"
)

// IsTerminal reports whether r is a terminal.
func IsTerminal(r io.Reader) bool {
	f, ok := r.(*os.File)
	return ok && isatty.IsTerminal(f.Fd())
}

const maxAnswer = 1 << 10 // bytes

// ReadLine reads a line from the standard input. It returns "" if the command is interrupted.
func (a *App) ReadLine() string {
	lines := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(io.LimitReader(a.Stdin, maxAnswer)).ReadString('\n')
		lines <- strings.TrimSpace(strings.TrimPrefix(line, usertext.Mark)) // PowerShell's pipes can add the mark
	}()
	select {
	case line := <-lines:
		return line
	case <-a.Ctx.Done():
		return ""
	}
}

// ConfirmFlags are the flags of a command that describes a change and asks before it makes it.
type ConfirmFlags struct {
	DryRun bool `help:"Only show the consequences."`
	Yes    bool `help:"Do not ask for confirmation."`
}

// Confirm describes a change, and reports whether to make it. With --output json, the text goes to standard error.
func (f ConfirmFlags) Confirm(a *App, c *ClusterFlags, consequences, action string) (bool, error) {
	w := a.Stdout
	if c.JSON() {
		w = a.Stderr
	}
	fmt.Fprint(w, consequences)
	if f.DryRun || f.Yes {
		return !f.DryRun, nil
	}
	fmt.Fprintf(w, "\nType yes to %s: ", action)
	if answer := a.ReadLine(); answer != "yes" {
		return false, Refuse(fmt.Errorf("nothing was changed, because the answer was %.80q instead of yes; in a script, use --yes", answer))
	}
	return true, nil
}

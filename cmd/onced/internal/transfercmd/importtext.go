package transfercmd

import (
	"fmt"
	"strings"

	"github.com/onced/onced/internal/terminal"
)

// escapeInvisible replaces what a terminal would interpret or hide by escapes. A line of JSON keeps its meaning.
func escapeInvisible(text string) string {
	var escaped strings.Builder
	fmt.Fprint(terminal.NewWriter(&escaped), strings.ReplaceAll(text, "\n", `\n`))
	return escaped.String()
}

// excerpt returns the start of stored bytes in quotes. It prefers backquotes, which keep JSON readable.
func excerpt(stored string) string {
	if start := fmt.Sprintf("%.100s", stored); escapeInvisible(start) == start {
		return fmt.Sprintf("%#q", start)
	}
	return fmt.Sprintf("%.100q", stored)
}

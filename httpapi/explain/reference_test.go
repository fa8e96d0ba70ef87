package explain

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/reference"
)

// TestReference generates a table of all codes in docs/errors.md, and a section for each. The page orders the sections, and
// adds notes for programmers and operators between them.
func TestReference(t *testing.T) {
	const page = "../../docs/errors.md"
	literal := regexp.MustCompile(`"\w+": ("\w+"|true)|Retry-After`)
	rows := [][]string{{"Status", "Code", "Retry advice"}}
	byStatus := func(a, b onced.CodeInfo) int { return a.Status - b.Status }
	for _, info := range slices.SortedStableFunc(slices.Values(onced.Codes), byStatus) {
		e := entry{CodeInfo: info, explanation: explanations[info.Code]}
		advice := "`" + strings.ReplaceAll(e.Advice(), ", then ", "`, then `") + "`"
		rows = append(rows, []string{fmt.Sprint(e.Status), fmt.Sprintf("[`%[1]s`](#%[1]s)", e.Code), advice})
		section := fmt.Sprintf("### `%s`\n\n%s\n\n**Try again?** %s", e.Code, e.Happened, e.Again)
		// The introduction says to wait and to keep the key, so a section names only the exceptions.
		section = strings.ReplaceAll(section, " Wait for the time in Retry-After.", "")
		if !slices.Contains([]string{sameKey, noKey, "The same key."}, e.Key) {
			section += "\n\n**With which key?** " + e.Key
		}
		reference.Check(t, page, string(e.Code), literal.ReplaceAllString(section, "`$0`"))
	}
	reference.Check(t, page, "codes", reference.Table(rows))
}

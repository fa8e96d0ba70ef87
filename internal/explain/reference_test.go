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
	rows := [][]string{{"Status", "Code", "Meaning", "Retry advice"}}
	byStatus := func(a, b onced.CodeInfo) int { return a.Status - b.Status }
	for _, info := range slices.SortedStableFunc(slices.Values(onced.Codes), byStatus) {
		e := entry{CodeInfo: info, explanation: explanations[info.Code]}
		advice := "`" + strings.ReplaceAll(e.Advice(), ", then ", "`, then `") + "`"
		rows = append(rows, []string{fmt.Sprint(e.Status), fmt.Sprintf("[`%[1]s`](#%[1]s)", e.Code), e.Title + ".", advice})
		key := strings.TrimSuffix(e.Key, " With another key, the operation could run twice.") // The page says that once.
		section := fmt.Sprintf("### `%s`\n\n%s\n\n- **Is it safe to try again?** %s\n- **With which key?** %s", e.Code, e.Happened, e.Again, key)
		reference.Check(t, page, string(e.Code), literal.ReplaceAllString(section, "`$0`"))
	}
	reference.Check(t, page, "codes", reference.Table(rows))
}

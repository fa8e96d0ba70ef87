package httpapi

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
)

func readAPIPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../docs/api.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// TestRoutesAreDocumented verifies that docs/api.md names exactly the calls of the OpenAPI description, which
// TestOpenAPIRoutes compares with the router. The calls below /ui/ belong to the console.
func TestRoutesAreDocumented(t *testing.T) {
	d, err := readDescription()
	if err != nil {
		t.Fatal(err)
	}
	served, documented := map[string]bool{}, map[string]bool{}
	for _, o := range d.byID {
		served[o.method+" "+o.path] = true
	}
	for _, call := range regexp.MustCompile("`([A-Z]+ /[^`]*)`").FindAllStringSubmatch(readAPIPage(t), -1) {
		if !strings.Contains(call[1], " /ui/") {
			documented[call[1]] = true
		}
	}
	if diff := cmp.Diff(served, documented); diff != "" {
		t.Errorf("served (-) and in docs/api.md (+):\n%s", diff)
	}
}

// TestErrorsAreDocumented compares the table of errors in docs/api.md with the codes, their status, and their advice.
func TestErrorsAreDocumented(t *testing.T) {
	want, documented := map[string]string{}, map[string]string{}
	for _, info := range onced.Codes {
		want[string(info.Code)] = fmt.Sprint(info.Status, " ", info.Retry)
	}
	row := regexp.MustCompile("(?m)^\\| (\\d+) \\| `(\\w+)` \\| [^|]+ \\| `(\\w+)`")
	for _, m := range row.FindAllStringSubmatch(readAPIPage(t), -1) {
		documented[m[2]] = m[1] + " " + m[3]
	}
	if diff := cmp.Diff(want, documented); diff != "" {
		t.Errorf("defined (-) and in docs/api.md (+):\n%s", diff)
	}
}

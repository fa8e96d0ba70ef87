package routes

import (
	"cmp"
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestExamplesInDocs verifies that the gateway accepts the YAML on its pages. An example is a gateway block or a
// list of routes.
func TestExamplesInDocs(t *testing.T) {
	for _, page := range []string{"authorize.md", "gateway.md", "lookups.md", "rollout.md", "routes.md"} {
		raw, err := os.ReadFile("../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(raw), -1)
		if len(examples) == 0 {
			t.Errorf("%s has no examples", page)
		}
		for _, example := range examples {
			text := example[1]
			if strings.HasPrefix(strings.TrimSpace(text), "- ") {
				text = "gateway:\n  routes:" + strings.ReplaceAll("\n"+text, "\n", "\n    ")
			}
			c, err := decode(text)
			if err == nil {
				c.Upstream, c.Tenant = cmp.Or(c.Upstream, "http://h"), cmp.Or(c.Tenant, "single")
				err = c.Validate()
			}
			if err != nil {
				t.Errorf("%s: %v\n%s", page, err, example[1])
			}
		}
	}
}

package routes

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/certificate/certtest"
)

// TestExamplesInDocs verifies that the gateway accepts the YAML on its pages. An example is a gateway block or a
// list of routes.
func TestExamplesInDocs(t *testing.T) {
	dir := t.TempDir()
	issuer := filepath.Join(dir, "issuer.pem")
	certtest.New(t).Issue(t, issuer, filepath.Join(dir, "issuer.key"), "issuer", time.Now().Add(time.Hour))
	for _, page := range []string{"gateway.md", "gateway-http.md", "lookups.md", "routes.md"} {
		raw, err := os.ReadFile("../../docs/" + page)
		if err != nil {
			t.Fatal(err)
		}
		examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(raw), -1)
		if len(examples) == 0 {
			t.Errorf("%s has no examples", page)
		}
		for _, example := range examples {
			text := strings.ReplaceAll(example[1], "/etc/onced/issuer-keys.json", issuer)
			if strings.HasPrefix(text, "- ") {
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

package routes

import (
	"strings"
	"testing"

	"github.com/onced/onced"
)

// TestAmbiguityNamesItsCause verifies that a refusal names what the request has, and nothing else.
func TestAmbiguityNamesItsCause(t *testing.T) {
	settings := compileRoutes(t, Route{Match: "POST /charge"})
	for _, c := range []struct{ method, target, header, want string }{
		{"POST", "/charge;jsessionid=A1", "", `the path has a parameter after ";"`},
		{"POST", "//charge", "", "the path has a double slash"},
		{"POST", "/x/%2e%2e/charge", "", `the path has a segment "." or ".."`},
		{"POST", "/x/..;/charge", "", `the path has a parameter after ";" and a segment "." or ".."`},
		{"POST", "/%5Ccharge", "", "the path has a backslash"},
		{"POST", "/charge%2F", "", "the path has an escaped slash"},
		{"POST", "/%2563harge", "", `the path has an escaped "%"`},
		{"POST", "/charge%3Fx", "", `the path has an escaped "?", "#", or NUL`},
		{"POST", "/charge%00", "", `the path has an escaped "?", "#", or NUL`},
		{"POST", "/charge%20", "", "the path has a space or a control character at the edge of a segment"},
		{"POST", "/charge.", "", "the path has a dot at the end of a segment"},
		{"GET", "//.onced/x", "", "the path has a double slash"},
		{"POST", "/" + strings.Repeat("a;", 20_000), "", `the path has a parameter after ";"`},
		{"GET", "/charge?_method=post", "", "a parameter of the query names another method"},
		{"GET", "/charge", "X-Http-Method-Override: POST", "the header X-Http-Method-Override names another method"},
		{"GET", "//charge", "X-Http-Method: POST", "the header X-Http-Method names another method, and the path has a double slash"},
		{"POST", "/a;b", "X-Original-Url: /charge?x", "the header X-Original-Url changes the path"},
		{"POST", "/api/charge", "X-Forwarded-Prefix: /api", "the header X-Forwarded-Prefix changes the path"},
	} {
		path, query, _ := strings.Cut(c.target, "?")
		r := requestFor(c.method, path)
		r.URL.RawQuery = query
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			r.Header.Set(name, value)
		}
		if _, err := settings.Match(r); err == nil || !strings.HasSuffix(onced.AsProblem(err).Detail, "; "+c.want+": send the request without that") {
			t.Errorf("%s %.40s %s: got %v, want %s", c.method, c.target, c.header, err, c.want)
		}
	}
}

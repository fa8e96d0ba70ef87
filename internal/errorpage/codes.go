package errorpage

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"net/http"
	"strconv"
	"strings"

	"github.com/onced/onced"
)

// This file serves a page for each error code. The pages tell a person, such as someone whose
// payment has failed, what happened, whether it is safe to try again, and with which key. Both the HTTP
// API and the gateway serve them, and the "type" of an error links to its page.

//go:embed problems.html
var problemsHTML string

var problemsTemplate = template.Must(template.New("problems").Parse(problemsHTML))

// entry is the explanation of a code, for the template.
type entry struct {
	onced.CodeInfo
	explanation
	Index string // the path of the list of codes
	Path  string
}

// Advice returns the usual values of "retry" in an error with this code.
func (e entry) Advice() string {
	if e.Code == onced.CodeOutcomeUnknown || e.Code == onced.CodeGuardUnknown {
		return string(onced.RetrySameKey + ", then " + onced.RetryStop)
	}
	return string(e.Retry)
}

// ServeCode sends the page for code. path is the path of the list of codes, with a trailing slash. One returns
// false and sends nothing if the code is unknown.
func ServeCode(w http.ResponseWriter, r *http.Request, path string, code onced.Code) bool {
	info := code.Info()
	if info.Code != code {
		return false
	}
	send(w, r, path, info)
	return true
}

// ServeCodes sends a page that explains all codes. path is its path, with a trailing slash.
func ServeCodes(w http.ResponseWriter, r *http.Request, path string) {
	send(w, r, path, onced.Codes...)
}

func send(w http.ResponseWriter, r *http.Request, path string, infos ...onced.CodeInfo) {
	var entries []entry
	for _, info := range infos {
		entries = append(entries, entry{info, explanations[info.Code], path, path + string(info.Code)})
	}
	var body bytes.Buffer
	contentType := "text/html; charset=utf-8"
	if prefersText(r.Header["Accept"]) {
		contentType = "text/plain; charset=utf-8"
		for _, e := range entries {
			fmt.Fprintf(&body, "%s\n%s (HTTP %d, retry: %s)\n\nWhat happened?\n  %s\n\nIs it safe to try again?\n  %s\n\nWith which key?\n  %s\n\n",
				e.Title, e.Code, e.Status, e.Advice(), e.Happened, e.Again, e.Key)
		}
	} else if err := problemsTemplate.Execute(&body, entries); err != nil {
		panic(err)
	}
	h := w.Header()
	h.Set("Content-Type", contentType)
	h.Set("Content-Length", strconv.Itoa(body.Len()))
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'")
	h.Set("Cache-Control", "max-age=3600")
	h.Set("Vary", "Accept")
	_, _ = w.Write(body.Bytes())
}

// prefersText reports whether the client accepts plain text but not HTML.
func prefersText(accept []string) bool {
	all := strings.ToLower(strings.Join(accept, ","))
	return strings.Contains(all, "text/plain") && !strings.Contains(all, "text/html")
}

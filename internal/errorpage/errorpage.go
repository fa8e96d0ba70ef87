// Package errorpage writes onced's errors as pages for a person who has submitted an HTML form or followed a link.
//
// An error describes one request, and an earlier request with the same key may have run. So no page says that nothing
// happened, and none suggests a new form, which has a new key, without a check first. A reload sends the same key.
package errorpage

import (
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
)

// navigationAccept is how browsers begin the Accept header of a navigation. Java's HttpURLConnection and Turbo also
// begin with text/html, but continue differently.
const navigationAccept = "text/html,application/xhtml+xml"

// Wanted reports whether a browser shows the response to a request as a page.
func Wanted(request http.Header) bool {
	if mode := request.Get("Sec-Fetch-Mode"); mode != "" { // browsers send it only over HTTPS and to localhost
		return mode == "navigate"
	}
	return strings.HasPrefix(request.Get("Accept"), navigationAccept)
}

// message is what a page says about the problems with a code and an advice. An empty code or advice matches all.
type message struct {
	code              onced.Code
	advice            onced.Advice
	title, what, next string
}

const (
	reload     = "Wait a moment, then reload this page. If your browser asks to send a form again, allow it. Do not start over."
	checkFirst = "If you have tried this before, check whether it went through before you start over."
	contact    = "Do not start over until you have checked your account or contacted us."
)

// messages lists the texts of the pages. The first match applies, and the last row matches every problem.
var messages = []message{
	{onced.CodeConflict, "", "This form was already sent", "It was first sent with different details, and that request may have gone through. Your changes were not applied.", contact},
	{onced.CodeKeyExpired, "", "This form was already sent", "That request may have gone through, but its result is no longer available.", contact},
	{onced.CodeResponseNotKept, "", "This request was already sent", "Your request was processed, but we cannot show its result again.", contact},
	{onced.CodeGuardDone, "", "This has already been done", "An earlier request for the same thing was processed, so we did not process it again.", contact},
	{onced.CodeGuardInProgress, onced.RetrySameKey, "We are still working on an earlier request", "It is for the same thing, so this one has to wait.", reload},
	{onced.CodeGuardUnknown, onced.RetrySameKey, "We could not confirm an earlier request yet", "It was for the same thing, and may have gone through.", reload},
	{onced.CodeGuardUnknown, "", "We could not confirm an earlier request", "It was for the same thing, and may have gone through.", contact},
	{"", onced.RetryStop, "We could not confirm your request", "It may have gone through.", contact},
	{onced.CodeOutcomeUnknown, "", "We could not confirm your request yet", "It may have gone through.", reload},
	{onced.CodeRequestInProgress, "", "We are still working on your request", "It is taking longer than usual.", reload},
	{"", onced.RetrySameKey, "Please try again in a moment", "We cannot complete your request right now.", reload},
	{onced.CodeUnauthenticated, "", "Please sign in", "You are not signed in, or your session has ended.", checkFirst},
	{onced.CodeRequestTooLarge, "", "This form is too large", "Go back, and choose smaller files or enter less text.", checkFirst},
	{"", "", "We could not accept this request", "The page that sent it may be out of date.", checkFirst},
}

// layout has a placeholder for each of: title, title, what, next, link, code, detail, and the request ID with its label.
const layout = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>%s</title>
<style>
body { font: 1.125rem/1.5 system-ui, sans-serif; max-width: 34rem; margin: 12vh auto; padding: 0 1.25rem; overflow-wrap: anywhere }
h1 { font-size: 1.625rem; line-height: 1.25 }
footer { margin-top: 2.5rem; border-top: 1px solid #8886; font-size: .8125rem; opacity: .7 }
</style>
<main>
<h1>%s</h1>
<p>%s</p>
<p>%s</p>
<p><a href="%s">Back to the website</a></p>
</main>
<footer>
<p>Details for support: <code>%s</code>: %s</p>
<p>%s</p>
</footer>
</html>
`

// referringPage has the host and the rest of a Referer. The rest cannot begin with // or /\, which browsers read as another
// host, and has no white space, which they remove.
var referringPage = regexp.MustCompile(`^https?://([^/]+)(/[\w%?~-][!-~]*)$`)

// backLink returns the path and the query of the page that sent r, or "/" unless that page has the same host.
func backLink(r *http.Request) string {
	if parts := referringPage.FindStringSubmatch(r.Referer()); parts != nil && parts[1] == r.Host {
		return parts[2]
	}
	return "/"
}

// Render returns the page for a problem of r, and sets the headers for it in h. requestID can be "".
func Render(h http.Header, r *http.Request, p *onced.Problem, requestID string) []byte {
	m := messages[slices.IndexFunc(messages, func(m message) bool {
		return (m.code == "" || m.code == p.Code) && (m.advice == "" || m.advice == p.Advice())
	})]
	if requestID != "" {
		requestID = "Request ID: " + requestID
	}
	h.Set("Content-Type", "text/html; charset=utf-8")
	return fmt.Appendf(nil, layout, m.title, m.title, m.what, m.next, html.EscapeString(backLink(r)),
		html.EscapeString(string(p.Code)), html.EscapeString(p.Detail), html.EscapeString(requestID))
}

// Package errorpage explains onced's errors to people, in HTML: as the response to a form or a link, and as the page to
// which the "type" of an error links.
package errorpage

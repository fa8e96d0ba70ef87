package routes

import (
	"fmt"
	"slices"
	"strings"
)

var (
	// commonMethods are those that a mistyped method was probably meant to be.
	commonMethods = []string{"POST", "PUT", "PATCH", "DELETE", "GET"}
	// unsafeMethods are PURGE and the methods in IANA's registry that have an effect.
	unsafeMethods = strings.Fields(`POST PUT PATCH DELETE PURGE ACL BASELINE-CONTROL BIND CHECKIN CHECKOUT COPY LABEL LINK LOCK MERGE
		MKACTIVITY MKCALENDAR MKCOL MKREDIRECTREF MKWORKSPACE MOVE ORDERPATCH PROPPATCH REBIND UNBIND UNCHECKOUT UNLINK UNLOCK
		UPDATE UPDATEREDIRECTREF VERSION-CONTROL`)
)

// maxTypos is the number of edits within which an unknown method counts as a mistyped one.
const maxTypos = 2

// NeverProtected reports whether no route can have the method.
func NeverProtected(method string) bool {
	return slices.Contains([]string{"GET", "HEAD", "OPTIONS", "TRACE", "CONNECT"}, method)
}

// checkMethod returns an error unless a route with this method can protect requests. Services can define their own
// methods, so it accepts an unknown one that does not look like a mistake.
func checkMethod(method string) error {
	meant := strings.ToUpper(method)
	if !slices.Contains(unsafeMethods, meant) && !NeverProtected(meant) {
		closest := slices.MinFunc(commonMethods, func(a, b string) int { return edits(meant, a) - edits(meant, b) })
		switch {
		case meant == "ALL" || meant == "ANY":
			return fmt.Errorf("%s is not a method: write one route for each method, or leave out the method for POST and PATCH", method)
		case meant == "" || strings.Trim(meant, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "":
			return fmt.Errorf("invalid method %q: expected upper-case letters, such as POST, and one route for each method", method)
		case edits(meant, closest) <= maxTypos:
			meant = closest
		}
	}
	switch {
	case NeverProtected(method):
		return fmt.Errorf("%s requests are never protected: expected a method with an effect, such as POST", method)
	case NeverProtected(meant):
		return fmt.Errorf("invalid method %q: did you mean %s? It is never protected: expected a method with an effect, such as POST", method, meant)
	case meant != method:
		return fmt.Errorf("invalid method %q: did you mean %s?", method, meant)
	}
	return nil
}

// edits returns how many insertions, deletions, replacements, and swaps of neighbors turn a into b.
func edits(a, b string) int {
	d := make([][]int, len(a)+1) // d[i][j] is the result for a[:i] and b[:j]
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			case i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]:
				d[i][j] = 1 + min(d[i-2][j-2], d[i-1][j], d[i][j-1])
			default:
				d[i][j] = 1 + min(d[i-1][j-1], d[i-1][j], d[i][j-1])
			}
		}
	}
	return d[len(a)][len(b)]
}

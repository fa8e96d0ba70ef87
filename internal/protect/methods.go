package protect

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file finds HTTP methods in a configuration that no request has, so that they would protect nothing.

var (
	syntax = regexp.MustCompile("^[A-Z0-9!#$%&'+.^_`~-]+$")
	// common methods are those that a mistyped one was probably meant to be. No other method in IANA's registry is within
	// maxTypos edits of them.
	common = []string{"POST", "PUT", "PATCH", "DELETE", "GET"}
)

const maxTypos = 2

// CheckMethod returns an error if a method is probably a mistake. Services can define their own methods, so it accepts others
// that it does not know.
func CheckMethod(method string) error {
	meant := strings.ToUpper(method)
	closest := slices.MinFunc(common, func(a, b string) int { return edits(meant, a) - edits(meant, b) })
	switch {
	case meant == "ALL" || meant == "ANY" || !syntax.MatchString(meant):
		return fmt.Errorf("invalid method %.80q: expected one such as POST, and one entry for each method", method)
	case edits(meant, closest) <= maxTypos:
		meant = closest
	}
	if meant != method {
		return fmt.Errorf("invalid method %.80q: did you mean %.80s?", method, meant)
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

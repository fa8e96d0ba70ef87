package client

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
)

var (
	methodSyntax  = regexp.MustCompile("^[A-Z0-9!#$%&'+.^_`~-]+$")
	commonMethods = []string{http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodGet}
)

// checkMethod returns an error if no request has a method, or if it is probably a typing error. No other registered
// method is within two edits of a common one.
func checkMethod(method string) error {
	upper := strings.ToUpper(method)
	if !methodSyntax.MatchString(upper) {
		return fmt.Errorf(`%.80q is not a method; expected one name in each element, as in []string{"POST", "PUT"}`, method)
	}
	meant, fewest := upper, 3
	for _, common := range commonMethods {
		if n := editDistance(upper, common); n < fewest {
			meant, fewest = common, n
		}
	}
	if meant != method {
		return fmt.Errorf("%.80q would protect nothing; did you mean %.80q?", method, meant)
	}
	return nil
}

// editDistance returns how many bytes must be inserted, removed, or replaced to turn a into b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

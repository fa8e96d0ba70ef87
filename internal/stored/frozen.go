package stored

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/rangetable"
)

// This file formats the texts from which stored digests are computed, with the same result in every version of Go.

// known has the characters of Go 1.26, with which the first digests were stored. It must never change.
var known = rangetable.Assigned("15.0.0")

// Sprintf is fmt.Sprintf as in Go 1.26, for formats that quote every string with %q.
//
// That verb escapes the characters that Go does not know, and new versions know more. An account with a recent emoji in its
// name would therefore get another tenant, in which its retries would run again.
func Sprintf(format string, args ...any) string {
	var text strings.Builder
	for _, c := range fmt.Sprintf(format, args...) {
		if unicode.Is(known, c) {
			text.WriteRune(c)
		} else {
			text.WriteString(strings.Trim(strconv.QuoteRuneToASCII(c), "'"))
		}
	}
	return text.String()
}

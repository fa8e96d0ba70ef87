package routes

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/internal/protect"
)

// NeverProtected reports whether no route without pays can match the method.
func NeverProtected(method string) bool {
	return slices.Contains([]string{"GET", "HEAD", "OPTIONS", "TRACE", "CONNECT"}, method)
}

// checkMethod returns an error unless a route with this method can protect requests.
func checkMethod(method string) error {
	if NeverProtected(strings.ToUpper(method)) {
		return fmt.Errorf("%s requests are never protected by a key alone: expected a method with an effect, such as POST; "+
			"a route with pays can also name GET, which covers HEAD", method)
	}
	if strings.Trim(strings.TrimSuffix(strings.ToUpper(method), "-CONTROL"), "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
		return fmt.Errorf("invalid method %q: expected upper-case letters, such as POST, and one entry for each method", method)
	}
	return protect.CheckMethod(method)
}

package keyscmd

import (
	"regexp"
	"strings"
)

var methodAndTarget = regexp.MustCompile(`^\s*([A-Za-z-]+)\s+((?:/|https?://).*?)\s*$`)

// sameRoute reports whether two names of routes differ at most in how their method is written. Other names, which an
// application can choose freely, must be equal.
func sameRoute(a, b string) bool {
	if a == b {
		return true
	}
	x, y := methodAndTarget.FindStringSubmatch(a), methodAndTarget.FindStringSubmatch(b)
	return x != nil && y != nil && strings.EqualFold(x[1], y[1]) && x[2] == y[2]
}

// upperMethod returns the name of a route as gateways and the middleware write it. It leaves other names alone.
func upperMethod(name string) string {
	if m := methodAndTarget.FindStringSubmatch(name); m != nil {
		return strings.ToUpper(m[1]) + " " + m[2]
	}
	return name
}

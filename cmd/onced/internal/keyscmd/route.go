package keyscmd

import (
	"regexp"
	"strings"
)

var methodAndTarget = regexp.MustCompile(`^\s*([A-Za-z-]+)\s+((?:/|https?://).*?)\s*$`)

// sameRoute reports whether two names of routes differ at most in how their method is written. Other names, which an
// application can choose freely, must be equal.
func sameRoute(a, b string) bool { return upperMethod(a) == upperMethod(b) }

// upperMethod returns the name of a route as gateways and the middleware write it. It leaves other names alone.
func upperMethod(name string) string {
	if m := methodAndTarget.FindStringSubmatch(name); m != nil {
		return strings.ToUpper(m[1]) + " " + m[2]
	}
	return name
}

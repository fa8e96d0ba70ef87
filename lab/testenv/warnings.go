package testenv

import "regexp"

var middlewareWarning = regexp.MustCompile(`.*(` +
	`has an Idempotency-Key, but (has not passed|matches no pattern|its method)|` +
	`in the option routes|its pattern in Options\.Routes|has a guard, but matches no route|` +
	`cannot see the (errors|exceptions)).*`)

// MiddlewareWarning returns the first line of a log with one of the warnings of docs/middleware.md#warnings, or "".
func MiddlewareWarning(log string) string { return middlewareWarning.FindString(log) }

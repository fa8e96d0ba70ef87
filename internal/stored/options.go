package stored

import "strings"

// Options replaces the stored names of a route's settings in a text with the names of their options, for a message.
func Options(names string) string { return strings.ReplaceAll(names, "tenant", "account") }

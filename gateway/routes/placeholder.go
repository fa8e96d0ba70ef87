package routes

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A route that reads a placeholder as literal text loads, but protects nothing. So the gateway understands the
// placeholders of common frameworks, and refuses every other segment that looks like one.

const identifier = `[A-Za-z_]\w*`

var (
	// anySegment matches a placeholder for one segment. The text in braces is the name, even if it has a converter.
	anySegment = regexp.MustCompile(`^(?:\{([^{}*?\\]+)\}|:(` + identifier + `)|<(?:(?:int|float|str|string|slug|uuid):)?(` + identifier + `)>|\[(` + identifier + `)\])$`)
	// anyRest matches a placeholder for the rest of the path.
	anyRest = regexp.MustCompile(`^(?:\*(` + identifier + `)?|\{(` + identifier + `(?:\.\.\.|:path))\}|<path:(` + identifier + `)>|\[\.\.\.(` + identifier + `)\])$`)

	// notLiteral matches a segment that was probably not meant as literal text. It does not match "jobs:cancel",
	// "Orders(1)", or "items[0]".
	notLiteral = regexp.MustCompile(strings.Join([]string{
		`[{}<>*?^\\]`,
		`^[:(\[]`,              // :id.json, (.+), [id].json
		`.[-._(=@,]:[A-Za-z_]`, // order-:id, pay(.:format)
		`\[[^\]]*[^\]\d]`,      // order-[id], v[0-9]
		`\(.*\|.*\)|\.\+|.\$$`, // pay(ment|out), pay.+, pay$
		`^\$` + identifier + `$`,
	}, "|"))
	// odataSegments look like variables, but are literal.
	odataSegments = strings.Fields("$all $batch $count $each $entity $links $metadata $query $ref $value")

	firstName = regexp.MustCompile(`[:{<\[$*](` + identifier + `)`)
)

// parsePlaceholder reports whether a segment is a placeholder, and whether that matches the rest of the path.
func parsePlaceholder(part string) (name string, rest, ok bool) {
	if names := anyRest.FindStringSubmatch(part); names != nil {
		return cmp.Or(names[1:]...), true, true
	}
	if names := anySegment.FindStringSubmatch(part); names != nil && part != "{$}" {
		return cmp.Or(names[1:]...), false, true
	}
	return "", false, false
}

// shortName returns the name of a placeholder without its converter.
func shortName(name string) string {
	name, _, _ = strings.Cut(strings.TrimSuffix(name, "..."), ":")
	return name
}

// checkLiteral returns an error if a segment that is not a placeholder looks like one.
func checkLiteral(part string) error {
	switch {
	case !notLiteral.MatchString(part) || slices.Contains(odataSegments, part):
		return nil
	case part == "{$}":
		return fmt.Errorf("invalid segment %q: remove it, because a path without * matches only itself", part)
	}
	name := "name"
	if found := firstName.FindStringSubmatch(part); found != nil {
		name = found[1]
	}
	optional := ""
	if strings.HasSuffix(strings.TrimSuffix(part, "}"), "?") {
		optional = "an optional segment needs two routes; "
	}
	return fmt.Errorf("invalid segment %q: %s{%s} matches a whole segment, and * must be the last one; if the text is literal, write %s",
		part, optional, name, escapeLiteral(part))
}

// escapeLiteral percent-encodes all characters that have a meaning in a placeholder.
func escapeLiteral(text string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		if strings.IndexByte(`{}<>[]()*?^\:$+|`, c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// ExamplePath returns the path of a valid match option with "1" in place of each placeholder.
func ExamplePath(path string) string {
	parts := strings.Split(path, "/")
	for i, part := range parts {
		if _, _, ok := parsePlaceholder(part); ok {
			parts[i] = "1"
		}
	}
	return strings.Join(parts, "/")
}

// withBraces rewrites the placeholders in the path and query of a lookup as {name}. It returns an error for other text
// that looks like a placeholder, because a lookup that sends it literally never finds an operation.
func withBraces(target string, match *pattern) (string, error) {
	path, query, hasQuery := strings.Cut(target, "?")
	parts := strings.Split(path, "/")
	for i, part := range parts {
		if name, _, _ := parsePlaceholder(part); name != "" {
			parts[i] = "{" + name + "}"
		} else if text := probeVariable.ReplaceAllString(part, "x"); !strings.ContainsAny(text, "{}\\") && checkLiteral(text) != nil {
			return "", fmt.Errorf("invalid segment %q: write a variable as {name}, and percent-encode literal text, such as %%3A for a colon", part)
		}
	}
	if path = strings.Join(parts, "/"); !hasQuery {
		return path, nil
	}
	parts = strings.Split(query, "&")
	for i, part := range parts {
		parameter, value, _ := strings.Cut(part, "=")
		// In a query, [id] is usually a list.
		if name, _, _ := parsePlaceholder(value); name != "" && (strings.ContainsAny(value[:1], ":<") || match.foreign && match.variable(name) >= 0) {
			parts[i] = parameter + "={" + name + "}"
			continue
		}
		for _, found := range embeddedName.FindAllStringSubmatch(probeVariable.ReplaceAllString(value, "x"), -1) {
			if name := cmp.Or(found[1:]...); match.variable(name) >= 0 {
				return "", fmt.Errorf("invalid parameter %q: write the variable as {%s}, or percent-encode literal text", part, name)
			}
		}
	}
	return path + "?" + strings.Join(parts, "&"), nil
}

// embeddedName matches a placeholder inside the value of a parameter, such as "order-:id".
var embeddedName = regexp.MustCompile(`(?:^|[\W_])[:$](` + identifier + `)|<(?:\w+:)?(` + identifier + `)>`)

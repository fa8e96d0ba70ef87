package importer

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"unicode/utf8"
)

// Pattern describes how an application builds its Redis keys, such as idem:{method}:{path}:{key}.
type Pattern struct {
	text string
	// The placeholders match as little as possible in shortest, and as much as possible in longest. If the results
	// differ, a key is ambiguous. A placeholder with three dots decides this, and makes both expressions the same.
	shortest, longest *regexp.Regexp
}

var placeholder = regexp.MustCompile(`\{([a-z_]+)(\.\.\.)?\}`)

// placeholders contains the regular expression for each placeholder.
var placeholders = map[string]string{"account": ".+", "method": "[A-Za-z]+", "path": "/.*", "scope": ".+", "key": ".+"}

// ParsePattern returns the pattern with the given text.
func ParsePattern(text string) (*Pattern, error) {
	literals := placeholder.Split(text, -1)
	shortest := "(?s)^" + regexp.QuoteMeta(literals[0])
	longest, dots := shortest, 0
	var names []string
	for i, m := range placeholder.FindAllStringSubmatch(text, -1) {
		name, lazy := m[1], "?"
		if placeholders[name] == "" || slices.Contains(names, name) {
			return nil, fmt.Errorf("%s is unknown or repeated: expected {account}, {method}, {path}, {scope}, or {key}", m[0])
		}
		if names = append(names, name); m[2] != "" {
			dots, lazy = dots+1, ""
		}
		group, rest := "(?P<"+name+">"+placeholders[name], ")"+regexp.QuoteMeta(literals[i+1])
		shortest, longest = shortest+group+lazy+rest, longest+group+rest
	}
	switch {
	case !slices.Contains(names, "key") || !utf8.ValidString(text):
		return nil, errors.New("expected a text that contains {key}")
	case dots > 1:
		return nil, errors.New("only one placeholder can have three dots")
	case dots == 1:
		longest = shortest
	}
	return &Pattern{text, regexp.MustCompile(shortest + "$"), regexp.MustCompile(longest + "$")}, nil
}

var specialInGlob = regexp.MustCompile(`[*?\[\]\\]`)

// Glob returns the pattern for Redis's SCAN. It selects all keys with the same prefix, so that those with an unexpected
// form are reported.
func (p *Pattern) Glob() string {
	return specialInGlob.ReplaceAllString(placeholder.Split(p.text, 2)[0], `\$0`) + "*"
}

func (p *Pattern) parse(redisKey string) (Request, error) {
	parts := p.shortest.FindStringSubmatch(redisKey)
	switch {
	case parts == nil:
		return Request{}, fmt.Errorf("it does not have the form %s; set --pattern", p.text)
	case !slices.Equal(parts, p.longest.FindStringSubmatch(redisKey)):
		return Request{}, fmt.Errorf("it fits %s in several ways; in --pattern, add three dots to the part that can contain the separator, as in {key...}", p.text)
	}
	part := func(name string) string {
		if i := p.shortest.SubexpIndex(name); i >= 0 {
			return parts[i]
		}
		return ""
	}
	return Request{Account: part("account"), Method: part("method"), Path: part("path"), Scope: part("scope"), Key: part("key")}, nil
}

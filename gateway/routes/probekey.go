package routes

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

// A service knows an operation either by the Idempotency-Key that it received, or by the parts of the request that the key
// comes from. A lookup that asks for the wrong one finds nothing, and the operation runs again. This file lets a lookup
// name the parts. Their values come from the key, because a lookup in the background has nothing else.

// In a compiled lookup, {@0} is the first part of the key, and {@key} is the Idempotency-Key that the service received.
const (
	partMark    = "@"
	receivedKey = partMark + "key"
)

var partVariable = regexp.MustCompile(`{((?:header|body|path|query|form):[^{}]*)}`)

// numberParts replaces the variables that name parts of the key, and {path:NAME} by {NAME}.
func (p *Policy) numberParts(text string) (numbered string, err error) {
	numbered = partVariable.ReplaceAllStringFunc(text, func(variable string) string {
		name := variable[1 : len(variable)-1]
		if err != nil || p.pattern.variable(name) >= 0 { // such as {path:int}
			return variable
		}
		var part fingerprint.Part
		switch part, err = fingerprint.ParsePart(name); {
		case err != nil:
			return variable
		case part.Kind == fingerprint.InPath:
			if _, err = p.pattern.resolve(part); err != nil {
				return variable
			}
			return "{" + part.Name + "}"
		case part.Kind == fingerprint.InHeader && part.Name == onced.KeyHeader:
			return "{" + receivedKey + "}"
		case len(p.keySources) != 1:
			err = fmt.Errorf("%s requires key_from with one source; with several, use {header:%s}", variable, onced.KeyHeader)
			return variable
		}
		i := slices.IndexFunc(p.keySources[0].parts, func(k keyPart) bool { return k.Part == part })
		if i < 0 {
			err = fmt.Errorf("%s is not in key_from: a lookup can contain only the parts of the key, and the variables of match", variable)
		}
		return numberedPart(i)
	})
	return numbered, err
}

func numberedPart(i int) string { return "{" + partMark + strconv.Itoa(i) + "}" }

// identifyOperation verifies that a parsed lookup names the whole key or all its parts. In the second case, it numbers
// the variables of the path that are parts, so that a decoy changes them.
func (p *Policy) identifyOperation(target string) (string, error) {
	switch {
	case strings.Contains(target, "{key}") && p.derivesForLookup() && p.strictLookups():
		return "", errors.New(p.derivedKeyAdvice())
	case strings.Contains(target, "{key}"), strings.Contains(target, "{"+receivedKey+"}"):
		return target, nil
	case len(p.keySources) != 1 || p.keySources[0].scope == "" && !strings.Contains(target, numberedPart(0)):
		return "", errors.New("it must contain {key}, which identifies the operation")
	}
	for i, part := range p.keySources[0].parts {
		target = probeVariable.ReplaceAllStringFunc(target, func(v string) string {
			if part.Kind == fingerprint.InPath && p.pattern.variable(v[1:len(v)-1]) == p.pattern.variable(part.Name) {
				return numberedPart(i)
			}
			return v
		})
		if !strings.Contains(target, numberedPart(i)) {
			return "", fmt.Errorf("it must contain {%s:%s}, which is part of the key; otherwise, it could find another operation", part.Kind, part.Name)
		}
	}
	return target, nil
}

// derivesForLookup reports whether {key} can be a derived key instead of a value that the client sent.
func (p *Policy) derivesForLookup() bool {
	return slices.ContainsFunc(p.keySources, func(s keySource) bool { return !s.plain() })
}

// strictLookups reports whether {key} must not be a derived key. It can be on the routes that earlier releases accepted.
func (p *Policy) strictLookups() bool {
	return p.Contract.PlainLookups || slices.ContainsFunc(p.keySources, func(s keySource) bool {
		return s.hasText() || p.KeyOptional() && s.has(fingerprint.InBody)
	})
}

func (p *Policy) derivedKeyAdvice() string {
	var parts []string
	for _, part := range p.keySources[0].parts {
		parts = append(parts, fmt.Sprintf("{%s:%s}", part.Kind, part.Name))
	}
	plain := "write " + strings.Join(parts, " and ")
	if len(p.keySources) > 1 {
		plain = "keep one source in key_from, and name its parts"
	}
	return fmt.Sprintf(`{key} is a derived key such as 7:"evt_1", and an operation that the lookup does not find runs again: `+
		"if your service looks for the plain ID, %s; if it stores the header %s, write {header:%[2]s}", plain, onced.KeyHeader)
}

// sharesLookupWith reports whether the lookup of p can find an operation of the other route, although the same key means
// another operation there.
func (p *Policy) sharesLookupWith(other *Policy) bool {
	return p.CanProbe() && p.probe == other.probe && (p.scopeRoute || other.scopeRoute)
}

func sharedLookupAdvice(other *Policy) string {
	return fmt.Sprintf("the route %q has the same lookup, but with scope: route, the same key is another operation there; "+
		"one could get the other's result and never run, so give each route its own lookup", other.Match)
}

// LooksUpParts reports whether the lookup names the parts of the key instead of the key.
func (p *Policy) LooksUpParts() bool {
	return p.CanProbe() && !strings.Contains(p.probe, "{key}") && !strings.Contains(p.probe, "{"+receivedKey+"}")
}

var errNoPlainKey = errors.New("the ID has spaces or special characters, or is too long, so its record does not contain it, and the lookup cannot ask for it")

// keyValue returns the value of {key} or of a numbered variable.
func (p *Policy) keyValue(name string, key onced.Key) (string, error) {
	switch {
	case name == "key" && stored.IsDerived(key) && slices.ContainsFunc(p.keySources, keySource.hasText):
		return "", errNoPlainKey
	case name == "key" || name == receivedKey:
		return string(key), nil
	}
	source := p.keySources[0]
	if source.scope == "" || source.plain() && !stored.IsDerived(key) {
		return string(key), nil
	}
	texts, ok := stored.DerivedTexts(key)
	if !ok || len(texts) != len(source.parts) {
		return "", errNoPlainKey
	}
	i, _ := strconv.Atoi(name[len(partMark):])
	text := texts[i]
	if source.parts[i].Kind == fingerprint.InBody && strings.HasPrefix(text, `"`) && json.Unmarshal([]byte(texts[i]), &text) != nil {
		return "", errNoPlainKey
	}
	return text, nil
}

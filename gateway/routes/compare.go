package routes

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced/internal/fingerprint"
)

// comparison is the compiled fingerprint option, apart from Policy.Digester.
type comparison struct {
	allFields       *fingerprint.Digester // like Digester, but compares all parts
	whole           *fingerprint.Digester // nil without only_fields; otherwise, Digester without that option
	ignoredPath     []int                 // the variables in ignore_fields, see pattern.variable
	comparesHeaders bool
}

// setFingerprint compiles the fingerprint option.
func (p *Policy) setFingerprint(f Fingerprint, secret []byte) (err error) {
	p.IgnoresBody = f.Body == fingerprint.None || len(f.OnlyFields) > 0
	p.comparesHeaders = len(f.Headers) > 0 || slices.ContainsFunc(f.OnlyFields, func(text string) bool { return strings.HasPrefix(text, "header:") })
	if p.Digester, err = newDigester(f, p.Contract.JSONByValue, secret); err != nil {
		return err
	}
	all := Fingerprint{Body: f.Body, Headers: f.Headers}
	p.allFields, _ = newDigester(all, false, secret) // these options are valid
	option, list := "ignore_fields", f.IgnoreFields
	if len(f.OnlyFields) > 0 {
		option, list = "only_fields", f.OnlyFields
		p.whole, _ = newDigester(all, p.Contract.JSONByValue, secret)
	}
	for _, text := range list {
		part, _ := fingerprint.ParseField(text)
		if _, err := p.pattern.resolve(part); err != nil {
			return optionErr(option, err)
		}
		if part.Kind == fingerprint.InPath && p.whole == nil {
			p.ignoredPath = append(p.ignoredPath, p.pattern.variable(part.Name))
		}
	}
	return nil
}

// HasOnlyFields reports whether the route compares only some parts of its requests.
func (p *Policy) HasOnlyFields() bool { return p.whole != nil }

// Comparison contains what the gateway compares a request by.
type Comparison struct {
	Fingerprint string
	Corrected   string // see fingerprint.Digester.Corrected; "" if there is none
	Whole       string // the fingerprint without only_fields; "" if the route does not have that option
}

// Compare returns the fingerprints of a request, whose method and path are from Match.FingerprintTarget.
func (p *Policy) Compare(r fingerprint.Request) (c Comparison) {
	r.Path = p.withoutIgnored(r.Path)
	c.Fingerprint = p.Digester.Sum(r)
	c.Corrected, _ = p.Digester.Corrected(r)
	if p.whole != nil {
		if c.Whole, _ = p.whole.Corrected(r); c.Whole == "" {
			c.Whole = p.whole.Sum(r)
		}
	}
	return c
}

// withoutIgnored replaces the variables in ignore_fields. Other targets can follow the path, after a space.
func (p *Policy) withoutIgnored(target string) string {
	if p.ignoredPath == nil {
		return target
	}
	path, _, _ := strings.Cut(target, " ")
	segments := strings.Split(strings.TrimPrefix(path, "/"), "/")
	for _, i := range p.ignoredPath {
		if i >= len(p.pattern.segments) { // the rest, which can be empty
			segments = segments[:min(i, len(segments))]
		} else if i < len(segments) {
			segments[i] = "{}"
		}
	}
	return "/" + strings.Join(segments, "/") + target[len(path):]
}

// describeFields returns ignore_fields or only_fields in canonical form, for the route's identity.
func describeFields(list []string) []string {
	var pointers, others []string
	for _, text := range list {
		if part, _ := fingerprint.ParseField(text); part.Kind == fingerprint.InBody {
			pointers = append(pointers, part.Name)
		} else {
			others = append(others, part.String())
		}
	}
	slices.Sort(pointers)
	slices.Sort(others)
	for i, pointer := range pointers {
		pointers[i] = escapePointer(pointer)
	}
	return slices.Compact(append(pointers, others...))
}

func newDigester(f Fingerprint, jsonByValue bool, secret []byte) (*fingerprint.Digester, error) {
	for i, name := range f.Headers {
		if !httpguts.ValidHeaderFieldName(name) {
			return nil, optionErr("headers", elementErr(i, fmt.Errorf("invalid header name %q", name)))
		}
	}
	d, err := fingerprint.New(secret, fingerprint.Options{Body: f.Body, Headers: f.Headers, IgnoreFields: f.IgnoreFields, OnlyFields: f.OnlyFields, JSONByValue: jsonByValue})
	if err != nil {
		option, _, _ := strings.Cut(err.Error(), " ") // the text begins with the name of the option
		return nil, elementErr(strings.TrimSuffix(option, ":"), err)
	}
	return d, nil
}

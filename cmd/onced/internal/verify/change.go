package verify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"mime"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
)

const (
	maxChanges = 200 // fields of a body that are compared with the file
	maxSent    = 20  // of those, the ones that are also sent
)

// moneyField matches the pointers of fields that no fingerprint may ignore.
var moneyField = regexp.MustCompile(`(?i)(amount|price|total|quantity|currency)[^/]*$`)

// change is a body that differs from the sample in one place.
type change struct {
	place string // a JSON pointer, form:NAME, or "the body"
	body  []byte
}

// changes returns one change for each value of a JSON body, and changes of bytes for other bodies.
func changes(body []byte) (list []change) {
	in := jsontext.NewDecoder(bytes.NewReader(body))
	for valid := jsontext.Value(body).IsValid(); valid && len(list) < maxChanges; {
		token, err := in.ReadToken()
		if err != nil {
			break
		}
		container, n := in.StackIndex(in.StackDepth())
		if container == '{' && n%2 == 1 { // the name of a member
			continue
		}
		end := int(in.InputOffset())
		start, text := end-len(token.String()), ""
		switch token.Kind() {
		case '"':
			start, text = end-1, `x"`
		case 't', 'f':
			text = strconv.FormatBool(!token.Bool())
		case '0':
			text = "1" // small, in case the operation runs
			if value, _ := strconv.ParseFloat(token.String(), 64); value == 1 {
				text = "2"
			}
		default:
			continue
		}
		list = append(list, change{cmp.Or(string(in.StackPointer()), "the body"), slices.Concat(body[:start], []byte(text), body[end:])})
	}
	if len(list) > 0 {
		return list
	}
	// Text after the last part of a multipart body does not count, so the change is before its last boundary.
	end := len(body)
	if i := bytes.LastIndex(body, []byte("\r\n--")); i >= 0 {
		end = i
	}
	return []change{{"the body", slices.Concat(body[:end], []byte("0"), body[end:])}}
}

// formChanges returns one change for each field of a form, and nil for other bodies.
func formChanges(h http.Header, body []byte) (list []change) {
	form, _ := fingerprint.ParseForm(h, body)
	separator, end := []byte("&"), 0
	if kind, params, _ := mime.ParseMediaType(h.Get("Content-Type")); kind == "multipart/form-data" {
		separator = []byte("\r\n--" + params["boundary"])
	}
	for _, field := range form[:min(len(form), maxChanges)] {
		text, _, _ := bytes.Cut(body[end:], separator)
		end += len(text)
		list = append(list, change{"form:" + field.Name, slices.Concat(body[:end], []byte("0"), body[end:])})
		end += len(separator)
	}
	return list
}

// checkChangedBody sends the first key with changed bodies. The file says which changes must conflict.
func (r *run) checkChangedBody(ctx context.Context) Check {
	header := r.first.Request.Header
	sum := func(body []byte) string {
		return r.policy.Digester.Sum(fingerprint.Request{RawQuery: r.first.Request.URL.RawQuery, Header: header, Body: body, Raw: body})
	}
	var ignored []string
	sent, original := 0, sum(r.first.Body)
	list := formChanges(header, r.first.Body)
	if list == nil {
		list = changes(r.first.Body)
	}
	for _, c := range list {
		if _, key, err := r.first.Match.Key(header, c.body, ""); err != nil || key != r.first.Key {
			continue // It would be another operation.
		}
		subject, err := readSubject(r.first, c.body)
		if err != nil {
			continue // A guard would reject it.
		}
		if sum(c.body) == original && !subject.Contradicts(subjectOf(r.first)) {
			ignored = append(ignored, c.place)
			continue
		}
		if sent == maxSent {
			continue
		}
		sent++
		switch y, err := r.send(ctx, r.first, c.body); {
		case err != nil:
			return r.noResponse(err)
		case !y.problem(string(onced.CodeConflict)):
			return result(Error, "a change of %s got %s instead of a conflict", c.place, y).fix(fixStale)
		}
	}
	places := strings.Join(ignored[:min(len(ignored), maxSent)], ", ")
	// A route with key_from can be for webhooks, whose senders change the body of a retry.
	ignoresAll := sent == 0 && len(ignored) > 0 && r.route(r.policy).KeyFrom == nil
	switch {
	case ignoresAll || slices.ContainsFunc(ignored, moneyField.MatchString):
		return result(Error, "a change of %s gets the first response, and never runs", places).fix("let the route's fingerprint ignore only what differs between retries")
	case sent == 0 && len(ignored) == 0:
		return result(Skipped, "all of the body is part of the key").fix("use a sample with another field")
	case sent == 0:
		return result(Skipped, "the route's fingerprint ignores %s", places).fix("let it compare the fields that define the operation")
	case len(ignored) > 0:
		return result(Note, "it conflicts, except for a change of %s", places).fix("make sure that this does not change the operation")
	}
	return result(OK, "it conflicts with the first request")
}

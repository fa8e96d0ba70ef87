//go:build e2e && linux

package frameworks

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/stored"
)

// idScenarios use the routes whose key is the field "id" of the body.
var idScenarios = []scenario{
	{"key from the body", keyFromBody},
	{"key from the body, and the same in a header", keyInBothPlaces},
	{"no key in the body", noKeyInBody},
	{"unusable keys in the body", unusableKeys},
	{"random keys in the body", randomKeys},
	{"order of form fields", fieldOrder},
}

const (
	asJSON      = "application/json"
	asForm      = "application/x-www-form-urlencoded"
	asMultipart = "multipart/form-data"
)

// submission is a request to a route below /id.
type submission struct {
	route, kind string
	fields      [][2]string // follow the amount; a name that begins with "receipt" is a file
}

// everyWay returns a submission for each kind of body and each of the routes.
func everyWay(routes ...string) (list []submission) {
	for _, route := range routes {
		for _, kind := range []string{asJSON, asForm, asMultipart} {
			list = append(list, submission{route: route, kind: kind})
		}
	}
	return list
}

// with returns a submission with other fields, given as names and values.
func (s submission) with(pairs ...string) submission {
	s.fields = nil
	for pair := range slices.Chunk(pairs, 2) {
		s.fields = append(s.fields, [2]string(pair))
	}
	return s
}

// encode returns the body. Writes to a strings.Builder do not fail.
func (s submission) encode() (body, contentType string) {
	var text strings.Builder
	switch s.kind {
	case asJSON:
		for _, field := range s.fields {
			value, _ := json.Marshal(field[1])
			fmt.Fprintf(&text, ",%q:%s", field[0], value)
		}
		return `{"amount":1299` + text.String() + "}", s.kind
	case asForm:
		for _, field := range s.fields {
			text.WriteString("&" + url.QueryEscape(field[0]) + "=" + url.QueryEscape(field[1]))
		}
		return "amount=1299" + text.String(), s.kind
	}
	w := multipart.NewWriter(&text)
	_ = w.WriteField("amount", "1299")
	for _, field := range s.fields {
		if strings.HasPrefix(field[0], "receipt") {
			file, _ := w.CreateFormFile(field[0], "receipt.txt")
			_, _ = io.WriteString(file, field[1])
		} else {
			_ = w.WriteField(field[0], field[1])
		}
	}
	_ = w.Close()
	return text.String(), w.FormDataContentType()
}

// submit sends a request without an Idempotency-Key. If the handler gets none either, it charges with o.key.
func (o order) submit(s submission) reply {
	body, contentType := s.encode()
	return o.post(s.route, body, contentType)
}

func (o order) post(route, body, contentType string) reply {
	r := request{path: "/id/" + route, body: body}.build(o.Context(), o.service.addr, "")
	r.Header.Set("Content-Type", contentType)
	r.Header.Set("X-Order", o.key)
	return do(r)
}

// longNote arrives in several reads.
var longNote = strings.Repeat("n", 90_000)

func (o order) wantNote(got reply) {
	o.Helper()
	if got.fields.Size != len(longNote) {
		o.Fatalf("the handler got %d of %d bytes: %s", got.fields.Size, len(longNote), got)
	}
}

func keyFromBody(o order) {
	for _, way := range everyWay("parsed", "unparsed", "optional") {
		o, other := newOrder(o.T, o.service), newOrder(o.T, o.service)
		for _, replayed := range []bool{false, true} {
			got := other.submit(way.with("note", longNote, "id", o.key))
			o.wantReceipt(got, 1, replayed)
			o.wantNote(got)
		}
		o.wantProblem(o.submit(way.with("note", "other", "id", o.key)), http.StatusConflict, "idempotency_conflict")
		o.awaitStateIn("key:function", "completed")
	}
}

// keyInBothPlaces checks that a client of another route cannot take the key of an event.
func keyInBothPlaces(o order) {
	o.wantReceipt(o.send(request{}), 1, false)
	o.wantReceipt(o.submit(submission{route: "parsed", kind: asJSON}.with("id", o.key)), 2, false)
}

func noKeyInBody(o order) {
	for _, way := range everyWay("parsed", "unparsed") {
		o.wantProblem(o.submit(way), http.StatusBadRequest, "idempotency_key_required")
		o.wantProblem(o.submit(way.with("id", "")), http.StatusBadRequest, "idempotency_key_required")
	}
	o.wantCharges(0)
	for i, way := range everyWay("optional", "optional") {
		o.wantNote(o.submit(way.with("note", longNote)))
		o.wantCharges(i + 1)
	}
}

func unusableKeys(o order) {
	for _, way := range everyWay("parsed", "unparsed", "optional") {
		o.wantProblem(o.submit(way.with("id", "throw")), http.StatusServiceUnavailable, "unavailable")
		for _, id := range []string{"[object Object]", "a\ufffd", " "} {
			o.wantProblem(o.submit(way.with("id", id)), http.StatusBadRequest, "idempotency_key_invalid")
		}
		if o.service.framework.runtime == "go" { // Its function returns a string.
			continue
		}
		if way.kind != asJSON {
			o.wantProblem(o.submit(way.with("id", "a", "id", "b")), http.StatusBadRequest, "idempotency_key_invalid")
			continue
		}
		for _, id := range []string{"{}", `["a"]`, "[]", "true", "false", "1.5", "1e300", `"\ud800"`} {
			o.wantProblem(o.post(way.route, `{"amount":1,"id":`+id+"}", asJSON), http.StatusBadRequest, "idempotency_key_invalid")
		}
	}
	o.wantCharges(0)
}

// randomKeys sends IDs that differ only in awkward characters. Each runs once, with the key that Go derives.
func randomKeys(o order) {
	random := rand.New(rand.NewPCG(33, 1))
	pieces := []string{"a", "A", " a", "\ta", ",", `"`, "%41", "+", "&", "ä", "a\u0308", "😀", "1:", strings.Repeat("x", 160)}
	ways, seen := everyWay("parsed", "unparsed"), map[string]bool{}
	for len(seen) < 2*len(ways) {
		id := o.key
		for range 1 + random.IntN(2) {
			id += pieces[random.IntN(len(pieces))]
		}
		if seen[id] {
			continue
		}
		s, keyed := ways[len(seen)%len(ways)].with("id", id), order{o.T, o.service, string(stored.PlainID(id))}
		seen[id] = true
		keyed.wantReceipt(o.submit(s), 1, false)
		keyed.wantReceipt(o.submit(s), 1, true)
	}
}

// fieldOrder shuffles the fields of a form. Only the order of those with the same name matters.
func fieldOrder(o order) {
	random := rand.New(rand.NewPCG(33, 2))
	for _, way := range everyWay("parsed", "unparsed") {
		if way.kind == asJSON {
			continue
		}
		o := newOrder(o.T, o.service)
		form := func(first, second, receipt, receipt2 string) submission {
			s := way.with("id", o.key, "to[name]", "Ann", "to[city]", "Köln", "receipt", receipt, "receipt2", receipt2, "item", "", "item", "")
			random.Shuffle(len(s.fields), func(i, j int) { s.fields[i], s.fields[j] = s.fields[j], s.fields[i] })
			for _, item := range []string{first, second} {
				s.fields[slices.Index(s.fields, [2]string{"item", ""})][1] = item
			}
			return s
		}
		for i := range 5 {
			o.wantReceipt(o.submit(form("a", "b", "x", "y")), 1, i > 0)
		}
		for _, other := range []submission{form("b", "a", "x", "y"), form("a", "c", "x", "y"), form("a", "b", "y", "x")} {
			o.wantProblem(o.submit(other), http.StatusConflict, "idempotency_conflict")
		}
	}
}

func observedID(o observed, protected order) {
	for _, way := range everyWay("parsed", "optional") {
		o.order = newOrder(o.T, o.service)
		s := way.with("id", o.key, "note", longNote)
		first := o.passed(o.submit(s), http.StatusCreated, reports.ObservedFirst)
		o.wantNote(first)
		o.awaitStateIn("key:function", "completed")
		o.wantReceipt(o.at(protected.service).submit(s), 1, true)
		o.wantNote(o.passed(o.submit(way.with("id", "throw", "note", longNote)), http.StatusCreated, reports.ObservedRefused))
		if got := o.submit(way.with("note", longNote)); way.route == "optional" { // It is not counted.
			o.wantNote(got)
		} else {
			o.wantNote(o.passed(got, http.StatusCreated, reports.ObservedRefused))
		}
	}
}

//go:build e2e && linux

package frameworks

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/testenv"
)

// These programs read samples, and print the results for each one. They also parse each body as a key function would,
// which must not fail in any other way than by refusing it.
const (
	nodePort = `
const fs = require('node:fs')
const source = fs.readFileSync('../../clients/node/onced.cjs', 'utf8') + '\nreturn { fingerprint, plainKey, utf8, parseBody }'
const { fingerprint, plainKey, utf8, parseBody } = new Function('require', 'module', source)(require, {})
for (const { Type, Body, ID } of JSON.parse(fs.readFileSync(0))) {
  const request = { method: 'POST', path: '/', query: '', types: [Type], body: Buffer.from(Body, 'base64') }
  try {
    parseBody({ rawHeaders: ['Content-Type', Type], headers: { 'content-type': Type } }, request.body)
  } catch (error) {
    if (error.message !== 'the form is malformed') throw error
  }
  console.log(fingerprint(request), fingerprint({ ...request, sortsForm: true }), plainKey(utf8(ID)))
}`
	pythonPort = `
import base64, contextlib, json, sys
sys.path.insert(0, "../../clients/python")
import onced
for sample in json.load(sys.stdin.buffer):
    headers, body = [("content-type", sample["Type"])], base64.b64decode(sample["Body"])
    with contextlib.suppress(onced.OncedError):
        onced.Request({}, headers, "POST", "", "/", "", "", body).form()
    print(*(onced.fingerprint("POST", "/", "", headers, body, sort) for sort in (False, True)), onced._plain_key(sample["ID"]))
`
)

type sample struct {
	Type, ID string
	Body     []byte
}

func randomSample(random *rand.Rand) sample {
	text := func(most int, pieces ...string) (s string) {
		for range 1 + random.IntN(most) {
			s += pieces[random.IntN(len(pieces))]
		}
		return s
	}
	name := func() string {
		return text(3, "a", "A", "b", "_", ".", "+", " ", "[]", "[x]", "%41", "%5B%5D", "%", "%ff", "ä", "😀", "\xe2\x82", "\xed\xa0\x80", "\xff", "", "=", "{", "<", ";", `"`, `\`)
	}
	s := sample{ID: text(5, "0", "1", "2", ":", "1:", "0:", "a", `"`, ",", " a", "\n", "ä", "sha256:", strings.Repeat("x", 94))}
	body := ""
	if random.IntN(2) == 0 {
		s.Type = asForm + text(1, "", "", "; charset=UTF-8", "; boundary=b", ";;", ", text/plain", "x")
		for range random.IntN(6) {
			body += name() + text(1, "=1&", "=2&", "=%&", "&", "=")
		}
	} else {
		s.Type = text(1, asMultipart, asMultipart, "Multipart/Form-Data", "multipart/mixed") + text(1, "; boundary=b", "; boundary=b", `;boundary="b"`, "")
		for range random.IntN(5) {
			body += "--b\r\n" + text(1, "", "", "X: y\r\n") + text(1, "Content-Disposition: form-data", "content-disposition:form-data", "X: form-data") +
				text(2, `; name="`+name()+`"`, `; name="`+name()+`"`, ";NAME="+name(), `; filename="; name=`+name()+`"`) + "\r\n\r\n" + name() + "\r\n"
		}
		body += "--b--" + text(1, "", "\r\n", "\r\n", "x")
	}
	if s.Body = []byte(body); body != "" && random.IntN(8) == 0 {
		s.Body[random.IntN(len(body))] = byte(random.IntN(128)) // The languages have always differed for header names outside ASCII.
	}
	return s
}

// TestPorts compares the fingerprints, tags, and keys of Node.js and Python with those of Go, for random forms and IDs.
// If they differed, a retry that reaches a service in another language would get a conflict, or run again.
func TestPorts(t *testing.T) {
	testenv.Programs(t, "node", "python3")
	t.Parallel()
	digester, err := fingerprint.New(nil, fingerprint.Options{})
	must(t, err)
	random := rand.New(rand.NewPCG(33, 3))
	samples, want, ids := make([]sample, 4000), []string{}, map[string]string{}
	for i := range samples {
		s := randomSample(random)
		r := fingerprint.Request{Method: http.MethodPost, Path: "/", Header: http.Header{"Content-Type": {s.Type}}, Body: s.Body}
		corrected, ok := digester.Corrected(r)
		if !ok {
			corrected = digester.Sum(r)
		}
		key := string(stored.PlainID(s.ID))
		if other, seen := ids[key]; seen && other != s.ID {
			t.Fatalf("%q and %q have the same key", s.ID, other)
		}
		samples[i], want, ids[key] = s, append(want, digester.Sum(r)+" "+corrected+" "+key), s.ID
	}
	input, err := json.Marshal(samples)
	must(t, err)
	for _, args := range [][]string{{"node", "-e", nodePort}, {"python3", "-B", "-c", pythonPort}} {
		command := exec.CommandContext(t.Context(), args[0], args[1:]...)
		command.Stdin = bytes.NewReader(input)
		out, err := command.CombinedOutput()
		got := strings.Split(strings.TrimSpace(string(out)), "\n")
		if err != nil || len(got) != len(want) {
			t.Fatalf("%s: %v: %s", args[0], err, out[max(0, len(out)-2000):])
		}
		for i, s := range samples {
			if got[i] != want[i] {
				t.Fatalf("%s, for the type %q, the body %q, and the ID %q:\n got %s\nwant %s", args[0], s.Type, s.Body, s.ID, got[i], want[i])
			}
		}
	}
}

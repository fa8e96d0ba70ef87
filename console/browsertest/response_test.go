package browsertest

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/onced/onced"
)

// TestResponses shows stored responses, which can contain anything. They are text: if a page ran or loaded something, the
// browser would report a violation of the policy or a missing file, and the test would fail.
func TestResponses(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	b.signIn(c.URLs()[0], c.operator)
	const markup = `<img src=x onerror="document.title='hacked'"><script>document.title='hacked'</script>`
	header := []onced.Header{{Name: "X-Note", Value: markup}}
	for _, test := range []struct {
		key      string
		response onced.Response
		want     []string // on the page
	}{
		{markup, onced.Response{Status: 200, Headers: header, Body: []byte("<!doctype html>" + markup)}, []string{markup, "<!doctype html>" + markup}},
		{"exact numbers", onced.Response{Status: 201, Body: []byte(`{"id":12345678901234567890,"rate":1.10}`)}, []string{"{\n  \"id\": 12345678901234567890,\n  \"rate\": 1.10\n}"}},
		{"invalid JSON", onced.Response{Status: 500, Body: []byte(`{"id":7,  "rate":`)}, []string{`{"id":7,  "rate":`}},
		{"binary", onced.Response{Status: 200, Body: []byte("\x89PNG\r\n\x1a\n\x00")}, []string{"Binary data, 9 bytes", "89 50 4e 47 0d 0a 1a 0a 00", ".PNG....."}},
		{"omitted", onced.Response{Status: 201, BodyOmitted: true, Reference: "s3://receipts/7"}, []string{"The body was not stored.", "s3://receipts/7"}},
	} {
		c.store(test.key, test.response)
		b.lookUp(test.key)
		b.waitText(".answer code", test.key)
		for _, text := range test.want {
			b.waitText(".response", text)
		}
	}

	// A page with a megabyte of text would be slow, so it shows the beginning first.
	receipt := strings.Repeat("JVBERi0x", 1<<17-8)
	c.store("receipt", onced.Response{Status: 200, Body: []byte(`{"receipt":"` + receipt + `"}`)})
	b.lookUp("receipt")
	b.waitText("pre", `"receipt": "JVBERi0x`)
	if n := evaluate[int](b, "document.querySelector('pre').textContent.length"); n > 50_000 {
		t.Errorf("the page shows %d characters at once", n)
	}
	b.click("button", "Show all")
	b.waitFor(`document.querySelector('pre').textContent.endsWith('JVBERi0x"\n}')`)
	if n := evaluate[int](b, "document.querySelector('pre').textContent.length"); n != len(receipt)+len("{\n  \"receipt\": \"\"\n}") {
		t.Errorf("the page shows %d characters", n)
	}
	// Nodes can be configured to store up to 8 MiB.
	if n := evaluate[int](b, `import('./response.js').then(({indentJSON}) => indentJSON('["' + 'x'.repeat(8 << 20) + '"]').length)`); n != 8<<20+len("[\n  \"\"\n]") {
		t.Errorf("the longest string is shown with %d characters", n)
	}
}

// store completes an operation of the tenant acme with a response.
func (c *cluster) store(key string, response onced.Response) {
	c.t.Helper()
	id := onced.ID{Tenant: "acme", Key: onced.Key(key)}
	reservation, err := c.Reserve(c.t.Context(), onced.ReserveRequest{ID: id})
	c.must(err)
	_, err = c.Complete(c.t.Context(), onced.CompleteRequest{ID: id, Token: reservation.Record.Token, Response: &response})
	c.must(err)
}

// TestEncodedResponses shows bodies that are compressed, binary, or written from right to left.
func TestEncodedResponses(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	b.signIn(c.URLs()[0], c.operator)
	show := func(key string, body []byte, headers ...onced.Header) {
		c.store(key, onced.Response{Status: 200, Headers: headers, Body: body})
		b.lookUp(key)
		b.waitText(".answer code", key)
	}
	compress := func(text string) []byte {
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		_, err := io.WriteString(w, text)
		c.must(errors.Join(err, w.Close()))
		return compressed.Bytes()
	}
	gzipped := onced.Header{Name: "Content-Encoding", Value: "gzip"}

	show("compressed", compress(`{"id":"ch_1"}`), gzipped)
	b.waitTexts("pre", "{\n  \"id\": \"ch_1\"\n}")
	b.screenshot("gzip")
	show("huge", compress(strings.Repeat("0", 9<<20)), gzipped)
	b.waitText(".response", "is damaged, too large")
	b.waitText("pre.dump", "1f 8b")
	show("long", bytes.Repeat([]byte{0xff}, 5000))
	b.waitText(".response", "These are the first 4,096 of 5,000 bytes.")

	show("hebrew", []byte(`{"שם":"דוד"}`))
	b.waitText("pre", "דוד")
	if name, value := b.leftOf("pre", "שם"), b.leftOf("pre", "דוד"); name >= value {
		t.Errorf("the name begins at %v pixels, and its value at %v", name, value)
	}
	b.screenshot("hebrew")
}

// leftOf returns the horizontal position of a text within the element that matches the CSS selector.
func (b *browser) leftOf(selector, text string) float64 {
	b.t.Helper()
	return evaluate[float64](b, fmt.Sprintf(`((selector, text) => {
		const nodes = document.createTreeWalker(document.querySelector(selector), NodeFilter.SHOW_TEXT);
		while (!nodes.nextNode().data.includes(text));
		const range = new Range(), start = nodes.currentNode.data.indexOf(text);
		range.setStart(nodes.currentNode, start);
		range.setEnd(nodes.currentNode, start + text.length);
		return range.getBoundingClientRect().left;
	})(%q, %q)`, selector, text))
}

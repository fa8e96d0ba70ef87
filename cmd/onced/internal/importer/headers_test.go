package importer

import (
	"strings"
	"testing"
)

func TestHeadersColumn(t *testing.T) {
	quote := func(text string) string { return `"` + strings.ReplaceAll(text, `"`, `""`) + `"` }
	table := func(headers string) string { return "key,status,response,headers\nk,303,moved," + quote(headers) }
	const (
		plain    = `["Content-Type","text/plain; charset=utf-8"]`
		location = `"headers":[["Location","/7"],` + plain + `]`
	)
	wantResults(t, csvOf, map[string]string{
		table(`{"location":"/7","set-cookie":["s"],"keep-alive":"timeout=5","content-length":9}`): location,
		table(`[["location","/7"],["Date","today"]]`):                                             location,
		table(`{"Location":"/7","Content-Encoding":"gzip"}`):                                      location,
		strings.Replace(table(`{"Location":"/7"}`), "headers", "Response Headers", 1):             location,
		table(`[["link","b"],["Content-Type","t"],["Link","a"]]`):                                 `[["Link","b"],["Content-Type","t"],["Link","a"]]`,
		table(""):     `"headers":[` + plain + `]`,
		table("null"): `"headers":[` + plain + `]`,

		table(`"Location"=>"/7"`):                                                   "is not a JSON object",
		table(`{"Location":"/7\r\nSet-Cookie: s"}`):                                 "invalid name or value",
		table(`{"authorization":"Bearer k"}`):                                       "is from a request",
		table(`{"host":"shop","authorization":"Bearer k"}`):                         "is from a request",
		strings.Replace(table(`{"Content-Encoding":"gzip"}`), "moved", `\x1f8b`, 1): "the body is compressed",
		"key,response,headers,response_headers\n":                                   "two columns with the name headers",

		"key,response,headers\nk," + quote(`{"status":303,"body":"","headers":{"A":"1","B":"1"}}`) + "," + quote(`{"b":"2"}`): `[["B","2"],["A","1"]]`,
	})
}

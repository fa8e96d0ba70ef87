package keyscmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/saved"
)

const savedJSON = "{\n  \"id\": \"ch_1\",\n  \"name\": \"Zoë 😀\"\n}"

func writeFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestSavedResponse(t *testing.T) {
	want := &onced.Response{Status: 201, Headers: []onced.Header{{Name: "A", Value: "b"}}, Body: []byte("\ufeffZoë\r\n")}
	text := "{\n\"status\": 201, \"headers\": [[\"A\", \"b\"]],\n\"body\": \"\\ufeffZoë\\r\\n\", \"body_base64\": null\n}\n"
	saved.Each(t, "response.json", text, func(t *testing.T, path string) {
		if got, err := (&keysResolve{Response: path}).response(); err != nil || !got.Equal(want) {
			t.Errorf("got %+v, %v", got, err)
		}
	})
	for text, want := range map[string]string{
		"": "the file is empty", savedJSON: `"id" is unknown`, "{\"status\":200,\"body\":\"Zo\xeb\"}": "invalid UTF-8", "null": "status 0",
	} {
		if _, err := (&keysResolve{Response: writeFile(t, text)}).response(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestSavedBody(t *testing.T) {
	body := func(c keysResolve, headers ...string) string {
		c.Status, c.Header = 200, headers
		response, err := c.response()
		if err != nil {
			return err.Error()
		}
		return string(response.Body)
	}
	saved.Each(t, "body", savedJSON+"\n", func(t *testing.T, path string) {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		c, exact := keysResolve{BodyFile: path}, string(content)
		for want, headers := range map[*string][][]string{
			new(savedJSON): {nil, {"content-type: application/json"}, {"Content-Type: application/problem+json; charset=UTF-8"}},
			&exact:         {{"Content-Type: application/pdf"}, {"Content-Type: text/csv; charset=utf-16"}, {"Content-Type: application/json", "Content-Encoding: gzip"}},
		} {
			for _, h := range headers {
				if got := body(c, h...); got != *want {
					t.Errorf("with %q, the body is %q, want %q", h, got, *want)
				}
			}
		}
	})
	const csv = "\ufeffid,name\r\n1,Zoë\r\n"
	for _, c := range []struct {
		flags             keysResolve
		contentType, want string
	}{
		{keysResolve{BodyFile: writeFile(t, csv)}, "text/csv", csv},
		{keysResolve{Body: csv}, "text/csv", csv},
		{keysResolve{Body: "@ann"}, "text/plain", "@ann"},
		{keysResolve{BodyFile: writeFile(t, string(saved.Forms("ok")["PowerShell"]))}, "text/plain", "is in UTF-16"},
		{keysResolve{BodyFile: writeFile(t, "{\x00}\x00")}, "", "is in UTF-16"},
		{keysResolve{BodyFile: writeFile(t, "\"Zo\xeb\"")}, "application/json", "is not valid UTF-8"},
		{keysResolve{Body: "\ufeff{}\r"}, "application/json", "byte order mark"},
		{keysResolve{Body: "Zo\ufffd"}, "text/plain", "not UTF-8"},
		{keysResolve{Body: "{id:ch_1}"}, "application/json", "a shell may have removed"},
		{keysResolve{BodyFile: writeFile(t, "// from the bank\n{}")}, "application/json", "is not valid JSON"},
		{keysResolve{BodyFile: writeFile(t, "")}, "application/pdf", "is empty"},
		{keysResolve{Body: "@" + writeFile(t, "{}")}, "application/json", "use --body-file"},
	} {
		if got := body(c.flags, "Content-Type: "+c.contentType); !strings.Contains(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// TestReadList reads a list whose last line was deleted, in each form in which an editor can save it.
func TestReadList(t *testing.T) {
	const list = `{"records":[
{"tenant":"default","scope":"","key":"a","state":"UNKNOWN","token":7,"created_at":"2026-01-02 12:00:30.000+00"},
 
],"next_cursor":""}
`
	saved.Each(t, "keys.json", list, func(t *testing.T, path string) {
		stdin, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer stdin.Close()
		for _, name := range []string{path, "-"} {
			if got, err := readList(stdin, name); err != nil || len(got.Records) != 1 || got.Records[0].Key != "a" {
				t.Errorf("%s: got %+v, %v", name, got, err)
			}
		}
	})
	if _, err := readList(strings.NewReader(`{"records":[null],"next_cursor":""}`), "-"); err == nil || !strings.Contains(err.Error(), "a record is empty") {
		t.Errorf("a list with null: got %v", err)
	}
}

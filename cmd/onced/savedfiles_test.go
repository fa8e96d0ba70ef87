package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/textfile/saved"
)

const savedJSON = "{\n  \"id\": \"ch_1\",\n  \"name\": \"Zoë 😀\"\n}"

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
		c, exact := keysResolve{BodyFile: path}, readFile(t, path)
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

// TestSavedList settles keys from a list whose last line was deleted, with a body that PowerShell has saved.
func TestSavedList(t *testing.T) {
	t.Parallel()
	api := startNode(t, nil).api
	for _, key := range []string{"a", "b"} {
		var reserved struct{ Token uint64 }
		callAPI(t, api, key, "reserve", `{"fingerprint":"f","route":"POST /charge"}`, &reserved)
		callAPI(t, api, key, "complete", fmt.Sprintf(`{"token":%d,"outcome":"unknown"}`, reserved.Token), nil)
	}
	lines := strings.Split(runOK(t, api, "keys", "list", "--output=json"), "\n")
	lines[2] = " "
	list := editExample(t, strings.Join(lines, "\n"), `"state":"unknown"`, `"state":"UNKNOWN"`)
	list = regexp.MustCompile(`T([\d:.]+)Z"`).ReplaceAllString(list, ` $1+00"`) // as PostgreSQL writes times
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
	powerShell := func(text string) string { return writeFile(t, string(saved.Forms(text)["PowerShell"])) }
	settled, stderr, _ := invoke(t, nil, "keys", "resolve", "--nodes", api, "--from", powerShell(list), "--route", "post /charge", "--yes",
		"--outcome=completed", "--reason=r", "--status=201", "--header=Content-Type: application/json", "--body-file", powerShell(savedJSON+"\n"))
	wantText(t, settled+stderr, "1 settled")
	var replay record
	if callAPI(t, api, "a", "reserve", `{"fingerprint":"f"}`, &replay); replay.Response == nil || replay.Response.Body != savedJSON {
		t.Errorf("the retry gets %+v", replay.Response)
	}
}

func TestSameRoute(t *testing.T) {
	for routes, want := range map[[2]string]bool{
		{"POST /a", " post  /a"}: true, {"POST https://a/b", "Post https://a/b"}: true, {"refund order", "refund order"}: true,
		{"POST /a", "post /A"}: false, {"POST /a", "put /a"}: false, {"refund order", "Refund order"}: false,
	} {
		if sameRoute(routes[0], routes[1]) != want {
			t.Errorf("%q: want %t", routes, want)
		}
	}
}

func TestSavedSample(t *testing.T) {
	saved.Each(t, "body.json", savedJSON+"\n", func(t *testing.T, path string) {
		if got, err := (&verifyCommand{JSON: "@" + path}).sample(); err != nil || got.Body != savedJSON {
			t.Errorf("got %q, %v", got.Body, err)
		}
		binary := verifyCommand{Data: []string{"@" + path}, Header: []string{"Content-Type: application/protobuf"}}
		if got, err := binary.sample(); err != nil || got.Body != readFile(t, path) {
			t.Errorf("the binary body is %q, %v", got.Body, err)
		}
	})
	saved.Each(t, "form", "name=Zoë&\namount=100\n", func(t *testing.T, path string) {
		if got, err := (&verifyCommand{Data: []string{"@" + path, "id=1"}}).sample(); err != nil || got.Body != "name=Zoë&amount=100&id=1" {
			t.Errorf("got %q, %v", got.Body, err)
		}
	})
	saved.Each(t, "headers", "X-Account: a#1  # staging\n\n# from the vault\nAuthorization: Bearer t\n", func(t *testing.T, path string) {
		if got, err := readHeaders([]string{"@" + path}); err != nil || fmt.Sprint(got) != "map[Authorization:[Bearer t] X-Account:[a#1]]" {
			t.Errorf("got %q, %v", got, err)
		}
	})
	if _, err := readHeaders([]string{"@" + writeFile(t, "A: b\n\nsecret\n")}); err == nil || !strings.Contains(err.Error(), ":3: invalid header") {
		t.Errorf("a line without a name: got %v", err)
	}
}

// TestVerifySendsSavedSample compares what arrives of files that Notepad has saved.
func TestVerifySendsSavedSample(t *testing.T) {
	t.Parallel()
	requests := make(chan string, 100)
	gateway := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path == "/charge" {
			requests <- fmt.Sprint(r.Method, " ", r.Header.Get("X-Account"), " ", string(body))
		}
	}))
	defer gateway.Close()
	file, _, _ := untouchedService(t, "key: required")
	notepad := func(text string) string { return "@" + writeFile(t, string(saved.Forms(text)["Notepad"])) }
	stdout, stderr, _ := invoke(t, nil, "verify", "--config", file, gateway.URL+"/charge", "--yes",
		"-X", "post", "-H", notepad("X-Account: acme\n"), "--json", notepad(savedJSON+"\n"))
	if len(requests) == 0 {
		t.Fatalf("nothing was sent:\n%s%s", stdout, stderr)
	}
	if got := <-requests; got != "POST acme "+savedJSON {
		t.Errorf("got %q", got)
	}
}

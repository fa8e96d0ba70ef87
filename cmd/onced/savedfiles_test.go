package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/internal/textfile/saved"
)

const savedJSON = "{\n  \"id\": \"ch_1\",\n  \"name\": \"Zoë 😀\"\n}"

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
	powerShell := func(text string) string { return writeFile(t, string(saved.Forms(text)["PowerShell"])) }
	settled, stderr, _ := invoke(t, nil, "keys", "resolve", "--nodes", api, "--from", powerShell(list), "--route", "post /charge", "--yes",
		"--outcome=completed", "--reason=r", "--status=201", "--header=Content-Type: application/json", "--body-file", powerShell(savedJSON+"\n"))
	wantText(t, settled+stderr, "1 settled")
	var replay record
	if callAPI(t, api, "a", "reserve", `{"fingerprint":"f"}`, &replay); replay.Response == nil || replay.Response.Body != savedJSON {
		t.Errorf("the retry gets %+v", replay.Response)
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

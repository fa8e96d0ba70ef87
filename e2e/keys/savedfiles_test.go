//go:build e2e

package keys

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/saved"
)

const savedJSON = "{\n  \"id\": \"ch_1\",\n  \"name\": \"Zoë 😀\"\n}"

// TestSavedList settles keys from a list whose last line was deleted, with a body that PowerShell has saved.
func TestSavedList(t *testing.T) {
	t.Parallel()
	api := rig.StartNode(t, nil).API
	for _, key := range []string{"a", "b"} {
		var reserved struct{ Token uint64 }
		rig.CallAPI(t, api, key, "reserve", `{"fingerprint":"f","route":"POST /charge"}`, &reserved)
		rig.CallAPI(t, api, key, "complete", fmt.Sprintf(`{"token":%d,"outcome":"unknown"}`, reserved.Token), nil)
	}
	lines := strings.Split(rig.RunOK(t, api, "keys", "list", "--output=json"), "\n")
	lines[2] = " "
	list := rig.EditExample(t, strings.Join(lines, "\n"), `"state":"unknown"`, `"state":"UNKNOWN"`)
	list = regexp.MustCompile(`T([\d:.]+)Z"`).ReplaceAllString(list, ` $1+00"`) // as PostgreSQL writes times
	powerShell := func(text string) string { return rig.WriteFile(t, string(saved.Forms(text)["PowerShell"])) }
	settled, stderr, _ := rig.Invoke(t, nil, "keys", "resolve", "--nodes", api, "--from", powerShell(list), "--route", "post /charge", "--yes",
		"--outcome=completed", "--reason=r", "--status=201", "--header=Content-Type: application/json", "--body-file", powerShell(savedJSON+"\n"))
	rig.WantText(t, settled+stderr, "1 settled")
	var replay record
	if rig.CallAPI(t, api, "a", "reserve", `{"fingerprint":"f"}`, &replay); replay.Response == nil || replay.Response.Body != savedJSON {
		t.Errorf("the retry gets %+v", replay.Response)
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
	file, _, _ := rig.UntouchedService(t, "key: required")
	notepad := func(text string) string { return "@" + rig.WriteFile(t, string(saved.Forms(text)["Notepad"])) }
	stdout, stderr, _ := rig.Invoke(t, nil, "verify", "--config", file, gateway.URL+"/charge", "--yes",
		"-X", "post", "-H", notepad("X-Account: acme\n"), "--json", notepad(savedJSON+"\n"))
	if len(requests) == 0 {
		t.Fatalf("nothing was sent:\n%s%s", stdout, stderr)
	}
	if got := <-requests; got != "POST acme "+savedJSON {
		t.Errorf("got %q", got)
	}
}

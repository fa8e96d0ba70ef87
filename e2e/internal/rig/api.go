//go:build e2e

package rig

import (
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// CallAPI sends a call of the API for the default tenant and decodes the response.
func CallAPI(t *testing.T, api, key, verb, body string, response any) {
	t.Helper()
	r, err := http.Post(api+"/v1/keys/"+url.PathEscape(key)+"/"+verb, "application/json", strings.NewReader(body))
	if err != nil {
		t.Error(err)
		return
	}
	defer r.Body.Close()
	raw, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode >= 300 {
		t.Errorf("%s %s: %d %s %v", verb, key, r.StatusCode, raw, err)
		return
	}
	if response != nil {
		if err := json.Unmarshal(raw, response); err != nil {
			t.Error(err)
		}
	}
}

// Reserve reserves a key and returns the token.
func Reserve(t *testing.T, api, key string) (token uint64) {
	t.Helper()
	var reserved struct{ Token uint64 }
	CallAPI(t, api, key, "reserve", `{"fingerprint":"f"}`, &reserved)
	return reserved.Token
}

// PostWithKey sends a request of the account acme to a URL of a gateway.
func PostWithKey(t *testing.T, url, key string) (status int, body string, header http.Header) {
	t.Helper()
	r, err := http.NewRequest(http.MethodPost, url, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("X-Account", "acme")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Error(err)
		return 0, "", nil
	}
	defer response.Body.Close()
	raw, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(raw), response.Header
}

// Request sends a request and returns the status and the body.
func Request(t *testing.T, method, url, token, body string) (int, string) {
	t.Helper()
	r, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(raw)
}

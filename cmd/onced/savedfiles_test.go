package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced/lab/saved"
)

const savedJSON = "{\n  \"id\": \"ch_1\",\n  \"name\": \"Zoë 😀\"\n}"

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

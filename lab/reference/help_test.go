package reference

import "testing"

func TestHelp(t *testing.T) {
	for text, want := range map[string]string{
		"The node's name, and the nodes' key.":       "The node's name, and the nodes' key.",
		"Such as 'POST /charge' or order=A-1042.":    "Such as `POST /charge` or `order=A-1042`.",
		"Like --body, for node_id at 10.0.0.1:8480.": "Like `--body`, for `node_id` at `10.0.0.1:8480`.",
		"Such as http://localhost:3000.":             "Such as `http://localhost:3000`.",
		"The result is found, not_found, or failed.": "The result is `found`, `not_found`, or `failed`.",
		"one: wait 30s. all: use -.":                 "`one`: wait `30s`. `all`: use `-`.",
		"See docs/rotation.md.":                      "See [rotation.md](rotation.md).",
		"See docs/rotation.md#secrets.":              "See [rotation.md](rotation.md#secrets).",
		"onced keys get shows what onced stores.":    "`onced keys get` shows what onced stores.",
	} {
		if got := Help(text, "onced keys get", "onced keys"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

package cli

import "testing"

func TestPrintable(t *testing.T) {
	for text, want := range map[string]string{
		"order-42": "order-42", "a b": "a b", `a"b`: `a"b`, " a": `" a"`, "a ": `"a "`,
		`" a"`: `"\" a\""`, `"abc"`: `"\"abc\""`, "a\x1b[31m": `"a\x1b[31m"`, "a\nb": `"a\nb"`, "a\x9b": `"a\x9b"`, "": "",
	} {
		if got := Printable(text); got != want {
			t.Errorf("printable(%q) = %s, want %s", text, got, want)
		}
	}
}

func TestShorten(t *testing.T) {
	for _, tc := range []struct {
		text       string
		limit, end int
		want       string
	}{
		{"order-42", 8, 2, "order-42"},
		{"order-1234567", 8, 2, "order…67"},
		{"the connection broke: net/http: closed", 28, 0, "the connection broke…"},
		{"failed: https://payments.example/charges", 28, 0, "failed: https://payments.ex…"},
	} {
		if got := Shorten(tc.text, tc.limit, tc.end); got != tc.want {
			t.Errorf("shorten(%q, %d, %d) = %q, want %q", tc.text, tc.limit, tc.end, got, tc.want)
		}
	}
}

package setupcmd

import "testing"

func TestFollows(t *testing.T) {
	const a, b, c, d, x, y = "aaaaaaaa", "bbbbbbbb", "cccccccc", "dddddddd", "11111111", "22222222"
	for _, test := range []struct {
		name, id, old string
		want          bool
	}{
		{"the same cluster", a + b + c + d, a + b + c + d, true},
		{"a restore", b + c + d + x, a + b + c + d, true},
		{"a restore of a restore", c + d + x + y, a + b + c + d, true},
		{"another restore of the same cluster", b + c + d + y, b + c + d + x, true},
		{"the cluster before the restore", a + b + c + d, b + c + d + x, false},
		{"another cluster", x + y + x + y, a + b + c + d, false},
		{"no ID", "abc", a + b + c + d, false},
	} {
		if got := follows(test.id, test.old); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
	}
}

func TestWithManagedLines(t *testing.T) {
	const source = "log_level: info\nnodes: https://new\n"
	for text, want := range map[string]string{
		"nodes: https://old # nearest first\nca: x\n":       "nodes: https://new\nca: x\n",
		"nodes:\n  - https://a\n  - https://b\nca: x\n":     "nodes: https://new\nca: x\n",
		"nodes:\n- https://a\n# b\n- https://b\nca: x\n":    "nodes: https://new\nca: x\n",
		"nodes: [\n  https://a,\n  https://b\n]\nca: x\n":   "nodes: https://new\nca: x\n",
		"# nodes: https://old\nca: x":                       "# nodes: https://old\nca: x\nnodes: https://new\n",
		"nodes: https://old\n# Routes:\ngateway:\n  a: b\n": "nodes: https://new\n# Routes:\ngateway:\n  a: b\n",
	} {
		if got := string(withManagedLines([]byte(text), []byte(source))); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

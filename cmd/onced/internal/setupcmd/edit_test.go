package setupcmd

import "testing"

func TestWithManaged(t *testing.T) {
	const source = "log_level: info\nnodes: https://new\n"
	for text, want := range map[string]string{
		"nodes: https://old # nearest first\nca: x\n":       "nodes: https://new\nca: x\n",
		"nodes:\n  - https://a\n\n  - https://b\nca: x\n":   "nodes: https://new\nca: x\n",
		"nodes:\n- https://a\n# b\n- https://b\nca: x\n":    "nodes: https://new\nca: x\n",
		"nodes: [\n  https://a,\nhttps://b\n]\nca: x\n":     "nodes: https://new\nca: x\n",
		"nodes: >-\n  https://a,\n\n  https://b\nca: x\n":   "nodes: https://new\nca: x\n",
		"---\n  'nodes': https://old\n  ca: x\n...\n":       "'nodes': https://new\nca: x\n",
		`{"nodes": "https://old", "ca": "x"}`:               "{\"nodes\": 'https://new', \"ca\": \"x\"}\n",
		"# nodes: https://old\nca: x":                       "# nodes: https://old\nca: x\nnodes: https://new\n",
		"nodes: https://old\n# Routes:\ngateway:\n  a: b\n": "nodes: https://new\n# Routes:\ngateway:\n  a: b\n",
		"nodes: https://old\n\n# A\n# B\nca: x\n\nb: c\n":   "nodes: https://new\n\n# A\n# B\nca: x\n\nb: c\n",
		"nodes:    https://new\nca:    x":                   "nodes:    https://new\nca:    x",
	} {
		if got, err := withManaged(gatewayFile, []byte(text), []byte(source)); string(got) != want || err != nil {
			t.Errorf("%q: got %q and the error %v, want %q", text, got, err, want)
		}
	}
}

func TestClusterIDStaysText(t *testing.T) {
	for _, id := range []string{"12345678901234567890123456789012", "0123456789012345678901234567e012"} {
		if got := settingOf(withSettings([]byte("cluster_id:\n"), "cluster_id", id), "cluster_id"); got != id {
			t.Errorf("got %s, want %s", got, id)
		}
	}
}

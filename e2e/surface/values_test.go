//go:build e2e

package surface

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// invalid is a value that no flag or setting with a fixed set of choices accepts.
const invalid = "zzinvalid"

// portInUse is the error of a server that has accepted its settings, because the tests give it an occupied port.
const portInUse = "address already in use"

// choicePlaceholders are the names that the help uses for one of several words.
var choicePlaceholders = []string{"FORMAT", "KIND", "LEVEL", "MODE", "OUTCOME", "ROLE", "ROLE,...", "STATE", "TARGET", "<shell>"}

var (
	enumeration = regexp.MustCompile(`[\w:/-]+(?:(?:,? or |, ?)[\w:/-]+)+`)
	separator   = regexp.MustCompile(`,? or |, ?`)
	// withoutChoices matches maps, and the settings with an address that the gateway could contact.
	withoutChoices = regexp.MustCompile(`\*|^(addr|upstream|blobs\..*)$`)
)

// listValues returns the choices of the flags and of the gateway's settings. It takes the candidates from the error
// for an invalid value, and tries each of them. The other settings have the choices of their flags.
func listValues(t *testing.T, b *build) (items []string) {
	// This server stands for a cluster that refuses every call.
	refuser := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusUnauthorized)
		w.Write([]byte(`{"status":401,"code":"unauthenticated","retry":"fix","detail":"refused"}`))
	}))
	defer refuser.Close()
	dir := t.TempDir()
	config := filepath.Join(dir, "onced.yaml")
	writeConfig := func(path, value string) { writeYAML(t, config, gatewayWith(t, dir, refuser.URL, path, value)) }
	guards := map[string]string{"--nodes": refuser.URL, "--http-addr": occupy(t), "--cluster-addr": occupy(t), "--gateway-addr": occupy(t)}

	// choices adds the values of one flag or setting. If strict is false, a value also counts as accepted if the command
	// fails for another reason.
	choices := func(prefix string, strict bool, run func(value string) string) {
		var candidates []string
		refusal := run(invalid)
		if !strings.Contains(refusal, portInUse) {
			for _, list := range enumeration.FindAllString(strings.ReplaceAll(refusal, `"`, ""), -1) {
				candidates = append(candidates, separator.Split(list, -1)...)
			}
		}
		for _, item := range b.released["values"] {
			if value, ok := strings.CutPrefix(item, prefix); ok {
				candidates = append(candidates, value)
			}
		}
		for _, value := range sorted(candidates) {
			out := run(value)
			if strings.Contains(out, portInUse) || !strict && out != strings.ReplaceAll(refusal, invalid, value) {
				items = append(items, prefix+value)
			}
		}
	}

	writeConfig("", "")
	var gatewayArgs []string
	for _, c := range get(t, b.commands) {
		args := slices.Clone(c.path)
		for _, f := range c.flags {
			if guard := guards[f.name]; guard != "" {
				args = append(args, f.name+"="+guard)
			} else if slices.Contains(c.required, f.name+"="+f.placeholder) && !slices.Contains(choicePlaceholders, f.placeholder) {
				args = append(args, f.name+"=a")
			}
		}
		server := c.String() == "onced serve" || c.String() == "onced gateway"
		if server {
			args = append(args, "--config="+config)
			if out := b.try(t, nil, args...); !strings.Contains(out, portInUse) {
				t.Fatalf("%s does not accept valid settings: %s", c, out)
			}
		}
		if c.String() == "onced gateway" {
			gatewayArgs = args
		}
		for _, f := range c.flags {
			prefix := c.String() + ": " + f.name + "="
			if slices.Contains(choicePlaceholders, f.placeholder) || slices.ContainsFunc(b.released["values"], hasPrefix(prefix)) {
				choices(prefix, server, func(value string) string { return b.try(t, nil, append(args, f.name+"="+value)...) })
			}
		}
		if len(c.arguments) > 0 && slices.Contains(choicePlaceholders, c.arguments[0]) {
			choices(c.String()+" ", false, func(value string) string { return b.try(t, nil, append(args, value)...) })
		}
	}
	for _, setting := range sorted(listSettings(t, b)) {
		if path, ok := strings.CutPrefix(setting, "onced gateway: gateway."); ok && !withoutChoices.MatchString(path) {
			choices("gateway."+path+": ", true, func(value string) string {
				writeConfig(path, value)
				return b.try(t, nil, gatewayArgs...)
			})
		}
	}
	return items
}

// occupy returns an address that is in use until the test ends.
func occupy(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	return listener.Addr().String()
}

func hasPrefix(prefix string) func(string) bool {
	return func(text string) bool { return strings.HasPrefix(text, prefix) }
}

// gatewayWith returns a valid file in which the setting at a path of the gateway block, if any, has the value.
func gatewayWith(t *testing.T, dir, upstream, path, value string) map[string]any {
	secret := filepath.Join(dir, "secret")
	must(t, os.WriteFile(secret, []byte("q8Zr4vN1xT6bLk0sWm3YhC7dPj2GfUa9E5oRiV+tHnM="), 0o600))
	route := map[string]any{"match": "POST /charge"}
	gateway := map[string]any{"upstream": upstream, "tenant": "single", "routes": []any{route}}
	switch { // Some choices require another setting.
	case value == "probe":
		route["probe"] = "GET /charges?key={key}"
	case strings.HasPrefix(value, "jwt:"):
		gateway["jwt_secret_file"], gateway["jwt_audience"] = secret, "shop"
	}
	block := gateway
	if rest, ok := strings.CutPrefix(path, "routes[]."); ok {
		block, path = route, rest
	}
	if name, rest, ok := strings.Cut(path, "."); ok {
		inner := map[string]any{}
		block[name], block, path = inner, inner, rest
	}
	var content any = value
	for ; strings.HasSuffix(path, "[]"); path = strings.TrimSuffix(path, "[]") {
		content = []any{content}
	}
	if path != "" {
		block[path] = content
	}
	return map[string]any{"gateway_secret_file": secret, "gateway": gateway}
}

func writeYAML(t *testing.T, path string, value any) {
	content, err := yaml.Marshal(value)
	must(t, err)
	must(t, os.WriteFile(path, content, 0o600))
}

//go:build slow

package httpapi

import (
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

func profiledServer(t *testing.T) *httptest.Server {
	s := httptest.NewUnstartedServer(nil)
	s.Config = NewServer(ServerConfig{Handler: New(profiled())})
	s.Start()
	t.Cleanup(s.Close)
	return s
}

// TestProfilesInGoTool lets go tool pprof download and read each profile.
func TestProfilesInGoTool(t *testing.T) {
	testenv.Processes(t)
	s := profiledServer(t)
	for path, want := range map[string]string{
		"profile?seconds=1": "Type: cpu", "heap": "Type: inuse_space", "allocs": "Type: alloc_space", "goroutine": "httpapi.(*call).profile",
	} {
		cmd := exec.Command("go", "tool", "pprof", "-top", "-nodefraction=0", s.URL+"/debug/pprof/"+path)
		cmd.Env = append(cmd.Environ(), "PPROF_TMPDIR="+t.TempDir())
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, want %q in:\n%s", path, err, want, out)
		}
	}
}

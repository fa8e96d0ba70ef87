//go:build e2e

package packaging

import (
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestPython(t *testing.T) {
	begin(t)
	require(t, "python3", "python3", "--version")
	require(t, "python3-venv", "python3", "-c", "import ensurepip, venv")
	for name, install := range map[string]func(*testing.T, shell){
		"release": func(t *testing.T, s shell) {
			s.addRelease(t)
			s.with("PIP_NO_INDEX=1").run(t, documented(t, "Python"))
		},
		"Git": func(t *testing.T, s shell) {
			// pip installs the build tools into a temporary environment. It finds only the locked versions.
			s.write(t, "requirements.txt", read(t, "requirements.txt"))
			s.run(t, "python3 -m pip download --require-hashes --requirement requirements.txt --dest tools")
			s.with("PIP_NO_INDEX=1", "PIP_FIND_LINKS="+filepath.Join(s.dir, "tools")).run(t, documentedForClone(t, "Python from Git", "file:///path/to/onced"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newProject(t).with("PIP_NO_CACHE_DIR=1", "PIP_DISABLE_PIP_VERSION_CHECK=1")
			s.run(t, "python3 -m venv venv")
			s = s.with("PATH=" + filepath.Join(s.dir, "venv/bin") + ":" + os.Getenv("PATH"))
			install(t, s)
			info := filepath.Join(s.dir, s.run(t, "ls -d venv/lib/*/site-packages/onced-*.dist-info"))
			s.runExample(t, checkPythonFiles(t, info), "python", "python3", "charge.py")
			if name == "release" { // The other package has the same files.
				checkPythonTypes(t, s)
			}
		})
	}
}

// checkPythonFiles checks the package that a .dist-info directory describes, and returns its README.
func checkPythonFiles(t *testing.T, info string) (readme string) {
	t.Helper()
	metadata := read(t, info, "METADATA")
	_, readme, _ = strings.Cut(metadata, "\n\n")
	if readme != read(t, root, "clients/python/README.md") {
		t.Errorf("the description differs from clients/python/README.md:\n%s", readme)
	}
	message, err := mail.ReadMessage(strings.NewReader(metadata))
	must(t, err)
	for name, want := range map[string]string{
		"License-Expression": "Apache-2.0", "License-File": "LICENSE", "Description-Content-Type": "text/markdown",
		"Project-URL": "Homepage, " + homepage, "Requires-Dist": "",
	} {
		if got := message.Header.Get(name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	wantCopy(t, filepath.Join(info, "licenses/LICENSE"), "LICENSE")
	wantCopy(t, filepath.Join(info, "../onced.py"), "clients/python/onced.py")
	wantCopy(t, filepath.Join(info, "../onced-stubs/__init__.pyi"), pythonStub)
	for line := range strings.Lines(read(t, info, "RECORD")) {
		name, _, _ := strings.Cut(line, ",")
		if top, _, _ := strings.Cut(name, "/"); !slices.Contains([]string{"onced.py", "onced-stubs", "__pycache__", filepath.Base(info)}, top) {
			t.Errorf("the package contains %s", name)
		}
	}
	return readme
}

//go:build e2e

package packaging

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const pythonStub = "clients/python/onced-stubs/__init__.pyi"

// checkPythonTypes runs mypy in a virtual environment in which the wheel is installed.
func checkPythonTypes(t *testing.T, s shell) {
	s.write(t, "versions.txt", read(t, root, "scripts/lint/requirements.txt"))
	s.run(t, "python3 -m pip install --only-binary :all: --constraint versions.txt mypy")

	t.Run("stubtest", func(t *testing.T) {
		s.write(t, "stubtest.txt", read(t, "testdata/stubtest.txt"))
		// clients/python/tests/test_stub.py decides which names can be missing.
		s.run(t, "python3 -m mypy.stubtest --ignore-missing-stub --allowlist stubtest.txt onced")
	})
	t.Run("copied files", func(t *testing.T) {
		project := newProject(t).with(s.env...)
		project.write(t, "onced.py", read(t, root, "clients/python/onced.py"))
		project.write(t, "onced.pyi", read(t, root, pythonStub))
		project.write(t, "program.py", "import onced\n\nonced.Client().once('key', lambda: 1, lease=5)\n")
		project.run(t, "python3 -m mypy --strict --no-site-packages program.py")
	})
	t.Run("examples", func(t *testing.T) {
		s.addFrameworks(t)
		examples := strings.Fields(shell{dir: repository(t)}.run(t, "git ls-files 'examples/*.py'"))
		if len(examples) == 0 {
			t.Fatal("found no examples")
		}
		for _, name := range examples {
			settings := "--strict"
			if strings.HasPrefix(name, "examples/oscar/") { // Oscar is not installed, and has no types.
				settings = "--config-file=" + filepath.Join(repository(t), "scripts/lint/mypy.ini")
			}
			s.run(t, `python3 -m mypy "$1" "$2"`, settings, filepath.Join(repository(t), name))
		}
	})
	t.Run("options", func(t *testing.T) {
		s.addFrameworks(t)
		const end = ")  # options\n"
		calls := read(t, "testdata/calls.py")
		s.write(t, "calls.py", calls)
		s.run(t, "python3 -m mypy --strict calls.py")
		s.write(t, "mistyped.py", strings.ReplaceAll(calls, end, ", stpes=True)\n"))
		report := s.run(t, "python3 -m mypy --strict mistyped.py || true")
		for i, line := range strings.SplitAfter(calls, "\n") {
			want := fmt.Sprintf(`mistyped.py:%d: error: Unexpected keyword argument "stpes"`, i+1)
			if strings.HasSuffix(line, end) && !strings.Contains(report, want) {
				t.Errorf("mypy does not name a mistyped option in %s", strings.TrimSpace(line))
			}
		}
		if t.Failed() {
			t.Log(report)
		}
	})
}

// addFrameworks makes the packages of the test's own python3 visible in the shell's virtual environment.
func (s shell) addFrameworks(t *testing.T) {
	t.Helper()
	const printPackages = `python3 -c 'import sysconfig; print(sysconfig.get_path("purelib"))'`
	outside := newProject(t)
	if _, err := outside.try("python3 -c 'import anyio, celery, fastapi, flask, httpx2, mcp, psycopg_pool, pydantic, starlette'"); err != nil {
		t.Skipf("the packages in e2e/packages/requirements.txt are not installed: %v", err)
	}
	must(t, os.WriteFile(filepath.Join(s.run(t, printPackages), "frameworks.pth"), []byte(outside.run(t, printPackages)), 0o644))
}

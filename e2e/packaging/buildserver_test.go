//go:build e2e

package packaging

import "testing"

// moveToServer moves the files that a user would commit to a new project, so that a build cannot use their old paths.
func (s shell) moveToServer(t *testing.T, files ...string) shell {
	t.Helper()
	server := shell{dir: t.TempDir(), env: s.env}
	s.with("SERVER="+server.dir).run(t, `mv "$@" "$SERVER"`, files...)
	return server
}

// TestBuildServer installs the clients for Node.js and Python from the files in a project. TestGoGetFromGit covers Go.
func TestBuildServer(t *testing.T) {
	begin(t)
	require(t, "npm", "npm", "--version")
	require(t, "python3-venv", "python3", "-c", "import ensurepip, venv")
	s := newProject(t).with("npm_config_offline=true", "npm_config_audit=false", "PIP_NO_INDEX=1")
	s.addRelease(t)
	s.run(t, "mkdir third_party && mv onced-* third_party")
	s.write(t, "package.json", "{}")
	s.with("npm_config_cache="+t.TempDir()).run(t, documented(t, "Node.js on a build server"))
	s.run(t, documented(t, "Python on a build server"))

	server := s.moveToServer(t, "third_party", "package.json", "package-lock.json", "requirements.txt")
	server.with("npm_config_cache="+t.TempDir()).run(t, "npm ci")
	server.runExample(t, read(t, root, "clients/node/README.md"), "js", "node", "charge.mjs")
	server.run(t, "python3 -m venv venv && venv/bin/pip install -r requirements.txt")
	server.runExample(t, read(t, root, "clients/python/README.md"), "python", "venv/bin/python", "charge.py")
}

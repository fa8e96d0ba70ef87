//go:build e2e && long && linux

package generated

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

var version = flag.String("generator", "7.14.0", "the version of openapi-generator")

// allowNewFields is the option that docs/api.md recommends.
const allowNewFields = "--additional-properties=disallowAdditionalPropertiesIfNotPresent=false"

// clients lists the generated clients. Their directory has the generator's output in "client", and the files of testdata.
var clients = []struct {
	name    string
	options []string
	build   func(t *testing.T, dir string) (command []string)
	strict  bool // it rejects new fields unless it is generated with allowNewFields
}{
	{"java", []string{"-g", "java"}, buildJava("gson"), true},
	{"native", []string{"-g", "java", "--library", "native"}, buildJava("native"), false},
	{"python", []string{"-g", "python"}, buildPython, false},
	{"typescript", []string{"-g", "typescript-fetch"}, buildTypeScript, false},
	{"go", []string{"-g", "go"}, buildGo, true},
}

func TestClients(t *testing.T) {
	testenv.Programs(t, "javac", "mvn")
	t.Setenv("JAVA_TOOL_OPTIONS", os.Getenv("JAVA_TOOL_OPTIONS")+" -XX:TieredStopAtLevel=1 -XX:+UseSerialGC")
	t.Setenv("CGO_ENABLED", "0")
	tools := t.TempDir()
	binary, err := testenv.Binary(tools)
	must(t, err)
	run(t, tools, "mvn", "--batch-mode", "dependency:copy", "-Dartifact=org.openapitools:openapi-generator-cli:"+*version, "-DoutputDirectory="+tools)
	jar := filepath.Join(tools, "openapi-generator-cli-"+*version+".jar")

	for _, client := range clients {
		t.Run(client.name, func(t *testing.T) {
			generate := func(options ...string) (dir string, command []string) {
				dir = t.TempDir()
				must(t, os.CopyFS(dir, os.DirFS("testdata")))
				args := []string{"java", "-jar", jar, "generate", "-i", "openapi.yaml", "-o", dir + "/client"}
				run(t, "../../httpapi", slices.Concat(args, client.options, options)...)
				return dir, client.build(t, dir)
			}
			dir, command := generate()
			url, token := startRestoredNode(t, binary)
			run(t, dir, append(command, url, token, "idempotency_conflict")...)

			if client.strict {
				dir, command = generate(allowNewFields)
			}
			url, token = startRestoredNode(t, binary)
			run(t, dir, append(command, startLaterRelease(t, url), token, addedLater)...)
		})
	}
}

func buildJava(library string) func(*testing.T, string) []string {
	return func(t *testing.T, dir string) []string {
		const classes = "classes:client/target/classes:client/target/dependency/*"
		run(t, dir+"/client", "mvn", "--batch-mode", "--quiet", "compile", "dependency:copy-dependencies", "-DincludeScope=compile")
		run(t, dir, "javac", "-cp", classes, "-d", "classes", "Calls.java", library+"/Library.java")
		return []string{"java", "-enableassertions", "-cp", classes, "Calls"}
	}
}

func buildPython(t *testing.T, dir string) []string {
	testenv.Python(t, "pydantic", "urllib3", "dateutil", "typing_extensions")
	t.Setenv("PYTHONPATH", dir+"/client")
	run(t, dir, "python3", "-m", "compileall", "-q", "client/openapi_client")
	return []string{"python3", "calls.py"}
}

func buildTypeScript(t *testing.T, dir string) []string {
	modules := testenv.NodeModules(t, "typescript", "@types/node")
	run(t, dir, "node", modules+"/typescript/bin/tsc", "--strict", "--skipLibCheck", "--target", "es2022", "--module", "node16",
		"--typeRoots", modules+"/@types", "--types", "node", "calls.ts")
	return []string{"node", "calls.js"}
}

func buildGo(t *testing.T, dir string) []string {
	run(t, dir+"/client", "go", "build", "-mod=mod", "-o", "../calls", "../calls.go")
	return []string{dir + "/calls"}
}

// run runs a command in a directory, and fails the test with its output unless it succeeds.
func run(t *testing.T, dir string, args ...string) {
	t.Helper()
	command := exec.CommandContext(t.Context(), args[0], args[1:]...)
	command.Dir = dir
	if out, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

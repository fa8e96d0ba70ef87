//go:build e2e

package manual

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/postgres"
	"github.com/onced/onced/lab/testenv"
)

// TestExamples runs the examples in the documentation. A comment before a code block marks it:
//
//	<!-- test -->               runs the block with bash
//	<!-- test: output -->       the last output contains these lines in this order; ... stands for any text
//	<!-- test: file NAME -->    writes the block to a file
//	<!-- test: service -->      starts the protected service in the background
//	<!-- test: background -->   starts onced in the background and waits until it is ready
//	<!-- test: proxy -->        starts a proxy in the background that listens on 127.0.0.1:8888
//	<!-- test: provider -->     starts a payment provider in the background that listens on 127.0.0.1:4000
//	<!-- test: redis -->        starts Redis in the background
//	<!-- test: section NAME --> stands alone, and runs the blocks below the page's heading "## NAME"
//	<!-- test: new -->          the following blocks do not use anything from the blocks above
//
// The pages in testdata/excerpts run the examples that the manual shows only in part. There, {{PAGE: HEADING}} stands for the
// first code block below that heading.
//
// Examples that use psql get a PostgreSQL server in DATABASE_URL.
// Examples that use Express need a node_modules directory that contains it: ONCED_NODE_MODULES=/path/to/node_modules.
// Those that use FastAPI, Django, or Flask need the Python packages fastapi and uvicorn, django, or flask and gunicorn.
func TestExamples(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "curl")
	for path, text := range filesWith(t, ".md") {
		if !strings.Contains(text, "\n<!-- test") {
			continue
		}
		t.Run(strings.TrimPrefix(path, rig.Root+"/"), func(t *testing.T) {
			t.Parallel()
			for part := range strings.SplitSeq(expandExcerpts(t, expandSections(t, text)), "\n<!-- test: new -->") {
				name, _, _ := strings.Cut(strings.TrimLeft(part, "\n# "), "\n")
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					requireFramework(t, part)
					runExamples(t, part)
				})
			}
		})
	}
}

// expandSections replaces each comment that names a section with the text of that section.
func expandSections(t *testing.T, page string) string {
	for _, mark := range regexp.MustCompile(`<!-- test: section (.*) -->`).FindAllStringSubmatch(page, -1) {
		_, section, ok := strings.Cut(page, "\n## "+mark[1]+"\n")
		if !ok {
			t.Fatalf("the page has no section %q", mark[1])
		}
		section, _, _ = strings.Cut(section, "\n## ")
		page = strings.Replace(page, mark[0], section, 1)
	}
	return page
}

// expandExcerpts replaces each {{PAGE: HEADING}} with the first code block below that heading.
func expandExcerpts(t *testing.T, text string) string {
	for _, mark := range regexp.MustCompile(`{{(docs/.*): (.*)}}`).FindAllStringSubmatch(text, -1) {
		block := regexp.MustCompile(`(?s)# ` + regexp.QuoteMeta(mark[2]) + "\n.*?```\\w*\n(.*?)\n```")
		found := block.FindStringSubmatch(rig.ReadFile(t, filepath.Join(rig.Root, mark[1])))
		if found == nil {
			t.Fatalf("%s names no code block", mark[0])
		}
		text = strings.Replace(text, mark[0], found[1], 1)
	}
	return text
}

// requireFramework skips the test if the framework that the examples use is not installed.
func requireFramework(t *testing.T, examples string) {
	if strings.Contains(examples, "\nnode ") {
		testenv.NodeModules(t, "express")
	}
	if strings.Contains(examples, "\nnpx next ") {
		testenv.NodeModules(t, "next")
	}
	for _, program := range []string{"nginx", "php", "python3", "redis-cli", "redis-server"} {
		if strings.Contains(examples, "\n"+program+" ") {
			testenv.Programs(t, program)
		}
	}
	if strings.Contains(examples, "\nimport grpc\n") {
		testenv.Python(t, "grpc")
	}
	if strings.Contains(examples, "\nfrom rest_framework") {
		testenv.Python(t, "rest_framework")
	}
	for server, framework := range map[string]string{"uvicorn": "fastapi", "django": "django", "gunicorn": "flask"} {
		if strings.Contains(examples, "\npython3 -m "+server) {
			testenv.Python(t, server, framework)
		}
	}
}

func runExamples(t *testing.T, page string) {
	api, cluster, gateway, service, proxy := rig.FreeAddr(t), rig.FreeAddr(t), rig.FreeAddr(t), rig.FreeAddr(t), rig.FreeAddr(t)
	redis, provider, database := rig.FreeAddr(t), rig.FreeAddr(t), ""
	if strings.Contains(page, "\npsql ") {
		database = "postgres://shop@" + postgres.Start(t, nil) + "/postgres"
	}
	_, redisPort, _ := strings.Cut(redis, ":")
	_, port, _ := strings.Cut(service, ":")
	ports := strings.NewReplacer("127.0.0.1:8480", api, "127.0.0.1:8080", gateway, "127.0.0.1:6380", rig.FreeAddr(t), "127.0.0.1:4000", provider,
		"127.0.0.1:3000", service, "127.0.0.1:8000", service, "127.0.0.1:8888", proxy, "127.0.0.1:6379", redis, "--port 6379", "--port "+redisPort,
		"--port 3000", "--port "+port)
	dir := t.TempDir()
	if err := os.Symlink(rig.Binary, filepath.Join(dir, "onced")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"examples", "clients"} {
		if err := os.CopyFS(filepath.Join(dir, name), os.DirFS(filepath.Join(rig.Root, name))); err != nil {
			t.Fatal(err)
		}
	}
	installClients(t, dir)
	goModule(t, dir)
	if err := os.WriteFile(filepath.Join(dir, "next.config.js"), []byte(testenv.NextConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(dir, "examples/*/*.*"))
	for _, file := range files {
		if err := os.WriteFile(file, []byte(ports.Replace(rig.ReadFile(t, file))), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// In a terminal, curl shows no progress either.
	if err := os.WriteFile(filepath.Join(dir, ".curlrc"), []byte("no-progress-meter\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	command := func(script string) *exec.Cmd {
		cmd := exec.Command("bash", "-euc", script)
		cmd.Dir = dir
		cmd.Env = append(rig.PlainEnv(), "PATH="+dir+":"+os.Getenv("PATH"), "CURL_HOME="+dir, "GOFLAGS=-mod=mod", "ONCED_HTTP_ADDR="+api, "ONCED_CLUSTER_ADDR="+cluster, "ONCED_NODES=http://"+api,
			"PORT="+port, "UVICORN_PORT="+port, "DATABASE_URL="+database, "NEXT_TELEMETRY_DISABLED=1")
		if strings.Contains(page, "<!-- test: file onced.yaml") { // the file may not have an addr
			cmd.Env = append(cmd.Env, "ONCED_GATEWAY_ADDR="+gateway)
		}
		return cmd
	}
	output := ""
	for _, block := range strings.Split(page, "\n<!-- test")[1:] {
		mark, rest, _ := strings.Cut(block, " -->\n```")
		_, rest, _ = strings.Cut(rest, "\n") // the language
		text, _, ok := strings.Cut(rest, "\n```")
		if !ok {
			t.Fatalf("no code block follows the comment <!-- test%.40s", block)
		}
		text = ports.Replace(text) + "\n"
		mark, argument, _ := strings.Cut(strings.TrimPrefix(mark, ": "), " ")
		switch mark {
		case "":
			out, err := command(text).CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s\n%s", err, text, out)
			}
			output = string(out)
		case "output":
			testenv.MatchOutput(t, output, text)
		case "file":
			if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, argument)), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, argument), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		case "service":
			startInBackground(t, command("exec "+text))
			waitResponse(t, "http://"+service+"/")
		case "background":
			startInBackground(t, command("exec "+text))
			rig.WaitReady(t, "http://"+api)
		case "redis":
			startInBackground(t, command("exec "+text))
			if err := command("until redis-cli -p " + redisPort + " ping; do ((SECONDS < 20)); sleep 0.02; done").Run(); err != nil {
				t.Fatalf("Redis does not respond: %v", err)
			}
		case "provider":
			startInBackground(t, command("exec "+text))
			waitResponse(t, "http://"+provider+"/")
		case "proxy":
			startInBackground(t, command("exec "+text))
			waitResponse(t, "http://"+proxy+"/")
		default:
			t.Fatalf("unknown mark %q", mark)
		}
	}
}

// goModule creates a Go module in dir that can import this repository's packages.
func goModule(t *testing.T, dir string) {
	t.Helper()
	path, err := filepath.Abs(rig.Root)
	if err != nil {
		t.Fatal(err)
	}
	_, requirements, _ := strings.Cut(rig.ReadFile(t, rig.Root+"/go.mod"), "\n")
	for name, text := range map[string]string{
		"go.mod": "module example.com/shop\n" + requirements + "\nrequire github.com/onced/onced v0.0.0\nreplace github.com/onced/onced => " + path + "\n",
		"go.sum": rig.ReadFile(t, rig.Root+"/go.sum"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func startInBackground(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	var log strings.Builder
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that the signal also reaches the program of "go run"
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
		cmd.Wait()
		if warning := testenv.MiddlewareWarning(log.String()); warning != "" {
			t.Errorf("the example logs a warning: %s", warning)
		}
		if t.Failed() {
			t.Logf("output of %s:\n%s", cmd, log.String())
		}
	})
}

// waitResponse waits until url returns any response.
func waitResponse(t *testing.T, url string) {
	t.Helper()
	for end := time.Now().Add(rig.Timeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if response, err := http.Get(url); err == nil {
			response.Body.Close()
			return
		}
	}
	t.Fatal(fmt.Errorf("no response from %s", url))
}

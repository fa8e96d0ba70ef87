//go:build linux

package e2e

import (
	"database/sql"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	_ "github.com/lib/pq"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/progress"
	"github.com/onced/onced/lab/testenv"
)

// startPostgres starts a server. It returns a function for the URL of a user, and one that runs statements.
func startPostgres(t *testing.T) (url func(user string) string, execute func(statements string)) {
	testenv.Processes(t)
	programs, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(programs) == 0 {
		testenv.Missing(t, "initdb", "postgresql")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "onced-postgres-") // Other users cannot enter the parent of t.TempDir.
	must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	attributes := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Getuid() == 0 { // PostgreSQL does not run as root.
		const nobody = 65534
		attributes.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		must(os.Chown(dir, nobody, nobody))
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(filepath.Dir(programs[0]), name), append(args, "-D", dir)...)
		cmd.Dir, cmd.SysProcAttr = "/", attributes
		return cmd
	}
	if out, err := command("initdb", "--no-sync", "--no-locale", "-E", "UTF8", "-A", "trust", "-U", "shop").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	port := freePort(t)
	server := command("postgres", "-F", "-h", "127.0.0.1", "-p", port, "-k", "")
	must(server.Start())
	t.Cleanup(func() {
		server.Process.Signal(syscall.SIGQUIT)
		server.Wait()
	})
	url = func(user string) string {
		return "postgres://" + user + ":" + sourcePassword + "@127.0.0.1:" + port + "/postgres?sslmode=disable"
	}
	db, err := sql.Open("postgres", url("shop"))
	must(err)
	t.Cleanup(func() { db.Close() })
	eventually(t, db.Ping)
	return url, func(statements string) {
		_, err := db.Exec(statements)
		must(err)
	}
}

// TestImportPostgres moves a service from a table to the middleware. Seven accounts use the same keys, and their names
// are not valid tenants.
func TestImportPostgres(t *testing.T) {
	t.Parallel()
	rows := rounds(2100, 100_000)
	url, execute := startPostgres(t)
	execute(fmt.Sprintf(`
		CREATE TABLE idempotency_keys (account text, key text, response json, status int, created_at timestamptz DEFAULT '2020-01-02 12:00+01');
		INSERT INTO idempotency_keys SELECT 'ann+' || i %% 7, 'order-' || i / 7, ('{"charge":' || i || '}')::json, 201 FROM generate_series(0, %d) i;
		INSERT INTO idempotency_keys VALUES ('acme', 'finishes', NULL, NULL), ('acme', 'stuck', NULL, 0), ('acme', NULL, '{}', 200);
		CREATE EXTENSION citext;
		CREATE USER reader;
		GRANT SELECT ON idempotency_keys TO reader;
		ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY`, rows-1))
	c := newCluster(t, 1, nil)
	c.start()
	as := func(user string, args ...string) importCommand {
		return c.importer(append([]string{"postgres", url(user), "--for", "middleware"}, args...)...)
	}
	as("stranger", "--table", "idempotency_keys").run().want(t, 2, `"stranger" does not exist`)
	as("reader", "--table", "idempotency_keys").run().want(t, 1, "row-level security")
	as("shop", "--query", "SELECT key FROM idempotency_keys").run().want(t, 1, `column "response" does not exist`)

	command := as("shop", "--table", "public.idempotency_keys")
	command.kill()
	command.run("--resume").want(t, 1, progress.Thousands(rows+2)+" added, 0 updated, 0 already present, 0 expired, 1 failed")
	execute(`UPDATE idempotency_keys SET response = '{}', status = 402 WHERE key = 'finishes'; DELETE FROM idempotency_keys WHERE key IS NULL`)
	command.run().want(t, 0, "0 added, 1 updated")
	query := func(columns string) importCommand {
		return as("shop", "--account", "acme", "--query", "SELECT ''::bytea AS response, 200 AS status, "+columns)
	}
	for columns, want := range map[string]string{
		"gen_random_uuid() AS key":                 "ignores case",
		"'K'::citext AS key":                       "ignores case",
		"'k' AS key, localtimestamp AS expires_at": "no time zone",
		"'k' AS key, 7 AS account_id":              `"account_id" is unknown`,
		"'k' AS key WHERE false":                   "--allow-empty",
	} {
		query(columns).run().want(t, 1, want)
	}
	query("'k' AS key WHERE false").run("--allow-empty").want(t, 0, "0 read")
	expired := query("gen_random_uuid()::text AS key, '2020-01-02'::timestamp AT TIME ZONE 'America/New_York' AS expires_at;")
	expired.run("--dry-run").want(t, 0, "0 with a result, 0 unknown, 1 expired")
	o := expired.run()
	if o.want(t, 0, "1 expired"); strings.Contains(o.text, "had no result") {
		t.Error("the output mentions unknown keys, although the only key has expired")
	}

	service := client.Middleware(c.Keeper, client.Options{Tenant: client.HeaderTenant("X-Account")})(
		http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("an operation ran again") }))
	pay := func(account, key string) reply {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/charge", nil)
		r.Header = http.Header{"X-Account": {account}, onced.KeyHeader: {key}}
		service.ServeHTTP(w, r)
		return reply{status: w.Code, header: w.Header(), body: w.Body.String()}
	}
	wantReplays(t, rows, func(i int) reply { return pay(fmt.Sprint("ann+", i%7), fmt.Sprint("order-", i/7)) })
	if finished, stuck := pay("acme", "finishes"), pay("acme", "stuck"); finished.status != 402 || stuck.code() != "outcome_unknown" {
		t.Errorf("got %s and %s, want 402 and outcome_unknown", finished, stuck)
	}
	run(t, "keys", "get", "--nodes", c.URLs()[0], "--tenant", "acme", "--output", "json", "finishes").want(t, 0, "2020-01-02T11:00:00.000Z")
}

//go:build e2e && linux

package transfer

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/postgres"
)

// startPostgres starts a server. It returns a function for the URL of a user, and one that runs a command in psql. With an
// authority, the server offers TLS, and the user secure needs a password.
func startPostgres(t *testing.T, authority *certtest.Authority) (url func(user string) string, execute func(command string) string) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	addr := postgres.Start(t, func(dir string) []string {
		if authority == nil {
			return nil
		}
		authority.Issue(t, filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key"), "postgres", time.Now().Add(time.Hour))
		must(os.WriteFile(filepath.Join(dir, "pg_hba.conf"), []byte("host all secure 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n"), 0o600))
		return []string{"-c", "ssl=on", "-c", "ssl_max_protocol_version=TLSv1.2"}
	})
	url = func(user string) string {
		return "postgres://" + user + ":" + sourcePassword + "@" + addr + "/postgres?sslmode=disable"
	}
	return url, func(command string) string {
		t.Helper()
		out, err := rig.Psql(url("shop"), command)
		must(err)
		return out
	}
}

// middlewareOf returns a function that sends a retry to a service with the middleware. The operation must not run.
func middlewareOf(c *rig.Cluster) func(account, key string) rig.Reply {
	service := client.Middleware(c.Keeper, client.Options{Account: client.HeaderAccount("X-Account")})(
		http.HandlerFunc(func(http.ResponseWriter, *http.Request) { c.T.Error("an operation ran again") }))
	return func(account, key string) rig.Reply {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/charge", nil)
		r.Header = http.Header{"X-Account": {account}, onced.KeyHeader: {key}}
		service.ServeHTTP(w, r)
		return rig.Reply{Status: w.Code, Header: w.Header(), Body: w.Body.String()}
	}
}

// TestImportPostgres moves a service from a table to the middleware. Seven accounts use the same keys, and their names
// are not valid tenants.
func TestImportPostgres(t *testing.T) {
	t.Parallel()
	testImportPostgres(t, rig.Short)
}

func testImportPostgres(t *testing.T, form rig.Form) {
	rows := form.Pick(2100, 100_000)
	url, execute := startPostgres(t, nil)
	execute(fmt.Sprintf(`
		CREATE TABLE idempotency_keys (account text, key text, response json, status int, created_at timestamptz DEFAULT '2020-01-02 12:00+01');
		INSERT INTO idempotency_keys SELECT 'ann+' || i %% 7, 'order-' || i / 7, ('{"charge":' || i || '}')::json, 201 FROM generate_series(0, %d) i;
		INSERT INTO idempotency_keys VALUES ('acme', 'finishes', NULL, NULL), ('acme', 'stuck', NULL, 0), ('acme', NULL, '{}', 200);
		CREATE EXTENSION citext;
		CREATE USER reader;
		GRANT SELECT ON idempotency_keys TO reader;
		ALTER TABLE idempotency_keys ENABLE ROW LEVEL SECURITY`, rows-1))
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	as := func(user string, args ...string) importCommand {
		return importer(c, append([]string{"postgres", url(user), "--for", "middleware", "--scope="}, args...)...)
	}
	importer(c, "postgres", strings.TrimSuffix(url("shop"), "?sslmode=disable"), "--for", "middleware", "--scope=", "--table", "t").run().Want(t, 2, "does not use TLS")
	as("stranger", "--table", "idempotency_keys").run().Want(t, 2, `"stranger" does not exist`)
	as("reader", "--table", "idempotency_keys").run().Want(t, 1, "row-level security")
	as("shop", "--query", "SELECT key FROM idempotency_keys").run().Want(t, 1, `column "response" does not exist`)

	command := as("shop", "--table", "public.idempotency_keys")
	command.kill()
	command.run("--resume").Want(t, 1, terminal.Thousands(rows+2)+" added, 0 updated, 0 already present, 0 expired, 1 failed")
	execute(`UPDATE idempotency_keys SET response = '{}', status = 402 WHERE key = 'finishes'; DELETE FROM idempotency_keys WHERE key IS NULL`)
	command.run().Want(t, 0, "0 added, 1 updated")
	query := func(columns string) importCommand {
		return as("shop", "--account", "acme", "--query", "SELECT ''::bytea AS response, 200 AS status, "+columns)
	}
	for columns, want := range map[string]string{
		"gen_random_uuid() AS key":                 "ignores case",
		"'K'::citext AS key":                       "ignores case",
		"'k' AS key, localtimestamp AS expires_at": "no time zone",
		"'k' AS key, 7 AS account_id":              `"account_id" is unknown`,
		`(E'\x1b[2J' || random())::int AS key`:     `"\u001b[2J`,
		"'k' AS key WHERE false":                   "--allow-empty",
	} {
		query(columns).run().Want(t, 1, want)
	}
	query("'k' AS key, gen_random_uuid() AS id, now() AS updated_at").run("--dry-run").Want(t, 0, "1 with a result", `ignores the columns ["id" "updated_at"]`)
	guard := filepath.Join(t.TempDir(), "gateway.yaml")
	c.Must(os.WriteFile(guard, []byte(`gateway: {upstream: "http://127.0.0.1:1", account: single,
  routes: [{match: POST /charge, labels: {orderId: "body:/order"}, once_per: orderId}]}`), 0o600))
	importer(c, "postgres", url("shop"), "--for", "gateway", "--config", guard, "--query", "SELECT 1 AS id, 'k' AS key, '{}' AS response, 201 AS status, 7 AS order_id").
		run("--dry-run").Want(t, 0, "label: orderId=7", "guard: once_per orderId")
	query("'k' AS key WHERE false").run("--allow-empty").Want(t, 0, "0 read")
	expired := query("gen_random_uuid()::text AS key, '2020-01-02'::timestamp AT TIME ZONE 'America/New_York' AS expires_at;")
	expired.run("--dry-run").Want(t, 0, "0 with a result, 0 unknown, 1 expired")
	o := expired.run()
	if o.Want(t, 0, "1 expired"); strings.Contains(o.Text, "had no result") {
		t.Error("the output mentions unknown keys, although the only key has expired")
	}

	pay := middlewareOf(c)
	wantReplays(t, rows, func(i int) rig.Reply { return pay(fmt.Sprint("ann+", i%7), fmt.Sprint("order-", i/7)) })
	if finished, stuck := pay("acme", "finishes"), pay("acme", "stuck"); finished.Status != 402 || stuck.Code() != "outcome_unknown" {
		t.Errorf("got %s and %s, want 402 and outcome_unknown", finished, stuck)
	}
	rig.Run(t, "keys", "get", "--nodes", c.URLs()[0], "--tenant", "acme", "--output", "json", "finishes").Want(t, 0, "2020-01-02T11:00:00.000Z")
}

// TestImportPostgresHeaders imports a redirect whose headers have their own column, directly and from the file that psql writes.
func TestImportPostgresHeaders(t *testing.T) {
	t.Parallel()
	url, execute := startPostgres(t, nil)
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	file := filepath.Join(c.Dir, "keys.csv")
	execute(`CREATE TABLE keys (key text, response text, status int, response_headers jsonb);
		INSERT INTO keys VALUES ('k', '', 303, '{"location": "/orders/7", "set-cookie": ["session=1"]}'), ('none', '', 200, NULL)`)
	execute(`\copy keys TO '` + file + `' CSV HEADER`)
	pay := middlewareOf(c)
	for account, source := range map[string][]string{"table": {"postgres", url("shop"), "--table=keys"}, "file": {"csv", file}} {
		importer(c, source...).run("--for=middleware", "--scope=", "--account", account).Want(t, 0, "2 added")
		r := pay(account, "k")
		if r.Status != http.StatusSeeOther || r.Header.Get("Location") != "/orders/7" || r.Header["Set-Cookie"] != nil {
			t.Errorf("%s: got %d with %v", account, r.Status, r.Header)
		}
	}
}

// TestImportPostgresURLs connects with URLs that psql accepts. A security requirement is met or refused, but never dropped.
func TestImportPostgresURLs(t *testing.T) {
	t.Parallel()
	authority := certtest.New(t)
	url, execute := startPostgres(t, authority)
	execute("CREATE USER secure PASSWORD '" + sourcePassword + "'")
	with := func(user, parameters string) string {
		return strings.Replace(url(user), "sslmode=disable", parameters, 1)
	}
	const connected = "1 read: 1 with a result"
	verified := "sslmode=verify-full&sslrootcert=" + authority.File
	for _, c := range []struct {
		url, want string
		psql      bool // psql can connect
	}{
		{with("secure", "sslmode=require&channel_binding=require"), connected, true},
		{with("secure", "keepalives=1&keepalives_idle=30&keepalives_interval=5&keepalives_count=3&tcp_user_timeout=9000"), connected, true},
		{with("secure", "gssencmode=disable&sslcompression=0&ssl_min_protocol_version=TLSv1.2&fallback_application_name=x"), connected, true},
		{with("secure", "options=-c%20DateStyle%3DGerman%20-c%20bytea_output%3Descape&client_encoding=LATIN1"), connected, true},
		{strings.Replace(with("secure", verified+"&hostaddr=127.0.0.1"), "@127.0.0.1", "@localhost", 1), connected, true},
		{with("secure", "sslmode=disable&channel_binding=require"), "channel binding", false},
		{with("shop", "channel_binding=require"), "channel binding", false},
		{with("secure", "ssl_min_protocol_version=TLSv1.3"), "protocol version", false},
		{with("secure", "sslmode=verify-ca&sslrootcert="+certtest.New(t).File), "unknown authority", false},
		{with("secure", verified+"&sslcrl=revoked.pem"), "cannot meet the requirement sslcrl", true},
		{with("secure", "sslrootcert="+os.DevNull), "must be PEM", false},
		{with("secure", "gssencmode=require"), "cannot meet the requirement gssencmode", false},
	} {
		o := rig.Run(t, "import", "postgres", c.url, "--for", "middleware", "--scope=", "--account", "acme", "--dry-run", "--query",
			`SELECT 'k' AS key, convert_to('é', 'UTF8') AS response, 200 AS status, now() AS created_at, 'infinity'::timestamptz AS expires_at`)
		if c.want == connected {
			o.Want(t, 0, connected, "kept forever: status 200, body `é`")
		} else if o.Want(t, 2, c.want); strings.Contains(o.Text, sourcePassword) {
			t.Errorf("the output contains the password: %s", o.Text)
		}
		if c.psql {
			if _, err := rig.Psql(c.url, "SELECT"); err != nil {
				t.Errorf("%s: %v", c.url, err)
			}
		}
	}
}

// TestImportPsqlFiles imports a table directly, and from the files that psql writes. All result in the same records.
func TestImportPsqlFiles(t *testing.T) {
	t.Parallel()
	url, execute := startPostgres(t, nil)
	bodies := map[string]string{"json": `{"id": "é;|,"}`, "lines": "a\r\n\r\n#\t\\.\n\r", "empty": "", "binary": "\xff\x00"}
	execute(`CREATE TABLE keys (key char(36), response bytea, status int, method text DEFAULT 'post', path text DEFAULT '/charge',
		created_at timestamptz DEFAULT '2025-01-02 10:00:00.123456+00', expires_at timestamptz DEFAULT 'infinity');
		INSERT INTO keys VALUES ('running', NULL, 201); ALTER USER shop SET TimeZone = 'Asia/Kolkata'`)
	for key, body := range bodies {
		execute(fmt.Sprintf(`INSERT INTO keys VALUES ('%s', '\x%x', 201)`, key, body))
	}
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	pay, file := middlewareOf(c), filepath.Join(c.Dir, "keys")
	importAs := func(account string, source ...string) rig.Output {
		return importer(c, append(source, "--for", "middleware", "--scope=", "--account", account)...).run()
	}
	wantRetries := func(account string, keys ...string) {
		t.Helper()
		for _, key := range keys {
			if r := pay(account, key); r.Status != 201 || r.Body != bodies[key] {
				t.Errorf("%s, %s: got %s, want %q", account, key, r, bodies[key])
			}
		}
		if r := pay(account, "running"); r.Code() != "outcome_unknown" {
			t.Errorf("%s: got %s for the running operation", account, r)
		}
	}
	importAs("direct", "postgres", url("shop"), "--table", "keys").Want(t, 0, "5 added")
	execute(`\copy keys TO '` + file + `' CSV HEADER`)
	importAs("direct", "csv", file).Want(t, 0, "5 already present")
	importAs("bytea", "csv", file).Want(t, 0, "5 added")
	for _, account := range []string{"direct", "bytea"} {
		wantRetries(account, "json", "lines", "empty", "binary")
	}
	rig.Run(t, "keys", "get", "--nodes", c.URLs()[0], "--tenant", "bytea", "--output", "json", "json").Want(t, 0, "2025-01-02T10:00:00.123Z", "9999-12-31")
	importer(c, "jsonl", file).run().Want(t, 1, "the file is CSV")

	const asText = `(SELECT key, convert_from(response, 'UTF8') AS response, status, created_at FROM keys WHERE key <> 'binary')`
	for account, separator := range map[string]string{"comma": "','", "semicolon": "';'", "tab": `E'\t'`, "pipe": "'|'"} {
		execute(`\copy ` + asText + ` TO '` + file + `' CSV HEADER DELIMITER ` + separator)
		importAs(account, "csv", file).Want(t, 0, "4 added")
		wantRetries(account, "json", "lines", "empty")
	}
	for options, want := range map[string]string{"CSV": "line 1 is not a header", "": "text format", "HEADER": "text format"} {
		execute(`\copy ` + asText + ` TO '` + file + `' ` + options)
		importer(c, "csv", file, "--for", "middleware", "--scope=", "--account", "other").run("--dry-run").Want(t, 1, want)
	}

	pipe := exec.CommandContext(t.Context(), rig.Binary, "import", "jsonl", "-", "--tenant", "json", "--nodes", c.URLs()[0], "--state-file", file+".state")
	pipe.Stdin = strings.NewReader(execute(`SELECT row_to_json(r) FROM (SELECT key::text, created_at, expires_at, NULL AS scope,
		CASE WHEN response IS NULL THEN 'unknown' END AS state,
		CASE WHEN response IS NOT NULL THEN json_build_object('status', status, 'body_base64', encode(response, 'base64')) END AS response FROM keys) r`))
	if out, err := pipe.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	wantRetries("json", "json", "lines", "empty", "binary")
}

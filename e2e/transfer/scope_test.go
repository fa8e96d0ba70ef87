//go:build e2e && linux

package transfer

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
)

// TestImportRequiresTheScope imports keys for a middleware with a scope. An entry either fails, or its retry is replayed.
func TestImportRequiresTheScope(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	source, cli := startSourceRedis(t)
	cli("mset", "idem:POST:/charge:redis", `["paid",201]`, "billing:pattern", `["paid",201]`)
	const header = "key,method,status,response"
	file := rig.WriteFile(t, header+"\nflag,POST,201,paid\nupdate,PUT,201,paid\n")
	withColumn := rig.WriteFile(t, header+",scope\ncolumn,POST,201,paid,billing\nmissing,POST,201,paid,\nempty,POST,201,paid,\"\"\n")
	run := func(args ...string) rig.Output {
		return importer(c, args...).run("--for=middleware", "--account=acme")
	}

	const advice = "set --scope to the scope in your code, or --scope ''"
	run("csv", file).Want(t, rig.ExitFailed, advice, "0 added")
	run("redis", source).Want(t, rig.ExitFailed, advice, "0 added")
	run("csv", withColumn).Want(t, rig.ExitFailed, advice, "1 added", "2 failed")
	importer(c, "csv", file).run("--for=middleware", "--scope=", "--account=shared").Want(t, rig.ExitRefused, "tenant of its API token")

	run("csv", file, "--scope=billing").Want(t, rig.ExitDone, "2 read: 2 added")
	run("csv", withColumn, "--scope=billing").Want(t, rig.ExitDone, "2 added")
	run("redis", source, "--scope=billing").Want(t, rig.ExitDone, "1 added")
	run("redis", source, "--pattern={scope}:{key}", "--match=billing:*").Want(t, rig.ExitDone, "1 added")

	run("csv", file, "--scope=biling").Want(t, rig.ExitDone, `but none in "biling"`)

	wantReplay := func(methods []string, method, key string) {
		t.Helper()
		options := client.Options{
			Account: client.HeaderAccount("X-Account"),
			Scope:   func(*http.Request) string { return "billing" },
			Methods: methods,
		}
		again := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Errorf("%s ran again", key) })
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/charge", nil)
		r.Header = http.Header{"X-Account": {"acme"}, onced.KeyHeader: {key}}
		client.Middleware(c.Keeper, options)(again).ServeHTTP(w, r)
		if w.Code != http.StatusCreated || w.Body.String() != "paid" {
			t.Errorf("%s %s: got %d %s", method, key, w.Code, w.Body)
		}
	}
	for _, key := range []string{"flag", "column", "missing", "empty", "redis", "pattern"} {
		wantReplay(nil, http.MethodPost, key)
	}
	wantReplay(nil, http.MethodPut, "update")
	wantReplay([]string{http.MethodPut}, http.MethodPut, "update") // Naming the method changes its scope.
}

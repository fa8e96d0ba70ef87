//go:build e2e

package keys

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
)

// losingResponses returns the environment for commands whose calls reach the node, but that get no response if lose
// returns true for the path.
func losingResponses(t *testing.T, api string, lose func(path string) bool) []string {
	target, err := url.Parse(api)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method == http.MethodPost && lose(r.Request.URL.Path) {
			return errors.New("lost")
		}
		return nil
	}
	first, second := httptest.NewServer(proxy), httptest.NewServer(proxy)
	t.Cleanup(first.Close)
	t.Cleanup(second.Close)
	return []string{"ONCED_NODES=" + first.URL + "," + second.URL}
}

func TestCommandsSayWhoDecided(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	env := []string{"ONCED_NODES=" + o.API}
	o.Finish(rig.Guarded("default", "paid", "POST /pay", "A-1"), http.StatusCreated)
	unknown(t, o.API, "completed")
	unknown(t, o.API, "released")
	released, err := o.Get(t.Context(), onced.GetRequest{ID: onced.ID{Key: "released"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{
		"keys allow paid",
		"keys resolve completed --outcome=completed --status=201",
		fmt.Sprint("keys resolve released --outcome=released --if-token=", released.Token),
	} {
		rig.WantOutput(t, env, command+" --reason=first", rig.ExitDone)
		rig.WantOutput(t, env, command+" --reason=second", rig.ExitFailed, `with the reason "first"`)
		rig.WantOutput(t, env, command+" --reason=first", rig.ExitDone)
	}
	rig.WantOutput(t, env, "keys resolve released --outcome=released --reason=second", rig.ExitFailed, "released this key at")
	o.Fail("--reason", "keys", "resolve", "completed", "--outcome=released", "--reason", "  ")
}

func TestLostResponseIsNoFailure(t *testing.T) {
	t.Parallel()
	o := rig.OrdersAt(t, rig.StartNode(t, nil).API, "")
	var seen sync.Map
	env := losingResponses(t, o.API, func(path string) bool {
		_, isRepeated := seen.LoadOrStore(path, true)
		return !isRepeated || strings.Contains(path, "always")
	})
	const release = "keys resolve --outcome=released --reason=r "
	unknown(t, o.API, "one")
	rig.WantOutput(t, env, release+"one", rig.ExitDone) // It repeats the call at the other address.
	unknown(t, o.API, "always")
	rig.WantOutput(t, env, release+"always", rig.ExitFailed, "may have taken effect")
	o.Finish(rig.Guarded("default", "always-paid", "POST /pay", "A-1"), http.StatusCreated)
	rig.WantOutput(t, env, "keys allow --label=A-1 --reason=r", rig.ExitFailed, "always-paid of default: the change may have")

	for _, key := range []string{"a", "always-b", "c"} {
		unknown(t, o.API, key)
	}
	rig.WantOutput(t, env, release+"--yes", rig.ExitFailed,
		"2 settled, 0 changed in the meantime, 0 failed, 1 not known", "it is not known whether always-b of default was settled")
}

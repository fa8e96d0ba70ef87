package browsertest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// actionFiles are the other files of an application with the page and the server action of docs/forms.md.
var actionFiles = map[string]string{
	"layout.js": `export default ({ children }) => <html><head><link rel="icon" href="data:," /></head><body>{children}</body></html>`,
	"shop.js": `const call = path => fetch(process.env.SHOP + path, { method: 'POST' }).then(response => response.json())
		export const currentUser = () => call('/user')
		export const insertOrder = () => call('/insert')`,
	"login/page.js":       `export default () => <h1>Sign in</h1>`,
	"orders/[id]/page.js": `export default async ({ params }) => <h1>Row {(await params).id}</h1>`,
	"state/actions.js": `'use server'
		import { placeOrder } from '../actions.js'
		export const submit = async (previous, form) => placeOrder(form)`,
	"state/page.js": `'use client'
		import { useActionState } from 'react'
		import { submit } from './actions.js'
		export default function Page() {
			const [, action] = useActionState(submit, { message: '' })
			return <form action={action}><input type="hidden" name="order_key" value="state" /><button>Order</button></form>
		}`,
}

// actionShop is a proxy in front of that application, and also its database and its login.
type actionShop struct {
	*shop
	submissions atomic.Int64
	hasScripts  atomic.Bool
}

func startActionShop(t *testing.T) *actionShop {
	requireChromium(t)
	testenv.NodeModules(t, "next", "react", "react-dom")
	s := &actionShop{shop: &shop{browser: &browser{t: t}}}
	dir := t.TempDir()
	files := fstest.MapFS{
		"app/page.js":    {Data: []byte(guideExample(t, "jsx"))},
		"app/actions.js": {Data: []byte(guideExample(t, "js"))},
	}
	for name, text := range actionFiles {
		files["app/"+name] = &fstest.MapFile{Data: []byte(text)}
	}
	s.must(os.CopyFS(dir, files))
	args, err := testenv.BuildNext(dir)
	s.must(err)

	addr, err := harness.FreeAddr()
	s.must(err)
	proxy := httptest.NewServer(s.routes(addr))
	t.Cleanup(proxy.Close)
	s.url = proxy.URL
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: t.TempDir(), Count: 1})
	s.must(err)
	t.Cleanup(func() { c.Kill() })
	s.must(c.Start())
	next := &harness.Process{Args: append([]string{"node"}, args...), Log: filepath.Join(dir, "log"), Env: []string{
		"PORT=" + (&url.URL{Host: addr}).Port(), "ONCED_NODES=" + c.URLs()[0], "SHOP=" + s.url, "NEXT_TELEMETRY_DISABLED=1",
	}}
	s.must(next.Start())
	t.Cleanup(func() { next.KillGroup() })
	s.browser = startBrowser(t)
	s.poll(func(ctx context.Context) error { return c.WaitReady(ctx) })
	s.poll(func(context.Context) error {
		response, err := http.Head("http://" + addr)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	return s
}

func (s *actionShop) routes(next string) http.Handler {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: next})
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {} // The browser abandons its earlier submissions.
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if filepath.Ext(r.URL.Path) == ".js" && !s.hasScripts.Load() {
			w.Header().Set("Content-Type", "text/javascript")
			w.Header().Set("Cache-Control", "no-store")
			return
		}
		proxy.ServeHTTP(w, r)
	})
	mux.HandleFunc("POST /user", func(w http.ResponseWriter, _ *http.Request) {
		s.submissions.Add(1)
		if s.expired.Load() {
			fmt.Fprint(w, "null")
			return
		}
		fmt.Fprint(w, `{"id":"alice"}`)
	})
	mux.HandleFunc("POST /insert", func(w http.ResponseWriter, _ *http.Request) {
		row := s.orders.Add(1)
		s.hold.RLock()
		defer s.hold.RUnlock()
		fmt.Fprint(w, row)
	})
	return mux
}

// openForm opens a page, and waits until React has taken over its form, if it has scripts.
func (s *actionShop) openForm(path string) {
	s.t.Helper()
	s.open(path, "")
	s.poll(func(context.Context) error {
		if evaluate[bool](s.browser, `Object.keys(document.forms[0]).some(name => name.startsWith("__react"))`) != s.hasScripts.Load() {
			return errors.New("React has not started")
		}
		return nil
	})
	s.submissions.Store(0)
}

func (s *actionShop) waitSubmissions(n int64) {
	s.t.Helper()
	s.poll(func(context.Context) error {
		if got := s.submissions.Load(); got != n {
			return fmt.Errorf("the action was called %d times, want %d", got, n)
		}
		return nil
	})
}

// submitThrice clicks three times while the first click is inserting its row. React sends the calls one after the other.
func (s *actionShop) submitThrice() {
	s.t.Helper()
	row := s.orders.Load() + 1
	click, finish := s.button(), sync.OnceFunc(s.hold.Unlock)
	s.hold.Lock()
	defer finish()
	for i := range int64(3) {
		s.run(click)
		if !s.hasScripts.Load() {
			s.waitSubmissions(i + 1)
		}
	}
	finish()
	s.waitSubmissions(3)
	s.waitTitle(fmt.Sprint("Row ", row))
	s.expectOrders(row)
}

// TestServerAction submits the form of docs/forms.md in a production build of Next.js.
func TestServerAction(t *testing.T) {
	s := startActionShop(t)
	for _, hasScripts := range []bool{false, true} {
		s.hasScripts.Store(hasScripts)
		s.openForm("/")
		s.submitThrice()
	}

	// This form uses useActionState, and always has the same key. The redirect to the login is not stored for it.
	for _, title := range []string{"Sign in", "Row 3", "Row 3"} {
		s.expired.Store(title == "Sign in")
		s.openForm("/state")
		s.run(s.button())
		s.waitTitle(title)
	}
	s.expectOrders(3)
}

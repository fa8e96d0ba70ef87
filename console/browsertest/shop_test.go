package browsertest

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/internal/harness"
)

// shopHost leads to loopback in the tests' Chromium. Unlike localhost, it receives no Sec-Fetch headers.
const shopHost = "shop.test"

// shopOptions change how a shop behaves.
type shopOptions struct {
	multipart   bool
	localhost   bool   // the browser uses a loopback address instead of shopHost
	cartKey     string // the key of every form; "" means a new one for each
	keepCookies bool   // the route has keep_headers: [Set-Cookie]
	rotates     bool   // every page and every order replaces the session cookie
}

// shop serves the form of docs/forms.md behind a gateway with the route of that page.
type shop struct {
	shopOptions
	*browser // signed in, and showing the form
	url      string
	node     *harness.Node
	form     *template.Template

	orders  atomic.Int64
	expired atomic.Bool  // the session has ended
	hold    sync.RWMutex // while it is locked, orders do not finish
}

// guideExample returns the first example of docs/forms.md in a language.
func guideExample(t *testing.T, language string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/forms.md")
	example := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindSubmatch(page)
	if example == nil {
		t.Fatalf("the guide has no %s example (%v)", language, err)
	}
	return string(example[1])
}

func startShop(t *testing.T, o shopOptions) *shop {
	t.Helper()
	requireChromium(t)
	form, settings := guideExample(t, "html"), guideExample(t, "yaml")
	if o.multipart {
		form = strings.Replace(form, "<form ", `<form enctype="multipart/form-data" `, 1)
	}
	if o.keepCookies {
		settings += "      keep_headers: [Set-Cookie]\n"
	}
	s := &shop{shopOptions: o, browser: &browser{t: t}, form: template.Must(template.New("").Parse(form))}
	service := httptest.NewServer(s)
	t.Cleanup(service.Close)

	var file struct{ Gateway harness.Settings }
	s.must(yaml.Unmarshal([]byte(settings), &file))
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: t.TempDir(), Count: 1, Configure: func(n *harness.Node) {
		file.Gateway["addr"], file.Gateway["upstream"] = n.Gateway, service.URL
		n.Settings["gateway"], s.node = file.Gateway, n
	}})
	s.must(err)
	t.Cleanup(func() { c.Kill() })
	s.must(c.Start())
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	s.must(c.WaitReady(ctx))
	if s.url = "http://" + s.node.Gateway; !o.localhost {
		s.url = "http://" + shopHost + s.node.Gateway[strings.LastIndex(s.node.Gateway, ":"):]
	}
	s.browser = startBrowser(t) // It closes before the gateway, so none of its requests fail.
	s.open("/login", "Sign in")
	s.open("/form", "Your cart")
	return s
}

// ServeHTTP implements http.Handler.
func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, noSession := r.Cookie("session")
	if (noSession != nil && r.URL.Path == "/login") || (s.rotates && r.URL.Path != "/favicon.ico") {
		http.SetCookie(w, &http.Cookie{Name: "session", Value: rand.Text(), Path: "/"})
	}
	http.SetCookie(w, &http.Cookie{Name: "visit", Value: rand.Text(), Path: "/"})
	switch order, placed := strings.CutPrefix(r.URL.Path, "/orders/"); {
	case r.Method == http.MethodPost:
		s.order(w, r)
	case placed:
		_, noNotice := r.Cookie("notice")
		fmt.Fprintf(w, "<h1>%s</h1>", template.HTMLEscapeString(fmt.Sprintf("Order %s (notice: %t)", order, noNotice == nil)))
	case r.URL.Path == "/login":
		fmt.Fprint(w, "<h1>Sign in</h1>")
	case r.URL.Path == "/form":
		s.render(w, "Your cart", cmp.Or(s.cartKey, rand.Text()))
	}
}

func (s *shop) render(w io.Writer, title, key string) {
	fmt.Fprintf(w, "<h1>%s</h1>", title)
	_ = s.form.Execute(w, map[string]string{"Key": key, "CSRFToken": rand.Text()}) // The browser may have left.
}

func (s *shop) order(w http.ResponseWriter, r *http.Request) {
	switch {
	case s.expired.Load():
		w.Header().Set("Onced-Outcome", "not-executed")
		http.Redirect(w, r, "/login", http.StatusFound)
	case r.FormValue("quantity") == "0":
		w.Header().Set("Onced-Outcome", "not-executed")
		s.render(w, "Invalid quantity", r.FormValue("order_key"))
	default:
		n := s.orders.Add(1)
		s.hold.RLock()
		defer s.hold.RUnlock()
		if r.FormValue("quantity") == "13" {
			panic(http.ErrAbortHandler) // after the order
		}
		http.SetCookie(w, &http.Cookie{Name: "notice", Value: "thanks", Path: "/"})
		http.Redirect(w, r, fmt.Sprint("/orders/", n), http.StatusSeeOther)
	}
}

func (s *shop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// poll waits until check succeeds. Unlike waitFor, it continues across navigations.
func (s *shop) poll(check func(ctx context.Context) error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	s.must(harness.Poll(ctx, func() error { return check(ctx) }))
}

// waitTitle waits until the browser has loaded a page whose heading begins with title.
func (s *shop) waitTitle(title string) {
	s.t.Helper()
	s.poll(func(ctx context.Context) error {
		text, err := chromedp.Run(ctx, chromedp.Evaluate[string](`document.readyState === "complete" ? document.body.innerText : ""`))
		if err == nil && !strings.HasPrefix(text, title) {
			err = fmt.Errorf("the page is %q, want %q", text, title)
		}
		return err
	})
}

// waitMetric waits until a metric of the route has a value.
func (s *shop) waitMetric(name, labels string, value int) {
	s.t.Helper()
	line := fmt.Sprintf("\n%s{%sroute=\"POST /orders\"} %d\n", name, labels, value)
	s.poll(func(context.Context) error {
		response, err := http.Get("http://" + s.node.API + "/metrics")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err == nil && !strings.Contains(string(text), line) {
			err = fmt.Errorf("the metrics lack %q", line)
		}
		return err
	})
}

func (s *shop) open(path, title string) {
	s.t.Helper()
	s.run(chromedp.Navigate(s.url + path))
	s.waitTitle(title)
}

// signOut deletes the session cookie, and waits until it is gone. A change of document.cookie would not do, because
// Chromium applies it later, and the next request can still have the cookie.
func (s *shop) signOut() {
	s.t.Helper()
	s.run(chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, network.DeleteCookies, network.DeleteCookiesParams{Name: "session", URL: s.url})
		return err
	}))
}

// back goes back to the form.
func (s *shop) back() {
	s.t.Helper()
	s.run(chromedp.Evaluate[chromedp.Void]("void setTimeout(() => history.back())"))
	s.waitTitle("Your cart")
}

// button returns an action that clicks on the form's button, even while the browser waits for a response.
func (s *shop) button() chromedp.Action[chromedp.Void] {
	s.t.Helper()
	corner := evaluate[[]float64](s.browser, `(r => [r.x, r.y])(document.querySelector("button").getBoundingClientRect())`)
	return chromedp.MouseClickXY(corner[0]+5, corner[1]+5)
}

// submit sends the form, and waits for the next page.
func (s *shop) submit(quantity, title string) {
	s.t.Helper()
	s.run(chromedp.Evaluate[chromedp.Void](fmt.Sprintf("document.forms[0].quantity.value = %q; void setTimeout(() => document.forms[0].requestSubmit())", quantity)))
	s.waitTitle(title)
}

func (s *shop) expectOrders(n int64) {
	s.t.Helper()
	if got := s.orders.Load(); got != n {
		s.t.Fatalf("the shop has %d orders, want %d", got, n)
	}
}

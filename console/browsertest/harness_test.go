package browsertest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/testenv"
)

// timeout limits every wait in a test. It allows for a busy machine.
const timeout = 30 * time.Second

var (
	binary      string                           // the path of the onced command
	screenshots = os.Getenv("ONCED_SCREENSHOTS") // a directory, or ""
)

func TestMain(m *testing.M) { os.Exit(buildAndRun(m)) }

// chromium is the context of a running Chromium. All tests share it, because it takes seconds to start.
var chromium context.Context

func buildAndRun(m *testing.M) int {
	if !slices.ContainsFunc(browsers, installed) {
		return m.Run() // startCluster and startBrowser skip the tests.
	}
	dir, err := os.MkdirTemp("", "onced-browsertest-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	if binary, err = testenv.Binary(dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	allocator, stop := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox,
		chromedp.Env("HOME="+dir, "XDG_CACHE_HOME="+dir, "XDG_CONFIG_HOME="+dir, "XDG_DATA_HOME="+dir), // Chromium writes there.
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP "+shopHost+" 127.0.0.1"))...)
	defer stop()
	chromium, stop = chromedp.NewContext(allocator)
	defer stop()
	if err := chromedp.Do(chromium); err != nil {
		fmt.Fprintln(os.Stderr, "starting Chromium:", err)
		return 1
	}
	return m.Run()
}

// browsers lists the usual names and paths under which chromedp finds a browser.
var browsers = []string{
	"chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "headless-shell", "chrome",
	"/Applications/Chromium.app/Contents/MacOS/Chromium", "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome",
}

func installed(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

func requireChromium(t *testing.T) {
	t.Helper()
	testenv.Processes(t)
	if chromium == nil {
		testenv.Missing(t, "chromium", "chromium")
	}
}

// cluster is a cluster of three nodes. Its tokens belong to the tenant acme.
type cluster struct {
	*harness.Cluster
	*remote.Client // an operator, to create records
	t              *testing.T
	payments       *payments // behind the gateways
	tokensFile     string
	operator       string // a token
	user           string // a token with the role client
	root           string // a token that can create others
}

// startCluster starts a cluster with a payment service, and waits until it is ready. Both end with the test.
func startCluster(t *testing.T) *cluster {
	t.Helper()
	requireChromium(t)
	dir := t.TempDir()
	c := &cluster{t: t, payments: startPayments(t), tokensFile: filepath.Join(dir, "tokens")}
	operator, operatorLine, err := tokens.New("acme", tokens.RoleOperator, "alice")
	c.must(err)
	user, userLine, err := tokens.New("acme", tokens.RoleClient, "checkout")
	c.must(err)
	root, rootLine, err := tokens.New("acme", tokens.FirstOperator, "root")
	c.must(err)
	c.operator, c.user, c.root = operator, user, root
	c.must(os.WriteFile(c.tokensFile, []byte(operatorLine+"\n"+userLine+"\n"+rootLine+"\n"), 0o600))
	secret := filepath.Join(dir, "secret")
	c.must(os.WriteFile(secret, []byte(operator), 0o600)) // any random text
	c.Cluster, err = harness.NewCluster(harness.ClusterOptions{Binary: binary, Dir: dir, Count: 3, Configure: func(n *harness.Node) {
		n.Settings["no_auth"], n.Settings["tokens_file"] = false, c.tokensFile
		n.Settings["gateway"] = harness.Settings{
			"service": "payments", "addr": n.Gateway, "upstream": c.payments.URL, "account": "header:X-Account",
			"routes": []harness.Settings{{"match": "POST /charges", "on_unknown": "lookup", "lookup": "GET /charges/{key}", "lookup_after": "1s"}},
		}
		n.Settings["gateway_secret_file"] = secret
		n.Settings["redis_addr"], n.Settings["redis_in_flight"] = n.Redis, harness.Settings{"value": "running", "lease": onced.MinLease.String()}
	}})
	c.must(err)
	t.Cleanup(func() { c.Kill() })
	c.Client, err = remote.New(remote.Config{Nodes: c.URLs(), Token: c.operator})
	c.must(err)
	c.must(c.Start())
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	c.must(c.WaitReady(ctx))
	return c
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// leader waits until a node leads, and returns it.
func (c *cluster) leader() (leader *harness.Node) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	c.must(harness.Poll(ctx, func() error {
		for _, n := range c.Nodes {
			response, err := http.Get("http://" + n.API + "/readyz")
			if err != nil {
				continue // The node is down.
			}
			response.Body.Close()
			if response.Header.Get("Onced-Role") == "leader" {
				leader = n
				return nil
			}
		}
		return errors.New("no node leads")
	}))
	return leader
}

// browser is a tab of Chromium.
type browser struct {
	t   *testing.T
	ctx context.Context // for chromedp

	mu       sync.Mutex
	problems []string // errors of the pages
}

// startBrowser opens a window without cookies, as large as that of a desktop. It closes at the end of the test, which
// fails if a page had an error.
func startBrowser(t *testing.T) *browser {
	t.Helper()
	requireChromium(t)
	return openTab(t, chromium, chromedp.WithNewBrowserContext())
}

// newTab opens another tab with the same cookies.
func (b *browser) newTab() *browser {
	b.t.Helper()
	return openTab(b.t, b.ctx)
}

func openTab(t *testing.T, parent context.Context, options ...chromedp.ContextOption) *browser {
	t.Helper()
	b := &browser{t: t}
	var stop context.CancelFunc
	b.ctx, stop = chromedp.NewContext(parent, options...)
	t.Cleanup(stop)
	if err := chromedp.Listen(b.ctx, b.listen); err != nil {
		t.Fatal("opening a tab: ", err)
	}
	t.Cleanup(func() {
		_ = chromedp.Do(b.ctx, chromedp.Evaluate[chromedp.Void]("0")) // Earlier events arrive before its result.
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, problem := range b.problems {
			t.Error(problem)
		}
	})
	b.run(chromedp.EmulateViewport(desktop.width, desktop.height))
	return b
}

// listen collects the errors of the pages. An error response to a call or to the shop's form is not one of them, because
// a page shows it.
func (b *browser) listen(event any) {
	problem := ""
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		problem = e.ExceptionDetails.Text + " " + describe(e.ExceptionDetails.Exception)
	case *runtime.EventConsoleAPICalled:
		if e.Type == runtime.ConsoleAPICalledTypeError || e.Type == runtime.ConsoleAPICalledTypeAssert {
			problem = "console: " + describe(e.Args...)
		}
	case *log.EventEntryAdded:
		call := e.Entry.Source == log.EntrySourceNetwork &&
			(strings.Contains(e.Entry.URL, "/ui/v1/") || strings.HasSuffix(e.Entry.URL, "/ui/session") || strings.HasSuffix(e.Entry.URL, "/orders"))
		// Chromium loads the icon when it likes, even after a test has killed the node.
		lateIcon := strings.HasSuffix(e.Entry.URL, "/icon.svg") && strings.Contains(e.Entry.Text, "net::ERR_")
		if e.Entry.Level == log.EntryLevelError && !call && !lateIcon {
			problem = e.Entry.Text + " " + e.Entry.URL
		}
	}
	if problem != "" {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.problems = append(b.problems, problem)
	}
}

// describe returns JavaScript values as text.
func describe(values ...*runtime.RemoteObject) (text string) {
	for _, v := range values {
		if v != nil {
			text += cmp.Or(v.Description, string(v.Value)) + " "
		}
	}
	return text
}

// run runs actions. If one of them fails or does not finish in time, it fails the test and logs the text of the page.
func (b *browser) run(actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		text, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string]("document.body.innerText")) // There may be no page.
		b.t.Fatalf("%v; the page is:\n%s", err, text)
	}
}

// waitFor waits until a JavaScript expression about the document is true. It is evaluated after each change.
func (b *browser) waitFor(condition string) {
	b.t.Helper()
	b.run(chromedp.Evaluate[chromedp.Void](`new Promise(resolve => {
		const observer = new MutationObserver(check);
		function check() {
			if (!(`+condition+`)) return;
			observer.disconnect();
			resolve(true);
		}
		observer.observe(document, {subtree: true, childList: true, characterData: true, attributes: true});
		check();
	})`, chromedp.EvalAwaitPromise))
}

// waitText waits until a visible element that matches the CSS selector contains the text.
func (b *browser) waitText(selector, text string) {
	b.t.Helper()
	b.waitFor(fmt.Sprintf(`[...document.querySelectorAll(%s)].some(e => e.checkVisibility() && e.innerText.includes(%s))`,
		strconv.Quote(selector), strconv.Quote(text)))
}

// waitTexts waits until the visible elements that match the CSS selector have exactly these texts.
func (b *browser) waitTexts(selector string, texts ...string) {
	b.t.Helper()
	want, err := json.Marshal(append([]string{}, texts...))
	if err != nil {
		b.t.Fatal(err)
	}
	b.waitFor(fmt.Sprintf(`JSON.stringify([...document.querySelectorAll(%q)].filter(e => e.checkVisibility()).map(e => e.innerText)) === JSON.stringify(%s)`, selector, want))
}

// click clicks on the visible element that matches the CSS selector and contains the text, once it is enabled.
func (b *browser) click(selector, text string) {
	b.t.Helper()
	target := fmt.Sprintf(`[...document.querySelectorAll(%q)].find(e => e.checkVisibility() && !e.disabled && e.innerText.includes(%q))`, selector, text)
	b.waitFor(target)
	b.runClick(chromedp.Click(chromedp.JSPath(target)))
}

// runClick repeats a click that has failed, because a list replaces its rows when the cluster reports a new count.
func (b *browser) runClick(click chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	if chromedp.Do(ctx, click) != nil {
		b.run(click)
	}
}

const tokenField = chromedp.CSS("#token")

// signIn opens the console of a node and signs in. url is the base URL of the node.
func (b *browser) signIn(url, token string) {
	b.t.Helper()
	b.run(chromedp.Navigate(url), chromedp.SetValue(tokenField, token), chromedp.SendKeys(tokenField, "\r"))
	b.waitFor("document.querySelector('nav').checkVisibility()")
}

// lookUp types a key into the search box.
func (b *browser) lookUp(key string) {
	b.t.Helper()
	b.run(chromedp.Clear(searchBox), chromedp.SendKeys(searchBox, key+"\r"))
}

const searchBox = chromedp.CSS("#search input")

// evaluate returns the value of a JavaScript expression.
func evaluate[T any](b *browser, expression string) (value T) {
	b.t.Helper()
	b.run(func(ctx context.Context, t *chromedp.Target) (_ chromedp.Void, err error) {
		value, err = chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise)(ctx, t)
		return
	})
	return value
}

type device struct {
	name          string
	width, height int64
}

var (
	phone   = device{"phone", 375, 812}
	desktop = device{"desktop", 1280, 800}
)

// screenshot saves the whole page as it looks on a phone and on a desktop, in light and dark mode.
func (b *browser) screenshot(name string) {
	b.t.Helper()
	if screenshots == "" {
		return
	}
	for _, d := range []device{phone, desktop} { // The desktop is last, because tests use it.
		for _, scheme := range []string{"light", "dark"} {
			b.run(chromedp.EmulateViewport(d.width, d.height), b.prefer(scheme), func(ctx context.Context, t *chromedp.Target) (chromedp.Void, error) {
				image, err := chromedp.FullScreenshot(100)(ctx, t) // a PNG
				if err == nil {
					err = os.WriteFile(filepath.Join(screenshots, fmt.Sprintf("%s-%s-%s.png", name, d.name, scheme)), image, 0o666)
				}
				return chromedp.Void{}, err
			})
		}
	}
	b.run(b.prefer(""))
}

// prefer sets the color scheme that the user prefers: light, dark, or "" for the default.
func (b *browser) prefer(scheme string) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		return err
	})
}

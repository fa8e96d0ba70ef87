//go:build e2e && linux

package shops

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/onced/onced/lab/testenv"
)

// testBrowser checks out in Chromium with a declined card, and then pays with a good card and a double click.
func (s pretix) testBrowser(t *testing.T) {
	s.start(t)
	b := startBrowser(t)
	b.do(chromedp.Navigate(s.front + pretixEvent))
	b.fill("variation_1_1", "1")
	b.click("Add to cart")
	b.click("Proceed with checkout")
	b.fill("email", "customer@example.com")
	b.click("Continue")
	b.fill("payment_card-number", "declined")
	b.click("Continue")
	b.click("Place binding order")
	b.waitText(pretixDeclined)
	o := s.orderAt(t, evaluate[string](b, "location.pathname"))

	b.click("Re-try payment")
	b.fill("payment_card-number", "good")
	b.click("Continue")
	click := b.button("Pay now")
	confirm := evaluate[string](b, "location.href")
	h := s.provider.hold(t, beforeBooking)
	var posts, replays atomic.Int32
	must(t, chromedp.Listen(b.ctx, func(event any) {
		if e, ok := event.(*network.EventRequestWillBeSent); ok {
			if e.Request.URL == confirm && posts.Add(1) == 2 {
				h.release()
			}
			if e.RedirectResponse != nil && e.RedirectResponse.Headers["Idempotency-Replayed"] == "true" {
				replays.Add(1)
			}
		}
	}))
	b.do(click)
	h.wait(t)
	b.do(click)
	b.waitText(pretixReceipt)
	if posts.Load() != 2 || replays.Load() != 1 {
		t.Errorf("the browser sent %d requests and got %d replays, want 2 and 1", posts.Load(), replays.Load())
	}
	b.screenshot("pretix-confirmation")

	evaluate[string](b, fmt.Sprintf("location.href = %q", strings.TrimSuffix(confirm, "confirm")+"complete"))
	b.waitText(pretixRefused)
	b.screenshot("pretix-refusal")
	b.click("Back to the website")
	b.waitText("installation of pretix") // pretix sends only its origin as the Referer, so the link leads to the root.
	o.want(pretixPaid, "declined", "succeeded")
}

// browser is a tab of Chromium that reaches only this machine.
type browser struct {
	t   *testing.T
	ctx context.Context
}

func startBrowser(t *testing.T) browser {
	testenv.Programs(t, "chromium")
	home := t.TempDir()
	ctx, stop := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox,
		chromedp.Env("HOME="+home, "XDG_CACHE_HOME="+home, "XDG_CONFIG_HOME="+home, "XDG_DATA_HOME="+home), chromedp.WindowSize(1280, 900),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	t.Cleanup(stop)
	ctx, stop = chromedp.NewContext(ctx)
	t.Cleanup(stop)
	must(t, chromedp.Do(ctx))
	ctx, stop = context.WithTimeout(ctx, 2*timeout)
	t.Cleanup(stop)
	return browser{t, ctx}
}

func (b browser) do(action chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	must(b.t, chromedp.Do(b.ctx, action))
}

// evaluate runs a script until a page has loaded on which it does not throw, and returns its value.
func evaluate[T any](b browser, script string) (value T) {
	b.t.Helper()
	eventually(b.t, func() (err error) {
		value, err = chromedp.Run(b.ctx, chromedp.Evaluate[T](`try {
			if (document.readyState != "complete") throw "loading";
			`+script+`
		} catch (e) { throw new Error(e + " on this page: " + document.body.innerText) }`))
		return err
	})
	return value
}

func (b browser) waitText(text string) {
	b.t.Helper()
	evaluate[bool](b, fmt.Sprintf(`if (!document.body.innerText.includes(%q)) throw "missing text"; true`, text))
}

func (b browser) fill(name, value string) {
	b.t.Helper()
	evaluate[bool](b, fmt.Sprintf(`const field = document.getElementsByName(%q)[0];
		field.value = %q;
		field.dispatchEvent(new Event("change", {bubbles: true}))`, name, value))
}

// button returns a mouse click on a button or a link. Unlike a script, that click also works during a navigation.
func (b browser) button(label string) chromedp.Action[chromedp.Void] {
	b.t.Helper()
	center := evaluate[[]float64](b, fmt.Sprintf(`
		const button = [...document.querySelectorAll("button, a")].find(e => e.checkVisibility() && e.innerText.includes(%q));
		button.scrollIntoView({block: "center", behavior: "instant"});
		const box = button.getBoundingClientRect();
		[box.x + box.width / 2, box.y + box.height / 2]`, label))
	return chromedp.MouseClickXY(center[0], center[1])
}

func (b browser) click(label string) {
	b.t.Helper()
	b.do(b.button(label))
}

// screenshot saves the page if ONCED_SCREENSHOTS names a directory.
func (b browser) screenshot(name string) {
	b.t.Helper()
	if dir := os.Getenv("ONCED_SCREENSHOTS"); dir != "" {
		image, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
		must(b.t, err)
		must(b.t, os.WriteFile(filepath.Join(dir, name+".png"), image, 0o666))
	}
}

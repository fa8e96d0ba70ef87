//go:build slow

package browsertest

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced/lab/testenv"
)

// TestSite reads the manual on the site that scripts/site has built.
func TestSite(t *testing.T) {
	testenv.Processes(t)
	dir := os.Getenv("ONCED_SITE")
	if dir == "" {
		testenv.NotInThisRun(t, "the check site builds the site, and sets ONCED_SITE")
	}
	files := http.StripPrefix("/manual", http.FileServer(http.Dir(dir)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The test fails on a violation of this policy, and thus if a page loads anything from another host.
		w.Header().Set("Content-Security-Policy", "default-src 'self' 'unsafe-inline' 'unsafe-eval' data:")
		files.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	home := server.URL + "/manual/"
	b := startBrowser(t)

	b.run(chromedp.Navigate(home))
	b.waitText("main h1", "onced")
	b.screenshot("site-home")

	repository := os.DirFS("../..")
	index, err := fs.ReadFile(repository, "docs/README.md")
	if err != nil {
		t.Fatal(err)
	}
	if got, want := evaluate[int](b, "document.querySelectorAll('.VPSidebar a').length"), strings.Count(string(index), "\n- ["); got != want {
		t.Errorf("the navigation has %d links, but docs/README.md lists %d pages", got, want)
	}

	pages := []string{"README.md", "CHANGELOG.md", "SECURITY.md"}
	err = fs.WalkDir(repository, "docs", func(file string, _ fs.DirEntry, err error) error {
		if path.Ext(file) == ".md" {
			pages = append(pages, file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		source, err := fs.ReadFile(repository, page)
		if err != nil {
			t.Fatal(err)
		}
		url := home + strings.TrimSuffix(page, ".md") + ".html"
		if page == "README.md" {
			url = home
		}
		b.compareWithSource(url, string(source))
	}

	b.run(chromedp.Navigate(home + "docs/internals/fingerprints.html"))
	b.waitFor("document.querySelector('#app').__vue_app__") // Until then, the button does nothing.
	b.click("#local-search button", "Search")
	b.run(chromedp.SendKeys(chromedp.CSS("#localsearch-input"), "cache_size"))
	b.waitText(".result .excerpt", "cache_size")
	b.screenshot("site-search")
	b.click(`a.result[href$="performance.html#sizing"]`, "Sizing")
	b.waitText("main h1", "Performance")
}

var (
	diagramBlock = regexp.MustCompile("(?s)```mermaid\n.*?```")
	placeholder  = regexp.MustCompile(`\{+[\w.]+\}+`)
)

// compareWithSource compares a page of the site with its Markdown. It opens only pages with images or diagrams, to save time.
func (b *browser) compareWithSource(url, source string) {
	b.t.Helper()
	text := evaluate[string](b, fmt.Sprintf(`fetch(%q).then(response => response.text())
		.then(html => new DOMParser().parseFromString(html, 'text/html').querySelector('main').textContent)`, url))
	prose := diagramBlock.ReplaceAllString(source, "")
	for _, p := range placeholder.FindAllString(prose, -1) {
		if got, want := strings.Count(text, p), strings.Count(prose, p); got != want {
			b.t.Errorf("%s shows %s %d times, want %d", url, p, got, want)
		}
	}

	diagrams := len(diagramBlock.FindAllString(source, -1))
	if diagrams == 0 && !strings.Contains(source, "![") && !strings.Contains(source, "<img ") {
		return
	}
	b.run(chromedp.Navigate(url))
	b.waitFor(fmt.Sprintf("document.querySelectorAll('.diagram > svg').length === %d", diagrams))
	evaluate[int](b, "Promise.all([...document.images].map(image => image.decode())).then(all => all.length)")
	if diagrams > 0 {
		b.screenshot("site-" + strings.TrimSuffix(path.Base(url), ".html"))
	}
}

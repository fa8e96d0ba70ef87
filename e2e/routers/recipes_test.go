//go:build e2e

package routers

import (
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/go-chi/chi/v5"
	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/adaptor"

	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

func routerRecipe(protect middleware, router http.Handler) http.Handler {
	var server http.Server
	mux := http.NewServeMux()
	mux.Handle("/", protect(router))
	mux.Handle("POST /login", router)
	server.Handler = mux
	return server.Handler
}

func fiberRecipe(protect middleware, app *fiber.App) http.Handler {
	router := adaptor.FiberApp(app)
	return routerRecipe(protect, router)
}

func chiRecipe(protect middleware, router chi.Router, charge http.HandlerFunc) http.Handler {
	router.With(protect).Post("/charge", charge)
	return router
}

func TestRecipeExemptsOnlyTheLogin(t *testing.T) {
	app := fiber.New()
	app.Post("/*", func(c fiber.Ctx) error { return c.SendStatus(http.StatusCreated) })
	service := fiberRecipe(newShop(t, "", client.Options{}).protect, app)
	for path, want := range map[string]int{"/login": 201, "/charge": 401, "/Charge/": 401} {
		w := httptest.NewRecorder()
		service.ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, nil))
		if w.Code != want {
			t.Errorf("%s without an account got %d, want %d", path, w.Code, want)
		}
	}
}

// TestManualHasRecipes verifies that the manual shows the code that the other tests run.
func TestManualHasRecipes(t *testing.T) {
	testenv.Processes(t) // Go's test cache ignores the page, because it is outside this module.
	page, err := os.ReadFile("../../docs/recipes.md")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile("recipes_test.go")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n### Echo, Gin, chi, and Fiber\n")
	section, _, _ = strings.Cut(section, "\n## ")
	recipes := regexp.MustCompile("(?s)```go\n(.*?)\n```").FindAllStringSubmatch(section, -1)
	if len(recipes) == 0 {
		t.Fatal("the manual has no recipes for routers")
	}
	for _, recipe := range recipes {
		for line := range strings.SplitSeq(recipe[1], "\n") {
			if code, _, _ := strings.Cut(line, " //"); !strings.Contains(string(source), "\t"+strings.TrimSpace(code)+"\n") {
				t.Errorf("no test runs %s", code)
			}
		}
	}
}

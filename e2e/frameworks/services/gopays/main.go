// This command is the shop for net/http in the tests of pays. See e2e/frameworks/README.md.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

const timeout = 10 * time.Second

func main() {
	var routes map[string]struct {
		Pays, Proof, ByShop, Steps, OncePer bool
		LookupName                          string
		Mode                                client.Mode
		Retention                           time.Duration // in seconds
	}
	check(json.Unmarshal([]byte(os.Getenv("ROUTES")), &routes))
	lease, err := time.ParseDuration(os.Getenv("LEASE") + "s")
	check(err)
	provider, err := url.Parse(os.Getenv("PROVIDER"))
	check(err)
	cluster, err := client.New(client.Config{Logger: slog.Default()})
	check(err)

	for name, route := range routes {
		o := client.Options{
			Account: client.HeaderAccount("X-Account"), Scope: func(*http.Request) string { return "shop" }, Logger: slog.Default(),
			Timeout: timeout, Lease: lease, Retention: route.Retention * time.Second, Steps: route.Steps, Mode: route.Mode,
		}
		if route.Pays {
			o.Pays = client.Pays{Lookup: lookup, Proof: route.Proof, LookupName: route.LookupName, Order: func(r *http.Request) ([]string, error) {
				if route.ByShop {
					return []string{r.PathValue("shop"), r.PathValue("order")}, nil
				}
				return []string{r.PathValue("order")}, nil
			}}
		}
		if route.OncePer {
			o.OncePer = onced.Guard{Label: "order", Name: "payment"}
			o.Labels = func(r *http.Request) (client.Labels, error) { return client.Labels{"order": r.PathValue("order")}, nil }
		}
		http.Handle("POST /"+name+"/{shop}/{order}", client.Middleware(cluster, o)(recoverStatus(pay)))
	}
	http.Handle("POST /", recoverStatus(pay)) // The other routes are those that only a gateway protects.
	http.HandleFunc("POST /job/{shop}/{order}", func(w http.ResponseWriter, r *http.Request) {
		result, err := client.Once(r.Context(), cluster, r.FormValue("key"), action(r, "charge"), &client.OnceOptions[result]{
			Timeout: timeout, Pays: client.Payment{Order: []string{r.PathValue("order")}, Lookup: lookup, Proof: true},
		})
		if !client.WriteRefusal(w, r, err) {
			check(err)
			respond(w, result)
		}
	})
	http.Handle("GET /status/", httputil.NewSingleHostReverseProxy(provider))
	http.HandleFunc("GET /ready", func(http.ResponseWriter, *http.Request) {})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

// result is the provider's response to an action. It says how the handler ends.
type result struct {
	Status                 int
	Charge, Outcome, Throw string
}

func pay(w http.ResponseWriter, r *http.Request) {
	for _, name := range strings.Fields(r.FormValue("steps")) {
		_, err := client.Step(r.Context(), name, action(r, name), nil)
		check(err)
	}
	result, err := action(r, r.FormValue("do"))(r.Context(), client.Attempt{})
	if check(err); result.Throw != "" {
		panic(result)
	}
	respond(w, result)
}

func respond(w http.ResponseWriter, result result) {
	if result.Outcome != "" {
		w.Header().Set(onced.OutcomeHeader, result.Outcome)
	}
	w.WriteHeader(result.Status)
	fmt.Fprintf(w, `{"charge":%q}`, result.Charge)
}

// recoverStatus responds with the result that a handler panics with.
func recoverStatus(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			switch cause := recover().(type) {
			case nil:
			case result:
				respond(w, cause)
			default:
				panic(cause)
			}
		}()
		next(w, r)
	}
}

func action(r *http.Request, name string) func(context.Context, client.Attempt) (result, error) {
	return func(ctx context.Context, _ client.Attempt) (result, error) {
		return call[result](ctx, http.MethodPost, name+"?"+r.URL.RawQuery)
	}
}

func lookup(ctx context.Context, order []string) (onced.OrderStatus, error) {
	found, err := call[struct{ Status onced.OrderStatus }](ctx, http.MethodGet, "status/"+strings.Join(order, "/"))
	return found.Status, err
}

func call[T any](ctx context.Context, method, path string) (body T, _ error) {
	request, err := http.NewRequestWithContext(ctx, method, os.Getenv("PROVIDER")+"/"+path, nil)
	check(err)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return body, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return body, fmt.Errorf("the provider responded with %s", response.Status)
	}
	err = json.NewDecoder(response.Body).Decode(&body)
	return body, err
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

package client

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
)

// Route has the labels and guards of one pattern in Options.Routes. A field that is not set is as in Options.
type Route struct {
	Labels     func(*http.Request) (Labels, error) // its request has the path values of the pattern
	OncePer    onced.Guard
	OneAtATime onced.Guard
	Pays       Pays
}

func (r Route) guards() guards { return guards{r.OncePer, r.OneAtATime} }

func (r Route) isGuarded() bool { return r.guards().exist() || r.Pays.isSet() }

func (r Route) check(o *Options) error {
	if r.Labels == nil && r.guards().exist() {
		return errors.New("a guard requires the option Labels, which returns the value of its label")
	}
	return cmp.Or(r.guards().named("the route").check(), r.Pays.check(o))
}

// routeTable finds the Route of a request. It matches the patterns itself, because other middleware can hide the router of the
// service.
type routeTable struct {
	mux    *http.ServeMux
	routes map[string]Route
	others Route
}

// routePattern excludes the placeholders of other routers, such as :order, which a ServeMux would take literally.
var routePattern = regexp.MustCompile(`^([A-Z]+) +(?:/(?:[^/:*<\s][^/\s]*)?)+$`)

// newRouteTable returns the table for options that have their defaults. Like a ServeMux, it panics if patterns conflict.
func newRouteTable(o *Options) (routeTable, error) {
	t := routeTable{http.NewServeMux(), map[string]Route{}, Route{o.Labels, o.OncePer, o.OneAtATime, o.Pays}}
	for pattern, route := range o.Routes {
		if parts := routePattern.FindStringSubmatch(pattern); parts == nil || !slices.Contains(o.Methods, parts[1]) {
			return t, fmt.Errorf(`the option Routes has %q; expected one of Options.Methods and a path, as in "POST /orders/{order}/pay"`, pattern)
		}
		if route.Labels == nil {
			route.Labels = o.Labels
		}
		route.OncePer, route.OneAtATime = cmp.Or(route.OncePer, o.OncePer), cmp.Or(route.OneAtATime, o.OneAtATime)
		if !route.Pays.isSet() {
			route.Pays = o.Pays
		}
		if err := route.check(o); err != nil {
			return t, fmt.Errorf("the route %q: %w", pattern, err)
		}
		t.routes[pattern] = route
		t.mux.Handle(pattern, http.NotFoundHandler())
	}
	return t, t.others.check(o)
}

// foundRoute is the Route of a request. It is zero if none applies.
type foundRoute struct {
	Route
	request *http.Request // a copy with the pattern and the path values
	isWhole bool          // the pattern includes any prefix of the path
	listed  string        // its key in Options.Routes, or ""
}

// find returns the Route of a request. If no listed pattern has the whole path, it can lack the prefix of a mounted router.
func (t routeTable) find(r *http.Request, next http.Handler) foundRoute {
	if len(t.routes) == 0 && t.others.Labels == nil && !t.others.Pays.isSet() {
		return foundRoute{}
	}
	inner := routed(r, next)
	if inner == nil {
		return foundRoute{}
	}
	whole, own := mountedPath(r), r.URL.EscapedPath()
	for _, escaped := range slices.Compact([]string{whole, own, belowPattern(own, r.Pattern)}) {
		if listed := t.match(inner, escaped); listed != nil {
			return foundRoute{t.routes[listed.Pattern], listed, escaped == whole, listed.Pattern}
		}
	}
	return foundRoute{t.others, inner, own == whole, ""}
}

// checkJoined returns a problem if the last segment of an unlisted path joins several calls with commas, as tRPC does,
// and needs reports true for the Route of one. That call would otherwise run without its guard.
func (t routeTable) checkJoined(r *http.Request, route foundRoute, needs func(Route) bool) error {
	parent, last := path.Split(strings.TrimRight(r.URL.Path, "/"))
	if route.request == nil || route.listed != "" || !strings.Contains(last, ",") {
		return nil
	}
	prefix := strings.TrimSuffix(mountedPath(r), r.URL.EscapedPath())
	for call := range strings.SplitSeq(last, ",") {
		single := r.WithContext(r.Context())
		single.URL = &url.URL{Path: parent + call}
		single.RequestURI = prefix + single.URL.EscapedPath()
		if found := t.find(single, nil); found.listed != "" && needs(found.Route) {
			return onced.Problemf(onced.CodeInvalidRequest, "the request is ambiguous, because it joins several calls; send each one alone")
		}
	}
	return nil
}

// belowPattern returns the rest of a path after the pattern of a subtree, such as /api/*. chi mounts routers in this way.
func belowPattern(escaped, pattern string) string {
	if !strings.HasSuffix(pattern, "/*") {
		return escaped
	}
	parts := strings.SplitN(escaped, "/", strings.Count(pattern, "/")+1)
	return "/" + parts[len(parts)-1]
}

// match is like routed for the listed patterns and another path. It also reads that as other routers do, which decode it
// first, or ignore additional slashes or a suffix such as .json.
func (t routeTable) match(r *http.Request, escaped string) *http.Request {
	if len(t.routes) == 0 {
		return nil
	}
	reading := r.WithContext(r.Context())
	reading.Method = strings.ToUpper(r.Method)
	for _, text := range slices.Compact([]string{escaped, slashes.Replace(escaped)}) {
		clean := path.Clean("/" + text)
		bare := strings.TrimSuffix(clean, path.Ext(clean))
		for _, spelling := range slices.Compact([]string{text, clean, bare, clean + "/", bare + "/"}) {
			plain, _ := url.PathUnescape(spelling) // The server has already decoded it once.
			reading.URL = &url.URL{Path: plain, RawPath: spelling}
			if listed := routed(reading, t.mux); listed != nil {
				listed.URL = r.URL
				return listed
			}
		}
	}
	return nil
}

var slashes = strings.NewReplacer("%2F", "/", "%2f", "/")

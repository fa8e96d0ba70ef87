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

	"github.com/onced/onced"
)

// Route has the labels and guards of one pattern in Options.Routes. A field that is not set is as in Options.
type Route struct {
	Labels     func(*http.Request) (Labels, error) // its request has the path values of the pattern
	OncePer    onced.Guard
	OneAtATime onced.Guard
}

func (r Route) guards() guards { return guards{r.OncePer, r.OneAtATime} }

func (r Route) check() error {
	if r.Labels == nil && r.guards().exist() {
		return errors.New("a guard requires the option Labels, which returns the value of its label")
	}
	return r.guards().named("the route").check()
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
	t := routeTable{http.NewServeMux(), map[string]Route{}, Route{o.Labels, o.OncePer, o.OneAtATime}}
	for pattern, route := range o.Routes {
		if parts := routePattern.FindStringSubmatch(pattern); parts == nil || !slices.Contains(o.Methods, parts[1]) {
			return t, fmt.Errorf(`the option Routes has %q; expected one of Options.Methods and a path, as in "POST /orders/{order}/pay"`, pattern)
		}
		if route.Labels == nil {
			route.Labels = o.Labels
		}
		route.OncePer, route.OneAtATime = cmp.Or(route.OncePer, o.OncePer), cmp.Or(route.OneAtATime, o.OneAtATime)
		if err := route.check(); err != nil {
			return t, fmt.Errorf("the route %q: %w", pattern, err)
		}
		t.routes[pattern] = route
		t.mux.Handle(pattern, http.NotFoundHandler())
	}
	return t, t.others.check()
}

// find returns the Route of a request, and a copy of the request with its pattern and path values. The Route is zero if none
// applies.
func (t routeTable) find(r *http.Request, next http.Handler) (Route, *http.Request) {
	if len(t.routes) == 0 && t.others.Labels == nil {
		return Route{}, nil
	}
	if r = routed(r, next); r == nil {
		return Route{}, nil
	}
	if len(t.routes) > 0 {
		if listed := t.match(r); listed != nil {
			return t.routes[listed.Pattern], listed
		}
	}
	return t.others, r
}

// match is like routed for the listed patterns. They can include a prefix that was stripped. Some routers ignore additional slashes.
func (t routeTable) match(r *http.Request) *http.Request {
	whole, own := mountedPath(r), r.URL.EscapedPath()
	for _, escaped := range slices.Compact([]string{whole, path.Clean("/" + whole), own, path.Clean("/" + own)}) {
		plain, _ := url.PathUnescape(escaped) // The server has already decoded it once.
		reading := r.WithContext(r.Context())
		reading.URL = &url.URL{Path: plain, RawPath: escaped}
		if listed := routed(reading, t.mux); listed != nil {
			listed.URL = r.URL
			return listed
		}
	}
	return nil
}

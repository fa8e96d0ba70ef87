package gateway

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

func TestPaysWithAFullURL(t *testing.T) {
	route := paysRoute(func(r *Route) { r.Pays.Lookup = "GET http://staff:81/{order}/payment" })
	runTill(t, Config{Routes: []Route{route}, ProbeHeaders: map[string]string{"Staff-Token": "1"}}, func(s *till) {
		for _, status := range []int{401, 403} {
			s.responds(status, "", "WWW-Authenticate", "Basic")
			s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		}
		s.logged("check the credentials in lookup_headers", 2)
		s.responds(404, "")
		s.pay("a").want(404)
		s.order = func(w http.ResponseWriter, r *http.Request) {
			r.Header.Del("User-Agent")
			const want = "staff:81/7/payment map[Accept:[application/json] Cache-Control:[no-cache] Staff-Token:[1]]"
			if got := fmt.Sprint(r.Host, r.URL, r.Header); got != want {
				s.t.Errorf("got %s", got)
			}
			io.WriteString(w, `{"status":"unpaid"}`)
		}
		if s.pay("a", "Cookie", "id=1", "X-Forwarded-Host", "other").want(201); s.last["Staff-Token"] != nil {
			s.t.Error("the operation has the staff's token")
		}
	})
}

func TestPaysWithGET(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
			if r.URL.Path == "/orders/9/pay" { // net/http would repeat this GET on a reused connection.
				return false
			}
			if r.Method == http.MethodHead {
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n\r\n")
			} else {
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 19\r\n\r\n"+`{"status":"unpaid"}`)
			}
			return true
		})
		gw := startGateway(t, up, Deps{}, paysRoute(optionalKey, func(r *Route) { r.Match, r.ReuseConnections = "GET /orders/{order}/pay", true }))
		send := func(line string) reply {
			return gw.send(line + " HTTP/1.1\r\nHost: shop\r\nX-Account: acme\r\nConnection: close\r\n\r\n")
		}
		send("GET /orders/7/pay").expect(t, 200, "")
		send("GET /orders/7/pay").replayed(t, "true")
		send("HEAD /orders/7/pay").expect(t, 409, "")
		send("GET /orders/7//pay").expect(t, 400, onced.CodeInvalidRequest)
		time.Sleep(2 * time.Second)
		send("GET /orders/7/pay").expect(t, 409, onced.CodeGuardDone)
		for range 2 {
			if r := send("HEAD /orders/8/pay").expect(t, 200, ""); r.header["Content-Length"] != nil {
				t.Errorf("got %v", r)
			}
		}
		send("GET /orders/8/pay").expect(t, 409, onced.CodeGuardDone)
		send("GET /orders/9/pay").expect(t, 504, onced.CodeOutcomeUnknown)
		gw.expectRuns(3 + 6) // payments and lookups
		if hints := fmt.Sprint(gw.g.Hints()); !strings.Contains(hints, "retry by default") {
			t.Errorf("the hints are %s", hints)
		}
	})
}

func TestLogsHaveNoPaths(t *testing.T) {
	route := paysRoute(optionalKey, func(r *Route) { r.Match, r.Scope = "POST /orders/{order}/{secret}", "route" })
	runPays(t, route, func(s *till) {
		s.g.Console = "http://n1/ui/"
		s.says("unpaid")
		s.post("/orders/7/s3cr3t", "a", "Status", "500").want(500)
		s.post("/orders/8/s3cr3t", "", "Status", "500").want(500)
		s.post("/orders/9/s3cr3t", "b", "Status", "307", "Location", "/other/s3cr3t").want(307)
		s.logged(`route="`+route.Match+`" reason=`, 2)
		s.logged("s3cr3t", 0)
	})
}

package gateway

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/lab/testenv"
)

// TestResponsesWaitForMemory verifies that a running operation outlasts its timeout and its lease, and that a replay
// is refused with the advice to keep its key.
func TestResponsesWaitForMemory(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		u := startBlockingUpstream(t, "k")
		route := Route{Match: "POST /charge", Timeout: "2s"}
		gw := startGateway(t, u.upstream, Deps{Memory: 512 << 20}, route)
		results, replays := intake.Hold{Budget: &gw.g.results}, intake.Hold{Budget: &gw.g.replays}
		arrived := intake.Hold{Budget: &gw.g.arrived}
		arrived.Set(64 << 20)
		results.Set(64 << 20)
		replays.Set(64 << 20)
		gw.send(charge("small", "x")).expect(t, 201, "")
		gw.send(charge("small", "x")).expect(t, 201, "").replayed(t, "true")

		body := strings.Repeat("y", 500_000)
		running := gw.dial(charge("k", "x"))
		<-u.started
		u.responses["k"] <- fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		time.Sleep(5 * time.Second)
		if rec := gw.record("k"); rec.State != onced.StateInProgress {
			t.Fatalf("without memory, the state is %v", rec.State)
		}
		results.Release()
		if r := gw.read(running).expect(t, 200, ""); r.body != body {
			t.Fatalf("got %d bytes", len(r.body))
		}

		r := gw.send(charge("k", "x")).expect(t, 503, onced.CodeUnavailable)
		if !strings.Contains(r.body, `"retry":"same_key"`) {
			t.Errorf("got %v", r)
		}
		replays.Release()
		gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "true")
		drain(t, gw.g)
		if n := gw.g.results.Used() + gw.g.replays.Used(); n != 0 {
			t.Errorf("%d bytes still count", n)
		}
	})
}

// TestResponseCountsAsItArrives verifies that a response of unknown length reserves nothing while there is room.
func TestResponseCountsAsItArrives(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		u := startBlockingUpstream(t, "k")
		gw := startGateway(t, u.upstream, Deps{Memory: 512 << 20}, Route{Match: "POST /charge"})
		results := intake.Hold{Budget: &gw.g.results}
		results.Set(64 << 20)
		running := gw.dial(charge("k", "x"))
		<-u.started
		body := strings.Repeat("y", 200_000)
		u.responses["k"] <- fmt.Sprintf("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(body), body)
		gw.read(running).expect(t, 200, "")
		drain(t, gw.g)
		if n := gw.g.arrived.Used(); n != 0 {
			t.Errorf("%d bytes still count", n)
		}
	})
}

func TestDefaultOfMaxBodyMemory(t *testing.T) {
	for _, c := range []struct {
		deps   Deps
		config Config
		want   int64 // MiB
	}{
		{want: 256},
		{deps: Deps{Memory: 8 << 30}, want: 256},
		{deps: Deps{Memory: 512 << 20}, want: 64},
		{deps: Deps{Memory: 512 << 20}, config: Config{MaxBodyMemory: "256MiB"}, want: 256},
	} {
		c.config.Tenant = "header:X-Account"
		c.config.Routes = []Route{{Match: "POST /charge"}}
		gw := startGatewayWith(t, startBlockingUpstream(t).upstream, c.config, c.deps)
		if h := (intake.Hold{Budget: &gw.g.bodies}); !h.Fits(c.want<<20) || h.Fits(c.want<<20+1) {
			t.Errorf("the limit is not %d MiB with %d bytes of memory", c.want, c.deps.Memory)
		}
	}
}

func TestSizesMustFitTheMemory(t *testing.T) {
	for _, c := range []struct {
		memory int64 // MiB
		bodies routes.Size
		route  Route
		want   string
	}{
		{512, "256MiB", Route{MaxRequest: "32MiB", MaxResponse: "4MiB"}, ""},
		{512, "257MiB", Route{}, "max_body_memory"},
		{512, "", Route{MaxRequest: "33MiB"}, `max_request of the route "POST /charge"`},
		{512, "", Route{MaxResponse: "8MiB"}, "use at most 4MiB"},
		{960, "", Route{MaxResponse: "8MiB"}, ""},
		{0, "", Route{MaxRequest: "200MiB", MaxResponse: "8MiB"}, ""},
		{64, "", Route{}, ""},
	} {
		c.route.Match = "POST /charge"
		config := Config{Upstream: "http://shop", Tenant: "header:X-Account", MaxBodyMemory: c.bodies, Routes: []Route{c.route}}
		settings, err := routes.Compile(config, nil)
		if err == nil {
			err = (&Gateway{Memory: c.memory << 20, InNode: true}).checkSizes(config, settings)
		}
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestOpenRequestsLeaveRoomForPayments(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		observed := Route{Match: "POST /watched", Mode: "observe"}
		gw := startGateway(t, startBlockingUpstream(t).upstream, Deps{Memory: 512 << 20}, Route{Match: "POST /charge"}, observed)
		others := []string{"GET /page HTTP/1.1\r\nHost: h\r\n\r\n", strings.Replace(charge("o", "x"), "/charge", "/watched", 1)}

		gw.g.unprotected.Add(3072)
		for _, request := range others {
			gw.send(request).expect(t, 503, onced.CodeUnavailable)
		}
		gw.send(charge("k", "x")).expect(t, 201, "")

		gw.g.leaveUnprotected()
		for _, request := range others {
			gw.send(request).expect(t, 201, "")
			time.Sleep(time.Second) // until its handler has returned
		}
		if n := gw.g.unprotected.Load(); n != 3071 {
			t.Errorf("%d requests count, want 3071", n)
		}
	})
}

func TestEventStreamsGetSmallBuffers(t *testing.T) {
	for contentType, want := range map[string]int{"text/event-stream": streamPieceSize, "text/html": pieceSize} {
		w := passWriter{ResponseWriter: httptest.NewRecorder(), onlyStatus: new(bool), stream: new(streamSigns)}
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(200)
		buffers := copyBuffers{w.stream}
		buffer := buffers.Get()
		if len(buffer) != want {
			t.Errorf("%s gets %d bytes, want %d", contentType, len(buffer), want)
		}
		buffers.Put(buffer)
	}
}

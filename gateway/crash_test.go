package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
)

// crashingService is a payment service that counts its charges and crashes at some point during its first request.
// It has a lookup.
type crashingService struct {
	*paymentService
	charged atomic.Int32
}

// The points at which a crashingService crashes.
const (
	beforeCharging = "before the charge"
	afterCharging  = "after the charge"
	whileAnswering = "during the response"
	afterAnswering = "after the response"
	never          = ""
)

func startDyingService(t *testing.T, crash string) *crashingService {
	k := &crashingService{paymentService: startPaymentService(t)}
	var first atomic.Bool
	pay := func(_ *http.Request, c net.Conn) {
		at := never
		if first.CompareAndSwap(false, true) {
			at = crash
		}
		if at == beforeCharging {
			return
		}
		k.charged.Add(1)
		switch at {
		case afterCharging:
		case whileAnswering:
			io.WriteString(c, created[:len(created)-5])
		default:
			io.WriteString(c, created)
		}
	}
	look := func(_ *http.Request, c net.Conn) {
		if k.charged.Load() > 0 {
			io.WriteString(c, chargeFound)
			return
		}
		io.WriteString(c, chargeNotFound)
	}
	k.charge.Store(&pay)
	k.lookUp.Store(&look)
	return k
}

// checkRecord fails the test unless the record agrees with the charges.
func (k *crashingService) checkRecord(rec onced.Record) {
	k.t.Helper()
	switch charged := k.charged.Load(); {
	case rec.State == onced.StateCompleted && charged > 0 && rec.Response.Status == 201:
	case rec.State == onced.StateAbsent && charged == 0:
	case rec.State == onced.StateUnknown || rec.State == onced.StateInProgress:
	default:
		k.t.Fatalf("charged %d times, but the record is %+v", charged, rec)
	}
}

func policy(name string) Route {
	r := Route{Match: "POST /charge", OnUnknown: name}
	if name == "probe" {
		r.Probe = probing.Probe
	}
	return r
}

// TestUpstreamCrash crashes the service at different points. It must charge at most once with hold, exactly once
// with probe, and at least once with retry.
func TestUpstreamCrash(t *testing.T) {
	for _, tc := range []struct {
		crash   string
		first   int
		hold    onced.Code // of a duplicate; "" means a replay
		charged map[string]int32
		settled map[string]bool // values of on_unknown with which the first duplicate succeeds
	}{
		{beforeCharging, 504, onced.CodeOutcomeUnknown, map[string]int32{"hold": 0, "probe": 1, "retry": 1}, map[string]bool{"retry": true}},
		{afterCharging, 504, onced.CodeOutcomeUnknown, map[string]int32{"hold": 1, "probe": 1, "retry": 2}, map[string]bool{"retry": true, "probe": true}},
		{whileAnswering, 504, onced.CodeOutcomeUnknown, map[string]int32{"hold": 1, "probe": 1, "retry": 2}, map[string]bool{"retry": true, "probe": true}},
		{afterAnswering, 201, "", map[string]int32{"hold": 1, "probe": 1, "retry": 1}, map[string]bool{"retry": true, "probe": true, "hold": true}},
	} {
		for _, name := range []string{"hold", "probe", "retry"} {
			t.Run(tc.crash+" "+name, func(t *testing.T) {
				k := startDyingService(t, tc.crash)
				gw := startGateway(t, k.fakeUpstream, Deps{}, policy(name))
				gw.send(charge("k", "x")).expect(t, tc.first, "")
				k.checkRecord(gw.record("k"))
				if !tc.settled[name] {
					gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
				}
				gw.keeper.clockAhead.Store(40_000)
				last := gw.send(charge("k", "x"))
				if name == "hold" && tc.hold != "" {
					last.expect(t, 409, tc.hold)
				} else {
					last.expect(t, 201, "")
				}
				if got := k.charged.Load(); got != tc.charged[name] {
					t.Fatalf("charged %d times, want %d", got, tc.charged[name])
				}
				k.checkRecord(gw.record("k"))
			})
		}
	}
}

// crashingKeeper is the Keeper of a gateway that crashes. After the crash, it returns an error for all calls, some
// of which may have taken effect.
type crashingKeeper struct {
	*hookedKeeper
	kill                                                    func()
	dead                                                    chan struct{}
	beforeReserve, afterReserve, beforeComplete, afterWrite bool // when the gateway crashes
}

func (k *crashingKeeper) isDead() error {
	select {
	case <-k.dead:
		return unavailable()
	default:
		return nil
	}
}

// crashAt kills the gateway if here is set. It returns an error if the gateway is dead.
func (k *crashingKeeper) crashAt(here bool) error {
	if here {
		k.kill()
	}
	return k.isDead()
}

func (k *crashingKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if err := k.crashAt(k.beforeReserve); err != nil {
		return onced.ReserveResult{}, err
	}
	granted, err := k.hookedKeeper.Reserve(ctx, r)
	if gone := k.crashAt(k.afterReserve); gone != nil {
		return onced.ReserveResult{}, gone
	}
	return granted, err
}

func (k *crashingKeeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	if err := k.crashAt(k.beforeComplete); err != nil {
		return onced.Record{}, err
	}
	rec, err := k.hookedKeeper.Complete(ctx, r)
	if gone := k.crashAt(k.afterWrite); gone != nil {
		return onced.Record{}, gone
	}
	return rec, err
}

func (k *crashingKeeper) Release(ctx context.Context, r onced.ReleaseRequest) error {
	if err := k.isDead(); err != nil {
		return err
	}
	return k.hookedKeeper.Release(ctx, r)
}

func (k *crashingKeeper) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	if err := k.isDead(); err != nil {
		return onced.Record{}, err
	}
	return k.hookedKeeper.Renew(ctx, r)
}

// startCrashingGateway starts a gateway that can be killed, which closes all its connections and cuts it off
// from its Keeper.
func startCrashingGateway(t *testing.T, k *crashingService, table *hookedKeeper, m *crashingKeeper, route Route) *testGateway {
	m.hookedKeeper, m.dead = table, make(chan struct{})
	var mu sync.Mutex
	var conns []net.Conn
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		if m.isDead() != nil {
			return nil, errors.New("the process is dead")
		}
		c, err := connect(ctx, k.ln)
		mu.Lock()
		defer mu.Unlock()
		conns = append(conns, c)
		return c, err
	}
	gw := startGateway(t, k.fakeUpstream, Deps{Keeper: m, Dial: dial, RequestTimeout: time.Second}, route)
	m.kill = sync.OnceFunc(func() {
		close(m.dead)
		gw.server.Close() // first, because a dead process does not report broken connections
		gw.g.giveUp()
		mu.Lock()
		for _, c := range conns {
			c.Close()
		}
		mu.Unlock()
	})
	return gw
}

// TestGatewayCrash crashes a gateway at different points and replaces it with another one. The
// number of charges is limited as in TestUpstreamCrash.
func TestGatewayCrash(t *testing.T) {
	for _, tc := range []struct {
		at       string
		mortal   crashingKeeper
		bank     string // the gateway crashes at this point of the service's request
		reserved bool   // the lease has to expire first
		answered bool   // the response is stored
		charged  map[string]int32
	}{
		{"before it reserves", crashingKeeper{beforeReserve: true}, "", false, false, map[string]int32{"hold": 1, "probe": 1, "retry": 1}},
		{"before it sends", crashingKeeper{afterReserve: true}, "", true, false, map[string]int32{"hold": 0, "probe": 1, "retry": 1}},
		{"before the charge", crashingKeeper{}, beforeCharging, true, false, map[string]int32{"hold": 1, "probe": 1, "retry": 2}},
		{"after the charge", crashingKeeper{}, afterCharging, true, false, map[string]int32{"hold": 1, "probe": 1, "retry": 2}},
		{"before it stores", crashingKeeper{beforeComplete: true}, "", true, false, map[string]int32{"hold": 1, "probe": 1, "retry": 2}},
		{"before it responses", crashingKeeper{afterWrite: true}, "", false, true, map[string]int32{"hold": 1, "probe": 1, "retry": 1}},
	} {
		for _, name := range []string{"hold", "probe", "retry"} {
			runInVirtualTime(t, tc.at+" "+name, func(t *testing.T) {
				k, table := startDyingService(t, never), newHookedKeeper()
				m := tc.mortal
				gw := startCrashingGateway(t, k, table, &m, policy(name))
				paid := make(chan struct{}, 10)
				killing := func(_ *http.Request, c net.Conn) {
					if tc.bank == beforeCharging {
						m.kill()
					}
					k.charged.Add(1)
					if tc.bank == afterCharging {
						m.kill()
					}
					io.WriteString(c, created)
					paid <- struct{}{}
				}
				k.charge.Store(&killing)
				c := gw.dial(charge("k", "x"))
				if raw, _ := io.ReadAll(c); len(raw) > 0 {
					t.Fatalf("the dead gateway responded with %q", raw)
				}
				<-m.dead
				if tc.bank != "" {
					<-paid // the service continues without the gateway
				}
				survivor := startGateway(t, k.fakeUpstream, Deps{Keeper: table}, policy(name))
				k.checkRecord(survivor.record("k"))
				if tc.reserved {
					survivor.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress)
					table.clockAhead.Store(62_000)
				}
				last := survivor.send(charge("k", "x"))
				switch {
				case name == "hold" && tc.reserved:
					last.expect(t, 409, onced.CodeOutcomeUnknown)
				case tc.answered:
					last.expect(t, 201, "").replayed(t, "true")
				default:
					last.expect(t, 201, "")
				}
				if got := k.charged.Load(); got != tc.charged[name] {
					t.Fatalf("charged %d times, want %d", got, tc.charged[name])
				}
				k.checkRecord(survivor.record("k"))
			})
		}
	}
}

// TestClientDisconnectsAtAnyPoint verifies that a client is charged once if it disconnects at any point and
// tries again.
func TestClientDisconnectsAtAnyPoint(t *testing.T) {
	request := charge("k", `{"amount":500,"currency":"EUR"}`)
	test := func(name string, sent, read int, charged int32) {
		t.Run(name, func(t *testing.T) {
			k := startDyingService(t, never)
			var runs sync.WaitGroup
			if charged > 0 {
				runs.Add(1)
			}
			gw := startGateway(t, k.fakeUpstream, Deps{Observe: func(e Event) {
				if e.Outcome == Executed {
					runs.Done()
				}
			}}, Route{Match: "POST /charge"})
			c := gw.dial(request[:sent])
			if _, err := io.ReadFull(c, make([]byte, read)); err != nil {
				t.Fatal(err)
			}
			c.(*net.TCPConn).SetLinger(0) // resets the connection, like a client that crashes
			c.Close()
			runs.Wait()
			if got := k.charged.Load(); got != charged {
				t.Fatalf("charged %d times after the first request, want %d", got, charged)
			}
			k.checkRecord(gw.record("k"))
			if charged == 0 {
				runs.Add(1)
			}
			gw.send(request).expect(t, 201, "").replayed(t, fmt.Sprint(charged > 0))
			if got := k.charged.Load(); got != 1 {
				t.Fatalf("charged %d times, want 1", got)
			}
		})
	}
	length := len(request)
	for i, sent := range []int{0, 20, 60, length - 31, length - 10, length - 1} {
		test(fmt.Sprintf("request %d", i), sent, 0, 0)
	}
	for i, read := range []int{1, 40, 120, 250} {
		test(fmt.Sprintf("response %d", i), length, read, 1)
	}
}

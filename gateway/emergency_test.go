package gateway

import (
	"testing"

	"github.com/onced/onced"
)

func runWithoutMajority(t *testing.T, mode string, test func(*till)) {
	t.Helper()
	runTill(t, Config{Routes: []Route{paysRoute(), {Match: "POST /messages"}}}, func(s *till) {
		s.pay("before", "Charges", "no", "Status", "402").want(402)
		s.keeper.SetDown("no majority")
		s.config.Routes[0].Mode, s.config.Routes[1].Mode = mode, mode
		if err := s.g.Reload(s.config); err != nil {
			t.Fatal(err)
		}
		test(s)
	})
}

func TestEmergencyRefusesPaidOrders(t *testing.T) {
	runWithoutMajority(t, "emergency", func(s *till) {
		s.says("pending")
		s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		s.responds(500, "")
		s.pay("a").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		s.responds(404, "")
		s.pay("a").want(404)
		s.locked(func() { s.order = nil })
		s.pay("a", "Body", `{"card":1}`).want(201, "receipt")
		s.pay("a", "Body", `{"card":1}`).done()
		s.pay("b").done()
		s.post("/orders/7/pay.json", "c").done()
		s.post("/orders/7//pay", "d").want(400)
		for range 2 {
			s.post("/messages", "m").want(201)
		}
		if s.runs != 4 {
			t.Errorf("got %d operations, want the decline, one payment, and two messages", s.runs)
		}
	})
}

func TestObserveNeverRefuses(t *testing.T) {
	runWithoutMajority(t, "observe", func(s *till) {
		s.says("paid")
		s.pay("a").want(201)
	})
}

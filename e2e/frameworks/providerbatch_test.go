//go:build e2e && linux

package frameworks

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestProxiesSeeCallsInBatches(t *testing.T) {
	p := newProvider(t, sharedNode(t))
	reports := newReportProxy(t, p)
	send := func() int {
		const batch = `{"operations":[{"op":"release","key":"other","token":1},{"op":"reserve","key":"batched","fingerprint":""}]}`
		request := httptest.NewRequest(http.MethodPost, reports.URL+"/v1/batch", strings.NewReader(batch))
		request.Header.Set("Content-Type", "application/json")
		response := httptest.NewRecorder()
		reports.Config.Handler.ServeHTTP(response, request)
		return response.Code
	}
	h := p.hold(t, reserving, "batched")
	h.release()
	if status := send(); status != http.StatusOK {
		t.Errorf("got the status %d, want 200", status)
	}
	select {
	case <-h.reached:
	default:
		t.Error("the reserve has not reached its hold")
	}
	reports.down.Store(true)
	if status := send(); status != http.StatusTooManyRequests {
		t.Errorf("got the status %d while reserves fail, want 429", status)
	}
}

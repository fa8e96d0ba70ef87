package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// TestOrdersStayWithTheirService interrupts a payment in each service, with equal keys, orders, and names of lookups.
func TestOrdersStayWithTheirService(t *testing.T) {
	n := startSharedNode(t)
	type question struct {
		Token onced.Token
		Input string
	}
	for _, service := range sharedServices {
		send := func(call, body string, result any) {
			decodeJSON(t, n.mustCall(t, serviceToken(service, "gateway"), postRequest("/v1/keys/k/"+call, "%s", body)), result)
		}
		reserve := fmt.Sprintf(`{"fingerprint":"","timeout":"1ms","route":%q,"pays":{"order":7,"lookup":{"name":"orders","input":%[1]q}`, markOf(service))
		var asked struct{ Question question }
		var reserved question
		send("reserve", reserve+"}}", &asked)
		send("reserve", fmt.Sprintf(`%s,"answer":{"token":%d,"status":"unpaid"}}}`, reserve, asked.Question.Token), &reserved)
		send("complete", fmt.Sprintf(`{"token":%d,"outcome":"unknown"}`, reserved.Token), &reserved)
	}
	for _, service := range sharedServices {
		gateway := serviceToken(service, "gateway")
		var due struct{ Questions []question }
		err := harness.Poll(t.Context(), func() error {
			decodeJSON(t, n.mustCall(t, gateway, postRequest("/v1/lookups", `{"name":"orders","order":"payment"}`)), &due)
			if len(due.Questions) == 0 {
				return fmt.Errorf("%s has no question", service)
			}
			return nil
		})
		if err != nil || len(due.Questions) != 1 || due.Questions[0].Input != markOf(service) {
			t.Fatalf("%s got the questions %v: %v", service, due.Questions, err)
		}
		n.mustCall(t, gateway, postRequest("/v1/keys/k/answer", `{"token":%d,"order_status":"paid"}`, due.Questions[0].Token))
	}
	for _, service := range sharedServices {
		list := n.mustCall(t, serviceToken(service, "support"), apiRequest{path: "/v1/keys?unconfirmed=true"})
		if strings.Count(list, `"unconfirmed":true`) != 1 || !strings.Contains(list, markOf(service)) {
			t.Errorf("the support of %s got %s, want only its own order", service, list)
		}
	}
}

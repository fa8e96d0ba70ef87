package admin

import (
	"cmp"
	"fmt"

	"github.com/onced/onced/internal/reports"
)

var warningTexts = map[string]string{
	"pattern": "the middleware's pattern %q matches no route that it protects, so its guard is off, and a new key can pay an order again: " +
		"write the whole path, with any prefix, and put the middleware before the route",
	"transaction": "%q calls once inside a database transaction, so after a rollback, a retry gets a success that was not saved: " +
		"call once outside the transaction",
	"hook": "the middleware cannot see the errors that handlers throw in %q, so only the header Onced-Outcome frees a key: " +
		"the log of the service says what to do",
	"result": "a result of the step %q could not be stored in the last 24 hours, so after a crash, its operation needs the step's lookup " +
		"or an operator: return a small, plain value, such as an ID",
}

// serverWarningTexts explains the warnings of gateways and nodes.
var serverWarningTexts = map[string]string{
	"breaker": "the circuit breaker of %q has refused new keys in the last minute, because your service failed or fell behind for at least one account; " +
		"it lets them through again by itself; see docs/gateway.md#when-your-service-fails",
	"issuer": "the API certificate of %q got a new issuer in the last 24 hours, so callers that do not trust it cannot reconnect: " +
		"check their ca before you restart anything; see docs/rotation.md#replace-a-ca",
}

// nodeCertificate is the kind of the only warning that is a problem. The role client cannot send it.
const nodeCertificate = "node_certificate"

// checkRejectedCertificates adds the gateways that cannot verify a node.
func (s *ClusterStatus) checkRejectedCertificates() {
	for _, w := range s.Warnings {
		if w.Kind == nodeCertificate {
			s.addProblem("the gateway %q rejects the certificate of a node, so it cannot open new connections: "+
				"before you restart anything, do what its log says", w.Subject)
		}
	}
}

// explainWarnings returns the hints for the warnings. They do not affect Health, because any client can send one.
func (s *ClusterStatus) explainWarnings() (hints []string) {
	for _, w := range s.Warnings {
		if w.Kind == nodeCertificate {
			continue
		}
		text := cmp.Or(warningTexts[w.Kind], "a middleware warns about %q, and the log of its service says why")
		text += "; see docs/middleware.md#warnings"
		text = cmp.Or(serverWarningTexts[w.Kind], text)
		hints = append(hints, reports.HintWarning+fmt.Sprintf(text, w.Subject))
	}
	return hints
}

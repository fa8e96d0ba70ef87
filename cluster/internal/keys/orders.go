package keys

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
)

// awaitsOrder reports whether a refusal of the payment's own key can end with the next question about its order.
func awaitsOrder(r onced.ReserveRequest, code onced.Code) bool {
	return r.Pays != nil && (code == onced.CodeRequestInProgress || code == onced.CodeOutcomeUnknown && r.Pays.Answer.Token != 0)
}

// logDisagreement explains why a payment was refused although its lookup would let it run. Like a key, the order can be
// confidential.
func (k *Calls) logDisagreement(r onced.ReserveRequest, success onced.ID) {
	reason := admin.Disagreement(r.Pays.Answer.Status)
	k.log.Warn("a payment was refused, because its order has a stored success, but the lookup disagrees", "reason", reason,
		"other_causes", "the lookup may lag; if two shops have this number, add the shop to pays.order",
		"lookup", string(r.Pays.Answer.Status), "route", r.Route, "tenant", success.Tenant, "key_digest", success.Digest())
}

// logOverruledDecline explains a record that blocks new keys although it was completed with a decline. response can be nil.
func (k *Calls) logOverruledDecline(record *onced.Record, response *onced.Response) {
	if len(record.Steps) == 0 || response == nil || !record.Blocks() || !response.Declines() {
		return
	}
	reason := "once_per accepts a decline only if each step was released or declined; pays does not need that"
	if record.Subject.OncePer == (onced.Guard{}) {
		reason = "without proof, pays needs the header Onced-Outcome: declined"
	}
	k.log.Warn("an operation was declined, but its steps keep blocking new keys", "reason", reason,
		"route", record.Route, "tenant", record.Tenant, "key_digest", record.Digest())
}

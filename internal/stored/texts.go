package stored

import (
	"fmt"
	"strings"

	"github.com/onced/onced"
)

// This file names the sentences that serve as state: they are kept in the table, and code compares them.
//
// Never reword one. Records of earlier releases would no longer match, and nodes of two releases would compute
// different tables from the same log. NotMigrated and NotTrusted of package admin are compared too, but they are
// only sent.

// The values of UnknownReason that keep a key from being settled automatically.
const (
	// AmbiguousInTable is the reason of a key whose operation may belong to another account, after the lookup of a client.
	AmbiguousInTable = "during a gap, the lookup found this key, perhaps for another account; check the operation and " +
		"resolve or release the key, or declare that the lookup tells accounts apart"
	// AmbiguousAtGateway means the same after the lookup of a gateway, whose setting it names. Gateways of all releases
	// compare this text, so it keeps the old name of lookup_by_account.
	AmbiguousAtGateway = "during a gap, the lookup found this key, perhaps for another account; check the operation and " +
		"resolve or release the key, or set probe_by_account if the lookup tells accounts apart"
	// LostStep is the reason of an unused step whose operation is known to have run before a gap.
	LostStep = "the operation was running before a gap, so this step may have run without a record, and it has no lookup"
)

// The values of UnknownReason that concern named operations.
const (
	// ProcessEnded is what a client reports while its process exits. It counts as a crash.
	ProcessEnded = "the process ended before the operation"
	// UnsettledStep is the format of the reason of an operation that waits for an operator to settle a step.
	UnsettledStep = "the step %q may have happened, and has no lookup"
)

// UnconfirmedRejection is the UnknownReason of a gateway's attempt that has certainly ended, because its service has responded.
const UnconfirmedRejection = "the service responded with status 401 or 429, which can follow an effect, and the lookup could not tell"

// FailedPayment is the format of the UnknownReason of a payment whose holder has completed it with an error status.
const FailedPayment = "the payment ended with status %d"

// SlowHandler begins the UnknownReason of a handler in Node.js that is still running after its timeout.
const SlowHandler = "no response after "

// ReleasedInGap returns the name of the mark, among the canceled owners, of a key that an operator has released during
// the gap that began at since. It is longer than that of any owner, and differs for each gap.
func ReleasedInGap(since onced.Instant) string {
	return fmt.Sprintf("an operator has released this key during the gap that began at millisecond %d", since)
}

// GatewayRequest splits the Request of a record, and reports whether it has the form that a gateway sends:
// "POST https://host/charge (notes)". Middleware sends only the path of a request.
func GatewayRequest(request string) (method, url string, ok bool) {
	method, url, _ = strings.Cut(request, " ")
	url, _, _ = strings.Cut(url, " ")
	return method, url, strings.HasPrefix(url, "http://") || strings.HasPrefix(url, "https://")
}

// Options replaces the stored names of a route's settings in a text with the names of their options, for a message.
func Options(names string) string { return strings.ReplaceAll(names, "tenant", "account") }

package onced

import (
	"cmp"
	"maps"
	"strconv"
	"strings"
	"time"
)

// Payment says which order the operation of a reserve pays (spec §3.19).
type Payment struct {
	Order []string // its number, or up to four parts, such as a shop and a number
	Name  string   // within which the order is unique; "" = DefaultPaymentName
	// Proof declares that the lookup of the order asks the provider, or that the operation records its intent first.
	Proof bool
	// Probes means that the caller looks up an unknown outcome of this key by itself, as a gateway with a probe does.
	Probes bool
	Answer OrderAnswer // zero until the caller has received a Question
	// Within is how long after the call of a named operation a resume may start this payment. It concerns only a step. 0 = 1 hour.
	Within time.Duration
	Lookup *OrderLookup // nil unless a library looks the order up in the background
}

// OrderLookup says who looks up the order of an interrupted payment in the background.
type OrderLookup struct {
	Name   string `json:"name"`
	Input  string `json:"input"` // is handed back in each Question, so that the lookup gets the order as the request had it
	Caller string `json:"-"`     // see Lookup
}

// DefaultPaymentName is the default of Payment.Name.
const DefaultPaymentName = "payment"

const (
	maxOrderParts  = 4
	maxPaymentName = 64       // bytes
	maxOrderInput  = 16 << 10 // bytes
)

// OrderAnswer is the result of the lookup of an order.
type OrderAnswer struct {
	Token  Token       `json:"token,omitzero"` // of the Question; 0 with ObserveGuards
	Status OrderStatus `json:"status"`
}

// OrderStatus is what a service knows about the payment of an order.
type OrderStatus string

// A lookup returns one of the first four. The others are answers for a lookup without a result.
const (
	OrderPaid    OrderStatus = "paid"
	OrderUnpaid  OrderStatus = "unpaid"  // the service knows of no payment
	OrderFailed  OrderStatus = "failed"  // no payment stands or is pending, and the order may be paid
	OrderPending OrderStatus = "pending" // a payment can still succeed
	OrderUnknown OrderStatus = "unknown" // the lookup has failed
	OrderDenied  OrderStatus = "denied"  // the service does not show this order to the caller
)

// OrderGuard is the order in the Subject of a record. It is zero if the record pays no order.
type OrderGuard struct {
	Label string `json:"label"`          // whose value is the order
	Name  string `json:"name"`           // see Payment
	Proof bool   `json:"proof,omitzero"` // see Payment
}

// Guard returns the guard that relates the records of the order. Its name keeps it apart from a OncePer named "payment". It
// is stored, so it must never change.
func (o OrderGuard) Guard() Guard {
	return Guard{Label: o.Label, Name: "pays:" + o.Name, AcrossAccounts: true}
}

// HasOrder reports whether s has Pays. s can be nil.
func (s *Subject) HasOrder() bool { return s != nil && s.Pays != OrderGuard{} }

var partEscaper = strings.NewReplacer("%", "%25", "/", "%2F")

// value returns the order as the value of a label. It is stored, so it must never change.
func (p *Payment) value() string {
	if len(p.Order) == 1 {
		return LabelValue(p.Order[0])
	}
	parts := make([]string, len(p.Order))
	for i, part := range p.Order {
		parts[i] = partEscaper.Replace(LabelValue(part))
	}
	return strings.Join(parts, "/")
}

// paying returns s with the labels and the guard for p. Either can be nil.
func (s *Subject) paying(p *Payment) *Subject {
	if p == nil {
		return s
	}
	next, value := *cmp.Or(s, &Subject{}), p.value()
	next.Pays = OrderGuard{Label: "order", Name: cmp.Or(p.Name, DefaultPaymentName), Proof: p.Proof}
	if own, ok := next.Labels["order"]; ok && LabelValue(own) != value {
		next.Pays.Label = "pays.order"
	}
	labels := map[string]string{}
	if len(p.Order) > 1 { // Operators know an order by one of its parts.
		for i, part := range p.Order {
			labels["order."+strconv.Itoa(i+1)] = part
		}
	}
	maps.Copy(labels, next.Labels)
	labels[next.Pays.Label], next.Labels = value, labels
	return &next
}

// checkOrder returns a problem if the name or the label in s.Pays is invalid.
func (s *Subject) checkOrder() error {
	if !s.HasOrder() {
		return nil
	}
	g := s.Pays.Guard()
	if g.Name == s.OncePer.Name || g.Name == s.OneAtATime.Name {
		return Problemf(CodeInvalidRequest, "the name %.80q belongs to pays; give the guard another name", g.Name)
	}
	return cmp.Or(checkName("the name in pays", s.Pays.Name, maxPaymentName), s.checkGuard("pays", g))
}

// validatePayment checks the Pays of a reserve.
func (r ReserveRequest) validatePayment() error {
	p := r.Pays
	switch {
	case p == nil && r.Subject.HasOrder():
		return Problemf(CodeInvalidRequest, "a reserve names its order in Pays, not in its Subject")
	case p == nil:
		return nil
	case len(p.Order) == 0 || len(p.Order) > maxOrderParts:
		return Problemf(CodeInvalidRequest, "the order has %d parts; expected 1 to %d", len(p.Order), maxOrderParts)
	case r.Timeout < time.Millisecond:
		return Problemf(CodeInvalidRequest, `"pays" requires "timeout", the longest time that a charge can take`)
	case r.OnLapse == Retry:
		return Problemf(CodeInvalidRequest, `"pays" cannot be used with "on_lapse":"retry", which pays again without proof`)
	case p.Within != 0 && (p.Within < time.Millisecond || p.Within > MaxRetention):
		return CheckDuration("within", p.Within, time.Millisecond, MaxRetention)
	}
	if l := p.Lookup; l != nil {
		if r.Step != nil || r.Operation != nil {
			return Problemf(CodeInvalidRequest, `the "pays" of a named operation cannot have a "lookup", because a resume asks about the order`)
		}
		if err := cmp.Or(CheckLookupName(l.Name), CheckText("input", l.Input, maxOrderInput)); err != nil {
			return err
		}
	}
	if p.Answer == (OrderAnswer{}) {
		return nil
	}
	return cmp.Or(p.Answer.Status.check(), CheckToken("the token of the answer", p.Answer.Token, r.ObserveGuards))
}

func (s OrderStatus) check() error {
	switch s {
	case OrderPaid, OrderUnpaid, OrderFailed, OrderPending, OrderUnknown, OrderDenied:
		return nil
	}
	return Problemf(CodeInvalidRequest, "the status of the order is %.40q; expected paid, unpaid, failed, pending, unknown, or denied", s)
}

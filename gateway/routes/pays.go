package routes

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/stored"
)

// This file compiles the option pays (docs/routes.md#payments), and finds the order of a request.

// Pays is the option pays.
type Pays struct {
	// The [part of the request](#values-of-labels) that names the order, such as `path:order`, or a list of up to 4 parts.
	// Required.
	Order KeySource `yaml:"order"`
	// The request that returns the status of the order, such as `GET /orders/{order}/payment`, with a path or a
	// [full URL](#the-lookup-of-an-order). Required.
	Lookup string `yaml:"lookup"`
	// Declares that the lookup asks the payment provider, or that your service records each attempt before it charges. See
	// [when to set it](payments.md#what-proof-changes). Default: `false`.
	Proof bool `yaml:"proof"`
	// An order is unique within this name, across all routes, services, and accounts. Default: `payment`.
	Name string `yaml:"name"`
	// The JSON pointer of the status in the lookup's response. Default: `/status`.
	Field string `yaml:"field"`
	// The [values](#read-an-existing-endpoint) of `field` for a paid order. Default: `[paid]`.
	Paid []string `yaml:"paid"`
	// The values for an order without a known payment. Default: `[unpaid]`.
	Unpaid []string `yaml:"unpaid"`
	// The values that confirm that no payment stands or is pending, and that the order may be paid. Default: `[failed]`.
	Failed []string `yaml:"failed"`
	// The values for a payment that can still succeed. Default: `[pending]`.
	Pending []string `yaml:"pending"`
}

// paymentRules is the compiled option pays. The zero value means that the route lacks it.
type paymentRules struct {
	guard    onced.OrderGuard
	order    []label
	sources  []label  // of the lookup's variables; they begin with order
	lookup   string   // path and query, in which {@0} is sources[0]
	origin   *url.URL // scheme and host of the lookup; nil if it is a path of the upstream
	field    string
	statuses map[string]onced.OrderStatus // by the value of field
}

// HasPays reports whether the route has that option. p can be nil.
func (p *Policy) HasPays() bool { return p != nil && p.pays.order != nil }

// PaymentName returns the name within which the route's orders are unique, or "" without pays.
func (p *Policy) PaymentName() string { return p.pays.guard.Name }

// setPays compiles the option pays, which can be nil. The labels and the other guards must be compiled.
func (p *Policy) setPays(c *Pays) error {
	switch {
	case c == nil:
		return nil
	case p.OnLapse == onced.Retry:
		return errors.New("the route or its contract has on_unknown: retry, which pays again without proof: expected hold or lookup")
	case c.Lookup == "":
		return optionErr("lookup", fmt.Errorf("required: expected a request for the status of the order, such as %q", exampleOrderLookup))
	}
	p.pays.guard = onced.OrderGuard{Label: "order", Name: cmp.Or(c.Name, onced.DefaultPaymentName), Proof: c.Proof}
	if err := p.setOrder(c.Order); err != nil {
		return optionErr("order", err)
	}
	if err := p.checkPayment(); err != nil {
		return err
	}
	if err := p.setOrderLookup(c.Lookup); err != nil {
		return optionErr("lookup", fmt.Errorf("invalid lookup %q: %w", c.Lookup, err))
	}
	return p.pays.setStatuses(c)
}

const exampleOrderLookup = "GET /orders/{order}/payment"

func (p *Policy) setOrder(sources []string) error {
	if len(sources) == 0 {
		return errors.New("required: expected the part of a request that names the order, such as path:order or body:/order, or a list of parts")
	}
	for i, text := range sources {
		switch n, err := p.addOrderSource(text); {
		case err != nil:
			return elementErr(i, err)
		case n != i:
			return elementErr(i, fmt.Errorf("%s is listed twice", text))
		}
	}
	p.pays.order = p.pays.sources
	return nil
}

// addOrderSource returns the index of a source in paymentRules.sources, to which it adds a new one.
func (p *Policy) addOrderSource(text string) (int, error) {
	l, err := p.compileLabel("order", text)
	if i := slices.IndexFunc(p.pays.sources, func(other label) bool { return other.Part == l.Part }); i >= 0 || err != nil {
		return i, err
	}
	p.pays.sources = append(p.pays.sources, l)
	return len(p.pays.sources) - 1, nil
}

// checkPayment returns an error if a node would refuse the route's reserves, for example because of the name.
func (p *Policy) checkPayment() error {
	r := onced.ReserveRequest{
		ID: onced.ID{Tenant: "example", Key: "example"}, Timeout: p.Timeout, Pays: &onced.Payment{Name: p.PaymentName()},
		Subject: &onced.Subject{Labels: map[string]string{}, OncePer: p.oncePer, OneAtATime: p.oneAtATime},
	}
	for _, l := range p.labels {
		r.Subject.Labels[l.name] = shortDigest(nil, l.String())
	}
	for _, l := range p.pays.order {
		r.Pays.Order = append(r.Pays.Order, shortDigest(nil, l.String()))
	}
	r = r.WithDefaults()
	if n := len(r.Subject.Labels); n > onced.MaxLabels {
		return fmt.Errorf("with those of the order, the route has %d labels: expected at most %d", n, onced.MaxLabels)
	}
	if err := r.Validate(); err != nil {
		return errors.New(onced.AsProblem(err).Detail)
	}
	return nil
}

// setOrderLookup compiles the lookup, and verifies that it identifies the order.
func (p *Policy) setOrderLookup(text string) error {
	method, target, _ := strings.Cut(text, " ")
	origin, target, err := cutOrigin(target)
	if err != nil {
		return err
	}
	var unknown error
	number := func(variable string) string {
		i, err := p.orderVariable(variable[1 : len(variable)-1])
		unknown = cmp.Or(unknown, err)
		return numberedPart(i)
	}
	// A JSON pointer has slashes, so the variables in braces get their numbers before withBraces splits the path.
	target, err = withBraces(probeVariable.ReplaceAllStringFunc(target, number), &p.pattern)
	target = probeVariable.ReplaceAllStringFunc(target, func(variable string) string {
		if strings.HasPrefix(variable, "{"+partMark) {
			return variable
		}
		return number(variable)
	})
	if err = cmp.Or(err, checkLookup(method, target, exampleOrderLookup, unknown)); err != nil {
		return err
	}
	var missing []label
	for i, l := range p.pays.order {
		if !strings.Contains(target, numberedPart(i)) {
			missing = append(missing, l)
		}
	}
	for _, l := range missing {
		if l.Kind != fingerprint.InHeader || len(missing) == len(p.pays.order) || origin != nil { // A path gets the client's headers, such as that of a shop.
			return fmt.Errorf("it must contain {%s}, which names the order; otherwise, it could report another order", strings.TrimPrefix(string(l.Kind)+":"+l.Name, "path:"))
		}
	}
	p.pays.origin, p.pays.lookup = origin, target
	return nil
}

// fullURL matches the scheme and the host of a URL, and the rest after its first slash.
var fullURL = regexp.MustCompile(`^(\w+://[^/?]*)/?(.*)$`)

// cutOrigin splits the target of a lookup into its scheme and host, which are nil for a path, and the rest. Variables are
// replaced only in the rest, so no request can send lookup_headers elsewhere.
func cutOrigin(target string) (origin *url.URL, rest string, err error) {
	parts := fullURL.FindStringSubmatch(target)
	switch {
	case parts == nil:
		return nil, target, nil
	case strings.ContainsAny(parts[1], "{}<>"):
		return nil, "", errors.New("its host cannot have a variable, because a request could then choose who answers")
	case strings.Contains(parts[1], "@"):
		return nil, "", errors.New("its URL cannot have credentials: expected them in lookup_headers")
	}
	origin, err = upstream.ParseURL(parts[1])
	return origin, "/" + parts[2], err
}

// orderVariable returns the index in paymentRules.sources for a variable of the lookup.
func (p *Policy) orderVariable(name string) (int, error) {
	switch {
	case partVariable.MatchString("{"+name+"}") && !slices.Contains(p.pattern.names(), name):
		return p.addOrderSource(name)
	case p.pattern.variable(name) >= 0:
		return p.addOrderSource("path:" + name)
	case name == "order" && len(p.pays.order) == 1:
		return 0, nil
	}
	return 0, fmt.Errorf("unknown variable {%s}: expected a {name} of the route's match, a part such as {body:/order}, or {order} if the order has one part", name)
}

// Payment returns the payment of a request, and the URL of its lookup, which has a host only if pays.lookup does. Both are nil
// without pays. The body of r must be decoded. The error is an invalid_request problem.
func (m Match) Payment(r fingerprint.Request) (*onced.Payment, *url.URL, error) {
	if !m.Policy.HasPays() {
		return nil, nil, nil
	}
	rules := &m.Policy.pays
	var values []string
	for _, l := range rules.sources {
		value, err := m.labelValue(l, r)
		if err != nil {
			return nil, nil, onced.Problemf(onced.CodeInvalidRequest, "this payment needs the %s to find its order, but %v; nothing was started", l.Describe(), err)
		}
		values = append(values, value)
	}
	return m.Policy.payment(values)
}

// PaymentOf is like Payment for the record of a matching request. Both results are nil if the route no longer pays that order, or
// if its lookup needs more than the order and the path, which are all that the record has.
func (m Match) PaymentOf(rec onced.Record) (*onced.Payment, *url.URL) {
	rules, order := &m.Policy.pays, rec.Subject.Labels[rec.Subject.Pays.Label]
	parts := []string{order}
	if len(rules.order) > 1 {
		parts = strings.Split(order, "/")
		for i, part := range parts {
			parts[i], _ = url.PathUnescape(part)
		}
	}
	var values []string
	for i, l := range rules.sources {
		switch {
		case !strings.Contains(rules.lookup, numberedPart(i)): // The service reads it from a header of the client.
			return nil, nil
		case l.Kind == fingerprint.InPath:
			value, _ := m.labelValue(l, fingerprint.Request{})
			values = append(values, value)
		case i < min(len(rules.order), len(parts)):
			values = append(values, parts[i])
		default:
			return nil, nil
		}
	}
	payment, lookup, err := m.Policy.payment(values)
	if err != nil || slices.Contains(values, "") {
		return nil, nil
	}
	own := onced.ReserveRequest{Pays: payment}.WithDefaults().Subject
	if own.Pays.Name != rec.Subject.Pays.Name || own.Labels[own.Pays.Label] != order {
		return nil, nil
	}
	return payment, lookup
}

// payment returns the results of Match.Payment for the values of paymentRules.sources.
func (p *Policy) payment(values []string) (*onced.Payment, *url.URL, error) {
	rules := &p.pays
	lookup, err := renderProbe(rules.lookup, func(name string) string {
		i, _ := strconv.Atoi(name[len(partMark):])
		return values[i]
	})
	if err != nil {
		return nil, nil, onced.Problemf(onced.CodeInvalidRequest,
			`the order cannot be part of the path of its lookup, because it contains one of / \ ; %% ? #, or ends with a dot; nothing was started`)
	}
	if rules.origin != nil {
		lookup.Scheme, lookup.Host = rules.origin.Scheme, rules.origin.Host
	}
	return &onced.Payment{Order: values[:len(rules.order)], Name: rules.guard.Name, Proof: rules.guard.Proof, Probes: p.CanProbe()}, lookup, nil
}

// This part reads the status of an order from the response to its lookup.

// setStatuses compiles the field and the lists. With any list, the four words lose their default meaning, because an
// endpoint that was not written for onced can mean something else by "failed".
func (r *paymentRules) setStatuses(c *Pays) error {
	if r.field = cmp.Or(c.Field, "/status"); !jsontext.Pointer(r.field).IsValid() {
		return optionErr("field", fmt.Errorf("invalid JSON pointer %q: expected one such as /status or /payment/state", c.Field))
	}
	hasLists := c.Paid != nil || c.Unpaid != nil || c.Failed != nil || c.Pending != nil
	if hasLists && (len(c.Paid) == 0 || len(c.Unpaid)+len(c.Failed) == 0) {
		return errors.New("with a list of values, only listed values count: expected at least paid and unpaid, such as paid: [paid, shipped] and unpaid: [unpaid]")
	}
	lists := map[onced.OrderStatus][]string{onced.OrderPaid: c.Paid, onced.OrderUnpaid: c.Unpaid, onced.OrderFailed: c.Failed, onced.OrderPending: c.Pending}
	r.statuses = map[string]onced.OrderStatus{}
	for _, status := range slices.Sorted(maps.Keys(lists)) {
		if !hasLists {
			r.statuses[string(status)] = status
		}
		for i, value := range lists[status] {
			if other, ok := r.statuses[value]; ok && other != status {
				return optionErr(string(status), elementErr(i, fmt.Errorf("%q is also listed in %s: expected each value in one list", value, other)))
			}
			r.statuses[value] = status
		}
	}
	return nil
}

// statusLike matches the values that an error may quote. Anything else can be a customer's data.
var statusLike = regexp.MustCompile(`^(?:[A-Za-z_-]{0,32}|-?[0-9]{1,3})$`)

// OrderStatus returns the status in the decoded body of a response to the lookup of pays. The error explains a body that has
// none, and is safe to log.
func (p *Policy) OrderStatus(body []byte) (onced.OrderStatus, error) {
	field, value := p.pays.field, jsontext.Value(bytes.TrimPrefix(body, []byte("\ufeff")))
	if !value.IsValid(jsontext.AllowInvalidUTF8(true)) {
		return "", errors.New(`the body is not valid JSON, or has a name twice: expected one such as {"status": "paid"}`)
	}
	for name := range jsontext.Pointer(field).Tokens() {
		if value = member(value, name); value == nil {
			return "", fmt.Errorf("the body has no field %s: correct the service or pays.field", field)
		}
	}
	if kind := value.Kind(); kind == '{' || kind == '[' {
		return "", fmt.Errorf("the field %s is an object or a list: expected pays.field to name a single value", field)
	}
	text, err := stored.DerivedLabel("", value)
	if err != nil || value.Kind() == 'n' {
		text = string(value)
	}
	if status, ok := p.pays.statuses[text]; ok {
		return status, nil
	}
	shown := "another value"
	if statusLike.MatchString(text) {
		shown = "the value " + strconv.Quote(text)
	}
	return "", fmt.Errorf("the field %s has %s: expected one of %s; correct the service, or list the value in pays",
		field, shown, strings.Join(slices.Sorted(maps.Keys(p.pays.statuses)), ", "))
}

// member returns the member of a JSON object or array with a name or an index, or nil.
func member(value jsontext.Value, name string) jsontext.Value {
	var object map[string]jsontext.Value
	if json.Unmarshal(value, &object, jsontext.AllowInvalidUTF8(true)) == nil {
		return object[name]
	}
	var array []jsontext.Value
	if i, err := strconv.Atoi(name); err == nil && json.Unmarshal(value, &array, jsontext.AllowInvalidUTF8(true)) == nil && i >= 0 && i < len(array) {
		return array[i]
	}
	return nil
}

package routes

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// This file reads the status of an order from the response to its lookup.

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

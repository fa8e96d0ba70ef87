package client

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/big"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// Labels say what an operation is about, such as {"order": "A-1042"}. Operators find operations by them, and guards compare
// them. An operation can have onced.MaxLabels.
//
// A value is a string or an integer, and 7 is the same as "7". It can also be a UUID, a json.Number, a json.RawMessage, a
// whole float64, or a pointer to any of these. If the value of a guard's label is missing or invalid, the operation is
// rejected. Any other such label is left out.
type Labels map[string]any

// check returns an error if there are too many labels, or if a name is invalid.
func (l Labels) check() error {
	if len(l) > onced.MaxLabels {
		return onced.Problemf(onced.CodeInvalidRequest, "the operation has %d labels; the maximum is %d", len(l), onced.MaxLabels)
	}
	for name := range l {
		if err := onced.CheckLabelName(name); err != nil {
			return err
		}
	}
	return nil
}

// subject returns the Subject with these labels and guards, or nil if it is empty. It fails only if a guard has no valid
// value. It leaves out the other labels that a node would refuse, or that exceed the limit.
func (l Labels) subject(g guards, limit int) (*onced.Subject, error) {
	if len(l) == 0 && !g.exist() {
		return nil, nil
	}
	s := &onced.Subject{Labels: map[string]string{}, OncePer: g.oncePer, OneAtATime: g.oneAtATime}
	for _, guard := range s.Guards() {
		text, err := labelText(guard.Label, l[guard.Label])
		if err != nil {
			return nil, onced.Problemf(onced.CodeInvalidRequest, "%s; nothing was started", onced.AsProblem(err).Detail)
		}
		s.Labels[guard.Label] = text
	}
	for _, name := range slices.Sorted(maps.Keys(l)) {
		if text, err := labelText(name, l[name]); err == nil && onced.CheckLabelName(name) == nil && len(s.Labels) < limit {
			s.Labels[name] = text
		}
	}
	if len(s.Labels) == 0 {
		return nil, nil
	}
	return s, nil
}

// labelText returns the text of a label's value, or a problem that names the label.
func labelText(name string, value any) (string, error) {
	text, err := textOf(reflect.ValueOf(value))
	switch {
	case err != nil:
		return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s %v", name, err)
	case text == "":
		return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s is missing", name)
	case stored.HasPlaceholder(text) || strings.Contains(text, "<nil>"):
		return "", onced.Problemf(onced.CodeInvalidRequest, "the value of the label %s is the placeholder %.40q", name, text)
	}
	return text, onced.CheckLabelValue(name, text)
}

var errLabelType = errors.New("is neither a string nor an integer")

// textOf returns the text of a string or an integer, or "" for nil.
func textOf(v reflect.Value) (string, error) {
	if !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		return "", nil
	}
	switch value := v.Interface().(type) {
	case json.Number:
		return textOfJSON([]byte(value))
	case json.RawMessage:
		return textOfJSON(value)
	case *big.Int:
		return value.String(), nil
	case encoding.TextMarshaler:
		if v.Kind() == reflect.Array { // a UUID
			return textOfID(value, v.IsZero())
		}
	}
	switch {
	case v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface:
		return textOf(v.Elem())
	case v.Kind() == reflect.String:
		return strings.Clone(v.String()), nil
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10), nil
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10), nil
	case v.Kind() != reflect.Float64 || v.Float() != math.Trunc(v.Float()):
		return "", errLabelType
	case math.Abs(v.Float()) >= 1<<53:
		return "", errors.New("is too large to be exact as a number; use a string")
	}
	return strconv.FormatInt(int64(v.Float()), 10), nil
}

func textOfJSON(value []byte) (string, error) {
	if len(value) == 0 {
		return "", nil
	}
	text, err := stored.DerivedLabel("", value)
	if err != nil {
		return "", errLabelType
	}
	return text, nil
}

// textOfID returns "" for the zero ID, which is what a missing field decodes to.
func textOfID(id encoding.TextMarshaler, zero bool) (string, error) {
	if zero {
		return "", nil
	}
	text, err := id.MarshalText()
	if err != nil {
		return "", fmt.Errorf("has no text: %w", err)
	}
	return string(text), nil
}

// guards are the guards of an operation. Each can be zero.
type guards struct{ oncePer, oneAtATime onced.Guard }

func (g guards) exist() bool { return g != guards{} }

// isPerAccount reports whether a guard counts only the operations of one account.
func (g guards) isPerAccount() bool {
	return g.oncePer.Label != "" && !g.oncePer.AcrossAccounts || g.oneAtATime.Label != "" && !g.oneAtATime.AcrossAccounts
}

// unnamed reports whether a guard has no name.
func (g guards) unnamed() bool { return g != g.named("?") }

// named returns g with a name for each guard that has none.
func (g guards) named(name string) guards {
	for _, guard := range []*onced.Guard{&g.oncePer, &g.oneAtATime} {
		if *guard != (onced.Guard{}) && guard.Name == "" {
			guard.Name = name
		}
	}
	return g
}

// check returns an error if the guards are invalid, whatever their values. It is not a Problem, because no request can
// correct it.
func (g guards) check() error {
	s := &onced.Subject{Labels: map[string]string{}, OncePer: g.oncePer, OneAtATime: g.oneAtATime}
	for _, guard := range s.Guards() {
		if guard.Label == "" {
			return errors.New(`a guard requires a Label, such as "order"`)
		}
		s.Labels[guard.Label] = "value"
	}
	if err := s.Validate(); err != nil {
		return errors.New(onced.AsProblem(err).Detail)
	}
	return nil
}

// This part gives the requests of Middleware their labels and guards.

// isGuarded reports whether a request has a guard, so that it must not pass without protection.
func (m *middleware) isGuarded(r *http.Request, next http.Handler) bool {
	return m.routes.find(r, next).isGuarded()
}

// hasGuard reports whether findSubject has found a guard or an order.
func (o *operation) hasGuard() bool { return o.subject.IsGuarded() || o.payment.isSet() }

// escapesGuard reports whether a request with a method that is not in Methods would get around a guard.
// If GET has an effect, so has HEAD, because routers send it to the same handler.
func (m *middleware) escapesGuard(r *http.Request, next http.Handler) bool {
	actsAsGet := r.Method == http.MethodHead && slices.Contains(m.Methods, http.MethodGet)
	hasEffect := actsAsGet || !isSafe(r.Method)
	switch {
	case m.Mode == Observe || !hasEffect:
		return false
	case m.Mode == Emergency:
		return m.routes.find(r, next).Pays.isSet()
	}
	return m.isGuarded(r, next)
}

// checkGetRoute warns once if the handler of a GET pattern has a guard, but runs unprotected. A middleware around a
// whole router sees no pattern yet, and passes GET requests on purpose.
func (m *middleware) checkGetRoute(r *http.Request, next http.Handler) {
	if !strings.HasPrefix(r.Pattern, "GET ") || !m.isGuarded(r, next) {
		return
	}
	m.warnOfGet.Do(func() {
		orDefaultLog(m.Logger).Warn("client: a GET route has Pays or a guard, but its requests run unprotected; "+
			"call Once in the handler, and move that option there", "pattern", r.Pattern)
	})
}

func isSafe(method string) bool {
	return slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace}, strings.ToUpper(method))
}

// findSubject determines the order, the labels, and the guards of the request.
func (o *operation) findSubject(next http.Handler, body []byte) (err error) {
	route := o.routes.find(o.r, next)
	o.listed = route.listed
	if err := o.routes.checkJoined(o.r, route, Route.isGuarded); err != nil {
		return err
	}
	if err := o.findPayment(route, body); err != nil || route.Labels == nil {
		return err
	}
	r := route.request
	g, err := o.namedGuards(route)
	if err != nil {
		return o.guardFailed(err)
	}
	if g.isPerAccount() && isLogin(o.id.Tenant, r) {
		return o.guardFailed(errors.New("the account is the header Authorization, so a new login could pay again; " +
			"return the ID of the customer, or set AcrossAccounts"))
	}
	labels, err := callRecovering(route.Labels, r, body)
	var problem *onced.Problem
	switch {
	case err != nil && !g.exist():
		o.Logger.Warn("client: an operation has no labels, because Options.Labels failed", "error", err)
		return nil
	case errors.As(err, &problem):
		return err
	case err != nil:
		return o.guardFailed(fmt.Errorf("the function Options.Labels failed: %w", err))
	}
	if err := labels.check(); err != nil {
		o.Logger.Warn("client: some results of Options.Labels are left out", "error", err)
	}
	limit := onced.MaxLabels
	if order := o.payment.subject(); order != nil {
		limit -= len(order.Labels)
	}
	o.subject, err = unescaped(labels, r).subject(g, limit)
	return err
}

// isLogin reports whether a tenant stands for the header Authorization, with or without its scheme.
func isLogin(tenant string, r *http.Request) bool {
	login := r.Header.Get("Authorization")
	_, token, _ := strings.Cut(login, " ")
	return login != "" && tenant == onced.TenantOf(login) || token != "" && tenant == onced.TenantOf(token)
}

// namedGuards returns the valid guards of a routed request.
func (m *middleware) namedGuards(route foundRoute) (guards, error) {
	g, r := route.guards(), route.request
	if g.unnamed() {
		name := templateOf(withExactPattern(r))
		if name == "" || !route.isWhole {
			return g, fmt.Errorf(`the pattern %q does not identify the route; give the guard a Name, such as "payment"`, r.Pattern)
		}
		if m.Scope != nil {
			name = strings.TrimSpace(m.Scope(r) + " " + name)
		}
		g = g.named(name)
	}
	return g, g.check()
}

// callRecovering is like callWithCopy. A panic is an error, because a label alone must not fail an operation, and a
// refusal must say that nothing has run.
func callRecovering[T any](option func(*http.Request) (T, error), r *http.Request, body []byte) (result T, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	return callWithCopy(option, r, body)
}

// orDefaultLog returns slog.Default if log discards everything. It is for mistakes that nobody could find otherwise.
func orDefaultLog(log *slog.Logger) *slog.Logger {
	if log.Handler() == slog.DiscardHandler {
		return slog.Default()
	}
	return log
}

// guardFailed logs why the service cannot apply a guard, and returns the problem for the client.
func (m *middleware) guardFailed(cause error) *onced.Problem {
	orDefaultLog(m.Logger).Error("client: the guard of a request cannot be applied", "error", cause)
	return onced.Problemf(onced.CodeUnavailable, "the guard of this route cannot be applied, so nothing was started; see the log of the service")
}

// checkOuterGuards returns an error if an outer middleware has reserved the same key without the request's guards.
func (o *operation) checkOuterGuards() error {
	if !o.hasGuard() || !isProtected(o.r, o.id) {
		return nil
	}
	outer := o.r.Context().Value(operationKey{}).(*operation)
	own, held := cmp.Or(o.subject, &onced.Subject{}), cmp.Or(outer.subject, &onced.Subject{})
	if !o.payment.isCoveredBy(outer.payment) || held.Contradicts(own) ||
		cmp.Or(own.OncePer, held.OncePer) != held.OncePer || cmp.Or(own.OneAtATime, held.OneAtATime) != held.OneAtATime {
		return o.guardFailed(errors.New("the request passes through the middleware twice, and the outer one lacks the guard; " +
			"use it only once, with Options.Routes"))
	}
	return nil
}

// reject sends an error for a request that has not run and has no record, so that a gateway or an outer middleware
// releases its key.
func (o *operation) reject(err error) {
	o.w.Header().Set(protect.OutcomeHeader, "not-executed")
	o.fail(err)
}

package client

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// This file gives the requests of Middleware their labels and guards.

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

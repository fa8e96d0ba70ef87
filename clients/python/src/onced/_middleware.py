"""What the middleware does in all frameworks."""

from __future__ import annotations

import contextlib
import functools
import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any
from urllib.parse import quote, unquote

from ._client import AsyncClient, Client
from ._declines import _declines, _marks, _only_mark, _passed_marks
from ._durations import _in_seconds, _seconds
from ._endpoints import _leads_to_hooks
from ._enums import _text_for
from ._errors import OncedError, _GuardInside, _Unprotected, _too_large, _unreadable_body
from ._fingerprint import _form_type, fingerprint
from ._hooks import _current, _install_hooks, _unhookable_frameworks
from ._keys import _account_name, _is_anonymous, _is_nobody, _plain_key, _text_of_id, parse_key
from ._labeling import _Labeler, _guarded_matches, _mount_of, _routes_of
from ._limits import CALL_TIMEOUT, NAVIGATION_WAIT
from ._lookups import _FoundResponses
from ._noorder import _find_without_order
from ._observe import _Observation, _Observer
from ._operation import Operation
from ._orders import _Order, _OrderPoller, _call_in_loop
from ._outage import _should_log
from ._pages import _is_navigation, _page
from ._patterns import _Patterns, _is_success
from ._policy import _check_payment_options, _middleware_policy
from ._problems import _problem_response
from ._recorder import _Recorder, _Reply, _misleads
from ._refusals import _own_error
from ._reports import _reports_of
from ._request import Request
from ._responses import _decode_response, _encode_response, _end_to_end, _markers, _readable, _values
from ._routes import _Route, _joined_calls, _segments, _update_routes, _without_suffix
from ._transport import _shorten
from ._unmatched import _note_protection


def current_operation() -> Operation | None:
    """Returns the operation whose handler calls this function, or None if the request is not protected.

    A handler can pass the key and the token of the operation on to other services.
    """
    operation = _current.get()
    return None if isinstance(operation, _Observation) else operation


# This ends the scope of the keys from a function. Otherwise, a client of another route could send one in a header, and
# block it.
_FUNCTION_SCOPE = "key:function"

_NO_ACCOUNT = ('account is %r; expected a function that returns the ID of a request\'s customer, or "shared" if all callers '
               'may get each other\'s responses. "shared" still finds the keys that were stored without account. A '
               "function hides them, so add it while no client is retrying")
_NO_HOOK = ("the middleware cannot see the exceptions that this version of %s handles, so a status such as 401 or 429 no "
            "longer frees a key, and its outcome is unknown. Upgrade onced, or use an earlier version of the framework. "
            "Until then, set the header Onced-Outcome: not-executed where nothing has happened.")


def _client_of(client: Any, nodes: Any, token: str | None, cluster_id: str | None, log: Any) -> Client:
    """Returns the client of a middleware, given its options."""
    if client is None:
        return Client(nodes, token, log=log, cluster_id=cluster_id)
    if not isinstance(client, (Client, AsyncClient)):
        raise ValueError(f"client is {client!r}; expected a Client, an AsyncClient, or a MemoryClient")
    if (nodes, token, cluster_id) != (None, None, None):
        raise ValueError("client cannot be used with nodes, token, or cluster_id; pass them to the client instead")
    return client._client if isinstance(client, AsyncClient) else client


class _Middleware:
    """Makes the protected requests of an application happen once. Times are in seconds, or texts such as "30s".

    protect: the requests that must happen once, such as "POST /charge" or "POST /accounts/{id}/*". {name} matches one
        segment of the path, and a final * the rest. Placeholders such as :id and <int:id> work too. All other requests
        pass through, and those that have a key are logged. The first element that matches applies. A Route gives
        one element its own labels, guards, or pays. An element without a method covers POST and PATCH. If a request
        has an Idempotency-Key, it also covers PUT and DELETE, but without key, labels, guards, pays, lookup, and steps.
        Such a request also matches with a final .json or .xml, and is refused if it joins calls with commas.
    mode: with "observe", every request passes as it would without the middleware, even if the cluster is down. The
        first one with each key is recorded, and the cluster counts the duplicates. "emergency" is the same, but a
        request with pays runs only if the lookup of its order says "unpaid" or "failed". The default is "protect".
    nodes: the URLs of the cluster's nodes. The default is ONCED_NODES, separated by commas, or http://127.0.0.1:8480.
    token: authenticates this service at the cluster. The default is ONCED_TOKEN.
    cluster_id: the ID of the only cluster to use, from onced status, even after a restore. The default is
        ONCED_CLUSTER_ID, or the cluster that most of the nodes belong to.
    account: is required. It is a function that returns the account of a Request, or None if the client is not logged
        in. It can be asynchronous, and must not trust the client. An account is a string, a number, a UUID, or another
        value whose text identifies it. With accounts, the token needs the role "gateway". With "shared" instead of a
        function, everybody who knows a key and sends the same request gets its response.
    key: a function that returns the ID of a Request's operation, such as lambda request: request.form().get("key") or
        lambda request: request.json()["id"]. It replaces the Idempotency-Key header, and can be asynchronous. An ID is
        a string, an integer, or a UUID. None and "" mean that the request has no key. These keys have their own scope.
    scope: a name that separates the keys of this service from those of others that use the same cluster.
    optional: passes requests without a key to the handler, without protection, unless their route has a guard.
    lease: how long a key stays reserved if this process fails.
    retention: how long a response is replayed.
    tombstone: how long after the retention a retry fails instead of running again. With 0 and a retention of at least
        24 hours, the same request fails until it is 30 days old.
    wait: how long a repeated request waits for the running one. At most 60. The default is 0, but 10 for a browser.
    timeout: after this time, an ASGI handler is canceled, and the lease of a WSGI handler is no longer renewed.
    on_lapse: what happens if the lease expires. With "hold", the operation never runs again. With "retry", the next
        request runs it again.
    max_request, max_response: the largest bodies, in bytes. A larger response is sent, but not stored.
    keep_headers: headers to replay that are left out by default: Set-Cookie, WWW-Authenticate, and Date.
    omit_response: stores only the status of a response, without its body and headers. The first client still gets all
        of it. A retry does not run, and gets response_not_kept. The results of steps are still stored.
    log: a logging.Logger. The default is the logger "onced".
    lookup: a function of a Question that says whether an operation with an unknown outcome has happened. It returns the
        response, such as {"status": 201, "body": charge} with optional "headers", or NOT_FOUND. It runs for duplicates
        and in the background, can be asynchronous, and requires timeout and lookup_name. With it, the lease of a WSGI
        handler is renewed until the handler ends.
    lookup_name: a name that all instances of this service share and that nothing else in the cluster uses.
    lookup_by_account: says that the lookup never finds the operation of another account.
    steps: says that the handlers have effects only in the steps of current_operation(). A retry then resumes them.
    on_unknown: a function that receives an UnknownOutcome in the background. It can be asynchronous.
    client: a Client or an AsyncClient instead of nodes, token, and cluster_id, such as a MemoryClient in a unit test.
    labels: a function that returns what a Request is about, such as lambda request: {"order": request.json()["order"]} or
        lambda request: request.path_params. It can be asynchronous. Operators search for these values.
    once_per: the name of a label or of a placeholder, or a Guard. It refuses a new key while another one with the same
        value is running, is unknown, or may have succeeded, and rejects a request without the value. Each element of
        protect has its own guard. A 4xx response lets another key run, unless it has Onced-Outcome: executed. With
        Onced-Outcome: declined, any response does.
    one_at_a_time: is like once_per, but refuses only while another key is running or unknown. wait applies to both.
    pays: a Pays, which says which order a request pays, and how to look it up. It is a guard, and requires timeout. With it,
        the lease of a WSGI handler is renewed until the handler ends.
    """

    _looks_up_in_thread = True  # see _Order

    def __init__(self, app, protect, *, nodes=None, token=None, account=None, scope="", optional=False, lease=30,
                 retention=24 * 3600, tombstone=0, wait=None, timeout=None, on_lapse="hold", max_request=1 << 20,
                 max_response=1 << 20, keep_headers=(), log=None, cluster_id=None, mode="protect", key=None,
                 lookup=None, lookup_name=None, lookup_by_account=False, steps=False, on_unknown=None, client=None,
                 labels=None, once_per=None, one_at_a_time=None, omit_response=False, pays=None):
        for name, value in ("protect", protect), ("keep_headers", keep_headers):
            if isinstance(value, str):
                raise ValueError(f"{name} is {value!r}; expected a list")
        if not isinstance(omit_response, bool):
            raise ValueError(f"omit_response is {omit_response!r}; expected True or False")
        if omit_response and keep_headers:
            raise ValueError("keep_headers has no effect with omit_response, which stores no headers; remove one of them")
        if on_lapse not in ("hold", "retry"):
            raise ValueError(f'on_lapse is {on_lapse!r}; expected "hold" or "retry"')
        if mode not in ("protect", "observe", "emergency"):
            raise ValueError(f'mode is {mode!r}; expected "protect", "observe", or "emergency"')
        if account != "shared" and not callable(account):
            raise ValueError(_NO_ACCOUNT % (account,))
        if key is not None and not callable(key):
            raise ValueError(f"key is {key!r}; expected a function of the request")
        guard_scope = scope or ""  # The name of a guard does not depend on where the keys come from.
        wait, timeout = _seconds("wait", wait), _seconds("timeout", timeout)
        self.key, self.navigation_wait = key, NAVIGATION_WAIT if wait is None else wait
        self.mode, self.observes = mode, mode != "protect"
        account = None if account == "shared" else account
        self.app, self.client = app, _client_of(client, nodes, token, cluster_id, log)
        self.log = log or self.client.log
        self.scope_prefix = f"{scope} " if scope else ""
        if key:
            scope = f"{_text_for('scope', scope, format, self.log)} {_FUNCTION_SCOPE}" if scope else _FUNCTION_SCOPE
        self.account, self.scope, self.optional = account, scope, optional
        self.routes = _routes_of(protect, guard_scope, self.log, labels=labels, once_per=once_per,
                                 one_at_a_time=one_at_a_time, pays=pays)
        self.updates = _update_routes(self.routes)
        payments = [route.labeler.pays for route in self.routes if route.labeler and route.labeler.pays]
        if payments:
            _check_payment_options(timeout, on_lapse)
        self.has_guards = any(route.is_guarded() for route in self.routes)
        self._patterns = _Patterns(app, self.routes, self.client, self.log)
        self._leads_to_hooks = functools.cache(lambda: _leads_to_hooks(self.app))  # The application can load late.
        self.wait, self.timeout, self.max_request, self.max_response = wait or 0, timeout, max_request, max_response
        self.options = _in_seconds({"lease": lease, "retention": retention, "tombstone": tombstone, "on_lapse": on_lapse})
        self.not_replayed = {"set-cookie", "www-authenticate", "date"} - {name.lower() for name in keep_headers}
        self.omit_response = omit_response
        found_responses = _FoundResponses(max_response, frozenset(self.not_replayed), omit_response)
        self.policy = _middleware_policy(
            self.client, scope or "", found_responses, observes=self.observes,
            on_lapse=on_lapse, timeout=timeout, lookup=lookup, lookup_name=lookup_name, by_account=lookup_by_account,
            steps=steps, on_unknown=on_unknown)
        self.pollers = [self.policy.lookup] if self.policy.lookup else []
        named = [] if self.observes else [each for each in payments if each.lookup_name]
        kinds = [(each.lookup_name, each.name, each.lookup) for each in named]
        self.pollers += [_OrderPoller(self.client, named[i], self._run_lookup) for i, kind in enumerate(kinds)
                         if kind not in kinds[:i]]

    def close(self) -> None:
        """Stops the lookups in the background, and frees their name. A process does not have to call it before it ends."""
        for poller in self.pollers:
            poller.close()

    def route(self, request: Request, *aliases: str) -> _Route | None:
        """Returns the element of protect that matches a request, or None.

        Some frameworks include the root in the path, ignore double slashes, or use a method that a header names. A
        request is protected if any of these readings matches. aliases are other paths of the same handler.
        """
        for poller in self.pollers:  # The server may have forked this process.
            poller.use()
        self._patterns.check(request)
        keys = _values(request.headers, "idempotency-key")
        may_pass = not self.key and (self.optional and not keys or self.is_inside(keys, self.scope))
        if may_pass and not keys and not self.has_guards:
            return None
        roots = "", request.root, _mount_of(request) if self.has_guards else ""
        paths = [root + path for path in (*aliases, request.path) for root in roots]
        methods = {request.method.upper()}
        for name in "x-http-method-override", "x-http-method", "x-method-override":
            methods.update(value.strip().upper() for value in _values(request.headers, name))
        route = self.match(request, self.routes, methods, paths)
        if keys and not route:
            route = self.match_with_key(request, methods, paths)
        if route in self.updates:
            may_pass = self.is_inside(keys, self.scope_of(route))
        if not route or may_pass and not route.is_guarded():
            return None
        request.route = route
        request._key_function = None if route in self.updates else self.key
        _note_protection()
        return route

    def match(self, request: Request, routes: list[_Route], methods: set[str], paths: list[str]) -> _Route | None:
        """Returns the first route for any of the methods and paths. One with a guard has precedence."""
        request.paths = tuple(dict.fromkeys(paths))
        split = [_segments(path) for path in request.paths]
        guarded = _guarded_matches(routes, methods, split) if self.has_guards else ()
        request.is_ambiguous = any(other.labeler.guards != guarded[0].labeler.guards
                                   or other.labeler.pays != guarded[0].labeler.pays for other in guarded[1:])
        matches = (r for r in routes if not methods.isdisjoint(r.methods) and any(map(r.matches, split)))
        return guarded[0] if guarded else next(matches, None)

    def match_with_key(self, request: Request, methods: set[str], paths: list[str]) -> _Route | None:
        """Returns the route that covers a request only because it has an Idempotency-Key."""
        routes = self.routes + self.updates
        plain = [_without_suffix(path) for path in paths]
        route = self.match(request, self.updates, methods, paths) or self.match(request, routes, methods, plain)
        if route or current_operation() or request.header("Onced-Token"):  # The last two protect joined calls as a whole.
            return route
        request._is_joined = True
        return self.match(request, routes, methods, _joined_calls(paths + plain))

    def scope_of(self, route: _Route) -> str:
        """Some clients reuse the key of a POST for a PUT or a DELETE, so those have their own scopes."""
        if route not in self.updates:
            return self.scope
        return self.scope_prefix + "method:" + min(route.methods)

    def is_inside(self, keys: list[str], scope: str) -> bool:
        """Reports whether an outer middleware runs this request with the same record, which this one would wait for."""
        outer = current_operation()
        return bool(outer and outer.outcome is None and keys == [outer.key] and outer.target["scope"] == scope
                    and (outer.target["account"] is None) == (not self.account))

    def identify(self, request: Request) -> Any:
        """Returns the result of the account function, which can be awaitable."""
        if request._is_joined:
            raise OncedError("invalid_request", "nothing was started, because the path is ambiguous: it joins several "
                             "calls with commas; send each call in its own request")
        if len(request.body) > self.max_request:
            raise _too_large(self.max_request)
        return self.account(request) if self.account else None

    def admit(self, request: Request) -> Any:
        """Calls the key, account, labels, and order functions, and returns the account. An optional key comes first,
        because a request without one needs no account."""
        if request._key_function and self.optional:
            self.find_key(request)
        account = self.find_account(request)
        if request._key_function:
            name = self.check_account(account) if self.account else None
            if not self.optional:
                self.find_key(request)
            self.pass_if_inside(request, name)
        if labeler := self.labeler_of(request, account):
            found = {}
            with labeler.calling():
                found = labeler.check(labeler.function and self.call_with_body(labeler.function, request))
            request.label_fields = labeler.fields(request, found)
            if labeler.pays:
                self.find_order(request)
        return account

    def find_order(self, request: Request) -> None:
        labeler = request.route.labeler
        with labeler.finding_order():
            order = self.call_with_body(labeler.order_function, request)
        self._use_order(request, order)

    def _use_order(self, request: Request, order: Any) -> None:
        in_thread = self._looks_up_in_thread or self.mode == "observe"
        try:
            request._order = _Order(request.route.labeler.pays, order, in_thread, self._run_lookup)
        except OncedError as error:
            if self.observes:  # There is nothing to replay.
                raise
            request._no_order = error

    def _run_lookup(self, call: Callable[[], Any], limit: float) -> Any:
        """Calls the lookup of an order with what the framework's code needs."""
        return _call_in_loop(call, limit)

    def labeler_of(self, request: Request, account: Any) -> _Labeler | None:
        """Returns what determines the labels of a request. Errors about its account and its key come first."""
        labeler = request.route and request.route.labeler
        if labeler and not self.observes:
            labeler.check_gateway(request)
        if labeler and not self.key:
            keys = _values(request.headers, "idempotency-key")
            if self.is_inside(keys, self.scope):
                self.pass_inside(request)
            if self.account:
                self.check_account(account)
            parse_key(keys)
        if labeler:
            labeler.check_request(request, account)
        return labeler

    def find_account(self, request: Request) -> Any:
        return self.identify(request)

    def find_key(self, request: Request) -> None:
        with self.finding_key(request):
            self.use_key(request, self.call_with_body(self.key, request))

    def call_with_body(self, function: Callable, request: Request) -> Any:
        """Calls a function that can read the body, and can be asynchronous."""
        return _call_in_loop(lambda: function(request), CALL_TIMEOUT)

    @contextlib.contextmanager
    def finding_key(self, request: Request) -> Iterator[None]:
        """Surrounds the key function. It must not see a part of a body, in which the key could be missing."""
        if len(request.body) > self.max_request:
            raise _too_large(self.max_request)
        try:
            yield
        except (OncedError, _Unprotected):
            raise
        except json.JSONDecodeError as error:
            raise _unreadable_body() from error
        except Exception as error:
            self.log.exception("a request was refused, because the key function failed")
            raise OncedError("unavailable", "the idempotency key could not be determined, so nothing was started",
                             retry_after=1) from error

    def use_key(self, request: Request, found: Any) -> None:
        """Sets the key of a request, given the result of the key function."""
        if found is not None and found != "":
            request.key = _plain_key(_text_of_id(found))
        elif self.optional and not request.route.is_guarded():
            raise _Unprotected
        else:
            raise OncedError("idempotency_key_required",
                             "the request lacks the ID that this service uses as its idempotency key")

    def pass_if_inside(self, request: Request, account: str | None) -> None:
        """Is like is_inside, for a key from a function."""
        outer, target = current_operation(), {"scope": self.scope, "account": account}
        if outer and outer.outcome is None and (outer.key, outer.target) == (request.key, target):
            self.pass_inside(request)

    def pass_inside(self, request: Request) -> None:
        """Leaves a request to the outer middleware that has reserved its key, unless that would bypass a guard."""
        if self.observes or not request.route.is_guarded():
            raise _Unprotected
        labeler, outer = request.route.labeler, current_operation().options
        if (all(outer.get(option) == vars(guard) for option, guard in labeler.guards.items())
                and (not labeler.pays or labeler.pays.name == outer.get("pays", {}).get("name"))):
            raise _Unprotected
        self.log.error("a request was refused, because an outer middleware has reserved its key without the guard of %r; "
                       "give it the same guard, or remove the route from it", request.route.text)
        raise _GuardInside("unavailable", "the guard could not be checked, so nothing was started", retry_after=1)

    def check_account(self, account: Any) -> str:
        """Returns the name of the account that the account function has returned."""
        try:
            if not _is_nobody(account):
                return _account_name(account, self.log)
        except TypeError as error:
            self.log.error("a request was refused, because the account function is wrong: %s", error)
            raise OncedError("unavailable", "the account could not be determined, so nothing was started",
                             retry_after=1) from error
        if _is_anonymous(account):
            self.log.error("a request was refused, because the account function returned an anonymous user (%s); "
                           "return the user's ID, or None", account.__class__.__name__)
        raise OncedError("unauthenticated", "the request does not belong to an account")

    def prepare(self, route: _Route, request: Request, account: Any) -> Operation:
        """Performs step 1."""
        account = self.check_account(account) if self.account else None
        key = request.key or parse_key(_values(request.headers, "idempotency-key"))
        path = request.root + request.path
        path = request.raw_path if unquote(request.raw_path) == path else quote(path, safe="/$&+,:;=@!'()*[]")
        digest = functools.partial(fingerprint, request.method, path, request.query, body=request.body)
        corrected = digest(request.headers)
        is_form = _form_type(_values(request.headers, "content-type"))
        tagged = digest(request.headers, sort_form=True) if is_form else corrected
        outer = current_operation()
        request.passes_mark = bool(outer and outer.options.keys() & {"labels", "pays"} or _values(request.headers, "onced-token"))
        observing = {"observe_guards": True} if self.observes and route.is_guarded() else {}
        policy = replace(self.policy, order=request._order) if request._order else self.policy
        if route in self.updates:  # The lookup and the steps describe the POST.
            policy = replace(policy, lookup=None, steps=False)
        operation = policy.operation(self.client, key, self.scope_of(route), account, {
            **self.options, **(request.label_fields or {}), **observing,
            "route": _shorten(f"{request.method} {route.path}", 256),
            "request": _shorten(f"{request.method} {path}", 1024),
            "fingerprint": digest([*request.headers, *request.repeated]) if request.repeated else corrected},
            corrected, tagged)
        operation.watch.leads_to_hooks = self._leads_to_hooks
        return operation

    def begin(self, route: _Route, request: Request, account: Any, _prepared: Operation | None = None) -> Operation | _Reply:
        """Performs steps 1 and 2. Returns the operation if its handler must run now, else the reply to the client."""
        try:
            operation = _prepared or self.prepare(route, request, account)
        except OncedError as error:
            return self.refuse(error, request=request)
        if isinstance(outer := _current.get(), _Observation):
            outer.step_aside(operation)
        wait = self._wait_of(request)
        try:
            stored = _find_without_order(operation, wait, request._no_order) if request._no_order else operation.reserve(wait)
        except OncedError as error:
            return self.refuse_reserve(error, request)
        operation.watch.hooked = _install_hooks()
        return self.replay(stored, request) if stored else self.confirm(operation, request)

    def _wait_of(self, request: Request) -> float:
        return self.navigation_wait if _is_navigation(request) else self.wait

    def confirm(self, operation: Operation, request: Request | None = None, deadline: float = 0) -> Operation | _Reply:
        """Makes sure that the reservation is recent enough to start the handler."""
        try:
            operation.confirm(deadline)
            return operation
        except OncedError as error:
            return self.refuse_reserve(error, request)

    def refuse_reserve(self, error: OncedError, request: Request | None = None) -> _Reply:
        """Hides problems between this service and its cluster, because clients cannot do anything about them."""
        if error.code in ("unauthenticated", "forbidden", "unavailable"):
            if _should_log(error):
                self.log.error("a request was refused, because its key could not be reserved: %s", error)
            error = OncedError("unavailable", "the idempotency key could not be reserved, so nothing was started",
                               retry_after=error.retry_after or 1)
        return self.refuse(error, request=request)

    def ending(self, recorder: _Recorder, request: Request) -> tuple[str, dict | None, str]:
        """Returns the outcome of a response that has ended, the response as it is stored, and the reason."""
        outcome, reason = recorder.outcome()
        for framework in _unhookable_frameworks():
            _reports_of(self.client).warn(self.log, "hook", framework, _NO_HOOK)
        if _is_success(recorder.status):
            self._patterns.confirm(request.route)
        stored = None
        if outcome == "executed" or outcome == "not-executed" and recorder.status in (307, 308):
            replayed = [line for line in _end_to_end(recorder.headers) if line[0].lower() not in self.not_replayed]
            if outcome == "executed" and (request.route.labeler or _passed_marks(request, recorder.status, recorder.headers)
                                          or _values(recorder.headers, "onced-outcome") == ["declined"]):
                replayed += _marks(recorder.headers)
            stored = _encode_response(recorder.status, replayed, recorder.kept())
            if self.omit_response and outcome == "executed":
                stored = _only_mark(stored)
            elif self.omit_response:  # A retry must still learn where to repeat its request.
                stored = _encode_response(recorder.status, [line for line in replayed if line[0].lower() == "location"], b"")
        return outcome, stored, reason

    def observer(self) -> _Observer:
        """Returns the state that the mode "observe" needs. Call it through _shared."""
        return _Observer(self)

    def end(self, operation: Operation, recorder: _Recorder, request: Request, _ending: tuple | None = None) -> _Reply:
        """Performs step 4 after the response has ended. Returns the reply, or the rest of one that is streamed."""
        outcome, stored, reason = _ending or self.ending(recorder, request)
        if outcome == "not-executed" and operation.has_lookup and recorder.may_follow_effect():
            operation.end(*operation.look_up())  # The client still gets the response of the handler.
        else:
            operation.end(outcome, stored, reason)
        operation.record_or_continue()
        if operation.stopped:
            reply = self.refuse(operation.stopped, request=request)
        elif operation.other:
            reply = self.replay(operation.other, request)
        elif (outcome != "unknown" and not operation.recorded
              or _misleads(recorder.status, outcome, operation.follows_another())):
            reply = self.outcome_unknown(not operation.recorded or operation.can_change(), request)
        else:
            return recorder.reply(request)
        if recorder.streaming:  # The client must not take the response for complete.
            raise OncedError("outcome_unknown", "the end of a streamed response could not be recorded")
        return reply

    def refuse_stopped(self, recorder: _Recorder, request: Request, error: BaseException) -> _Reply | None:
        """Returns the reply in place of a handler's exception, if a step has stopped the operation."""
        stopped = recorder.operation.stopped
        if not stopped or recorder.streaming or not isinstance(error, Exception):
            return None
        if error is not stopped:
            self.log.error("a handler with steps failed", exc_info=error)
        return self.refuse(stopped, request=request)

    def outcome_unknown(self, can_change, request: Request | None = None) -> _Reply:
        """Returns the reply to the first client of an operation whose response is not stored."""
        error = OncedError("outcome_unknown", "This operation may have happened. Do not repeat it until it has been "
                           "checked.", retry="stop")
        if can_change:
            error = OncedError("outcome_unknown", "This operation may have happened. It does not run again until its "
                               "outcome is known.", retry_after=1)
        error.status = 504
        return self.refuse(error, _markers(False), request)

    def replay(self, stored: dict, request: Request) -> _Reply:
        """Returns the reply for an operation that is done, given the node's response to the reserve."""
        status, headers, body = _decode_response(stored["response"])
        markers = _markers(True, stored.get("expires_at"))
        marks = _passed_marks(request, status, headers)
        # The status of these errors is 409, but the operation is done.
        done = [("onced-outcome", "executed")] if request.passes_mark and not _declines(stored["response"]) else []
        if body is None:
            error = OncedError("response_not_kept", f"the operation is done (status {status}), but its response was "
                               "not kept; do not send the request again")
            return self.refuse(error, markers + done, request)
        headers = [header for header in _end_to_end(headers) if header[0].lower() not in self.not_replayed]
        try:
            headers, body = _readable(headers, body, request.header("Accept-Encoding"))
        except ValueError as cause:
            error = OncedError("response_not_kept", f"the operation is done (status {status}), but {cause}")
            return self.refuse(error, markers + done, request)
        return _Reply(status, headers + markers + marks, body)

    def refuse(self, error: OncedError, markers=(), request: Request | None = None) -> _Reply:
        """Returns an error as application/problem+json (RFC 9457) or, for a browser, as a page."""
        headers, body = _problem_response(error, markers)
        if request and _is_navigation(request):
            return _Reply(error.status, [("content-type", "text/html; charset=utf-8"), *headers[1:]], _page(error, request))
        return _Reply(error.status, headers, body)


@contextlib.contextmanager
def _running(operation):
    """Makes an operation available to its handler. If the handler raises an exception, the outcome is recorded."""
    _current.set(operation)
    try:
        yield
    except BaseException as error:
        own = _own_error(operation, error)
        operation.fail(own)
        if own is error:
            raise
        raise own from error
    finally:
        _current.set(None)

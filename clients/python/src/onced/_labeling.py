"""The labels, guards, and orders of a middleware's routes."""

from __future__ import annotations

import contextlib
import json
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ._enums import _text_for
from ._errors import OncedError, _GuardInside
from ._labels import Guard, _guard_of, _invalid_label, _label_fields, _named_guards
from ._orders import Pays, _MAX_ORDER_PARTS, _check_pays, _invalid_order, _parts_of
from ._request import Request
from ._responses import _values
from ._routes import _Route, _segments


@dataclass(frozen=True)
class Route:
    """An element of protect with its own labels, guards, or pays. Each option that is set replaces that of the middleware.

        protect=["POST /orders", onced.Route("POST /orders/{order}/ship", once_per="order")]

    The label of a guard is the placeholder with its name, unless labels returns it. If the handler reads a number or a
    UUID, write {order:int} or {order:uuid}, so that 7 and 007 are the same order.
    """

    match: str
    labels: Callable[[Any], Any] | None = None
    once_per: str | Guard | None = None
    one_at_a_time: str | Guard | None = None
    pays: Pays | None = None


class _Labeler:
    """Determines the labels and the orders of the requests of one route."""

    def __init__(self, route: _Route, scope: str, options: Mapping[str, Any], log: logging.Logger) -> None:
        self.function, self.log = options["labels"], log
        if self.function is not None and not callable(self.function):
            raise ValueError(f"labels is {self.function!r}; expected a function of the request that returns a dictionary")
        guards = [guard for option in ("once_per", "one_at_a_time") if (guard := _guard_of(option, options[option]))]
        self.unnamed = route if any(not guard.name for guard in guards) else None
        is_vague = route.can_be_several({guard.label for guard in guards})
        default = None if is_vague else f"{_text_for('scope', scope, format, log)} {route.template()}".lstrip()
        self.guards = _named_guards(options, default, "the pattern can match several routes, such as a payment and its refund")
        for option, guard in self.guards.items():
            if not self.function and guard.label not in route.placeholders():
                raise ValueError(f"{option} needs the label {guard.label!r}; add the placeholder {{{guard.label}}}, or set "
                                 "labels. To guard only some routes, put onced.Route(match, ...) in protect for those")
        self.pays: Pays | None = options["pays"]
        _check_pays(self.pays)
        self.order_function = self.pays and _order_function(self.pays.order, route)

    @contextlib.contextmanager
    def calling(self) -> Iterator[None]:
        """Surrounds the function. Its errors stop only a request that has a guard."""
        try:
            yield
        except Exception as error:
            is_lacking = _is_lacking(error)
            if not is_lacking:
                self.log.exception("the labels function failed")
            if self.guards and is_lacking:
                self.log.info("a request was refused, because the labels function raised %r", error)
                names = " or ".join(dict.fromkeys(guard.label for guard in self.guards.values()))
                raise _invalid_label(names, "missing, or the request cannot be parsed") from error
            if self.guards:
                raise OncedError("unavailable", "the labels could not be determined, so nothing was started",
                                 retry_after=1) from error

    @contextlib.contextmanager
    def finding_order(self) -> Iterator[None]:
        """Surrounds order_function."""
        try:
            yield
        except Exception as error:
            if _is_lacking(error):
                self.log.info("a request was refused, because the order function raised %r", error)
                raise _invalid_order("missing, or the request cannot be parsed") from error
            self.log.exception("the order function failed")
            raise OncedError("unavailable", "the order could not be determined, so nothing was started",
                             retry_after=1) from error

    def check_gateway(self, request: Request) -> None:
        """Refuses a request whose order a gateway holds, because it would wait for itself."""
        if self.pays and self.pays.name in _values(request.headers, "onced-pays"):
            mistake = "both the gateway and the middleware have pays for this request; remove it from one of them"
            self.log.error("a request was refused, because %s", mistake)
            raise _GuardInside("unavailable", mistake, retry_after=1)

    def check(self, found: Any) -> Mapping[Any, Any]:
        """Returns the labels, given the result of the function."""
        if found is not None and not isinstance(found, Mapping):
            raise TypeError(f"the labels function returned a {type(found).__name__}; expected a dictionary")
        return found or {}

    def check_request(self, request: Request, account: Any) -> None:
        """Refuses a request for which a guard would count the wrong operations."""
        login = request.header("authorization")
        is_login = login and account in (login, login.partition(" ")[2])
        if is_login and not all(guard.across_accounts for guard in self.guards.values()):
            mistake = ("its account is the header Authorization, so a new login could pay again; return the ID of the "
                       "customer, or give the guard across_accounts=True")
        elif self.unnamed and _is_relative(self.unnamed, request):
            mistake = (f"{self.unnamed.text!r} lacks the path at which the application is mounted, so another one can have the "
                       'same pattern; give the guard a name, as in onced.Guard("order", name="payment")')
        else:
            return
        self.log.error("a request was refused, because %s", mistake)
        raise OncedError("unavailable", "the guard of this route cannot be applied, so nothing was started", retry_after=1)

    def fields(self, request: Request, found: Mapping[Any, Any]) -> dict[str, Any]:
        """Returns the fields of the reserve."""
        if request.is_ambiguous:
            raise OncedError("invalid_request", "nothing was started, because the request names several methods that have "
                             "different guards; send it without the header that overrides its method")
        parameters = request.path_params
        from_path = {guard.label: parameters.get(guard.label) for guard in self.guards.values()}
        return _label_fields({**from_path, **found}, self.guards, self.log)


def _is_lacking(error: Exception) -> bool:
    """Reports whether a function has failed because its request lacks a value."""
    return (isinstance(error, (LookupError, json.JSONDecodeError, UnicodeDecodeError))
            or isinstance(error, OncedError) and error.code == "idempotency_key_invalid")


def _order_function(order: Any, route: _Route) -> Any:
    """Returns the function of a request for the order in pays."""
    if callable(order):
        return order
    names = _parts_of(order)
    if not 0 < len(names) <= _MAX_ORDER_PARTS or any(name not in list(route.placeholders()) for name in names):
        raise ValueError(f"the order in pays is {order!r}; expected a function of the request, or the names of 1 to "
                         f"{_MAX_ORDER_PARTS} placeholders of the pattern. If only some routes pay, put "
                         "onced.Route(match, pays=...) in protect for those")
    if isinstance(order, str):
        return lambda request: request.path_params[order]
    return lambda request: [request.path_params[name] for name in names]


def _mount_of(request: Request) -> str:
    """Returns the part of the root that can distinguish applications of one service. Starlette tells it from the prefix of a
    proxy, and WSGI does not. A process has only one application of Django."""
    context = request.context if isinstance(request.context, dict) else {}
    return request.root.removeprefix("" if "wsgi.version" in context else context.get("app_root_path", request.root))


def _is_relative(route: _Route, request: Request) -> bool:
    """Reports whether a route matches a request only without the path at which its application is mounted."""
    mount = _mount_of(request)
    return bool(mount) and not any(route.matches(_segments(root + request.path)) for root in (mount, request.root))


def _routes_of(protect: Iterable[str | Route], scope: str, log: logging.Logger, **defaults: Any) -> list[_Route]:
    """Returns the routes of a middleware. defaults has its options labels, once_per, one_at_a_time, and pays."""
    routes: list[_Route] = []
    for element in protect:
        own = vars(element) if isinstance(element, Route) else {}
        options = {name: value if own.get(name) is None else own[name] for name, value in defaults.items()}
        route = _Route(element.match if isinstance(element, Route) else element)
        try:
            if any(value is not None for value in options.values()):
                route.labeler = _Labeler(route, scope, options, log)
            earlier = next((other for other in routes if other.covers(route)), None) if options != defaults else None
            if earlier:
                raise ValueError(f"{earlier.text!r} comes first and gets its requests, so its labels and guards would have "
                                 "no effect; move it up")
        except ValueError as error:
            raise ValueError(f"cannot protect {route.text!r}; {error}") from None
        routes.append(route)
    return routes


def _guarded_matches(routes: list[_Route], methods: Iterable[str], paths: list[tuple[str, ...]]) -> list[_Route]:
    """Returns the guarded routes that get a request in some reading of it, at most one for each method."""
    found = []
    for method in sorted(methods):
        firsts = (next((route for route in routes if method in route.methods and route.matches(path)), None)
                  for path in paths)
        found += [route for route in firsts if route and route.is_guarded()][:1]
    return list(dict.fromkeys(found))

"""Lists the routes of an application. Whatever cannot be listed counts as a route that can match anything."""

from __future__ import annotations

import fnmatch
import glob
import inspect
import re
import sys
from collections.abc import Iterable, Iterator
from typing import Any

from ._routes import _Route, _segments

# In the path of an _Endpoint, these stand for some text in one segment, and for anything from here on.
_SOME_TEXT, _ANY_REST = "\0", "\1"

_PATH_PARAMETER = re.compile(r"\{\w+(?::(?:str|int|float|uuid))?\}|<(?:(?:string|int|float|uuid|any)(?:\([^/]*?\))?:)?\w+>")
_REGEX_TEXT = re.compile(r"(?<!\\)(?:\[\^/[^\]]*\]|\[(?:[\w.@+-]|\\[dw.-])+\]|\\[dw])(?:\+|\{[1-9][\d,]*\})?")
_REGEX_CHOICE = re.compile(r"\((?:\?P<\w+>|\?:)?[\w-]+(?:\|[\w-]+)+\)")
_REGEX_GROUP = re.compile(r"\((?:\?P<\w+>|\?:|(?!\?))([^()|]*)\)(?![?*+{])")
_REGEX_LITERAL = re.compile(r"(?:(?:\\\W|[^\\.^$*+?{}\[\]()|])(?![?*+{]))*")


class _Endpoint:
    """A route of the application. Without methods, it accepts all."""

    def __init__(self, path: str, methods: Iterable[str] | None = None) -> None:
        known, rest, _ = path.partition(_ANY_REST)
        self.is_open, self.methods = bool(rest), {method.upper() for method in methods or ()}
        self.segments = list(_segments(known.rpartition("/")[0] if rest else known))

    def overlaps(self, route: _Route, root: int) -> bool:
        """Reports whether a request can match both this route and a pattern that starts with root other segments."""
        own, other = [_SOME_TEXT] * root + self.segments, route.segments
        if self.methods and self.methods.isdisjoint(route.methods):
            return False
        if len(own) < len(other) and not self.is_open or len(other) < len(own) and not route.rest:
            return False
        return all(literal is None or fnmatch.fnmatchcase(literal, glob.escape(segment).replace(_SOME_TEXT, "*"))
                   for segment, literal in zip(own, other))


_ANY_ENDPOINT = _Endpoint(_ANY_REST)


def _endpoints_of(app: Any, context: Any) -> list[_Endpoint] | None:
    """Returns the routes behind a middleware, or None if Django has not loaded them yet. context is that of a request."""
    if hasattr(context, "path_info"):  # Django is about to import its routes in this thread.
        return [_ANY_ENDPOINT] if getattr(context, "urlconf", None) else list(_django_endpoints(""))
    app = _inner_app(app)
    return None if _is_django(app) and not _has_django_routes() else list(_app_endpoints(app, ""))


def _is_a(value: Any, module: str, name: str) -> bool:
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def _is_django(app: Any) -> bool:
    return _is_a(app, "django.core.handlers.base", "BaseHandler")


def _has_django_routes() -> bool:
    return "url_patterns" in vars(sys.modules["django.urls"].get_resolver())


def _inner_app(app: Any) -> Any:
    """Returns the application inside other middleware, or None if that middleware may choose between several."""
    for _ in range(50):  # An object can refer to itself.
        if inspect.ismethod(app) and _is_a(app.__self__, "flask", "Flask"):
            return app.__self__ if app.__name__ == "wsgi_app" else None
        if inspect.ismethod(app) and _is_a(app.__self__, "starlette.routing", "Router"):
            return app.__self__
        if app is None or _is_django(app) or _is_a(app, "starlette.routing", "Router"):
            return app
        if _is_a(app, "starlette.applications", "Starlette"):
            return app.router
        inner = next((getattr(app, name) for name in ("wsgi_app", "app", "application") if hasattr(app, name)), None)
        is_known = hasattr(app, "_patterns") or any(  # a middleware of onced, or a class of a framework
            kind.__module__.partition(".")[0] in ("starlette", "fastapi", "flask") for kind in type(app).__mro__)
        others = [value for value in getattr(app, "__dict__", {}).values() if value is not inner]
        app = inner if is_known or not _has_callable(others) else None
    return None


def _leads_to_hooks(app: Any) -> bool:
    """Reports whether the only application inside other middleware is of a framework that has hooks."""
    try:
        return _inner_app(app) is not None
    except Exception:  # A proxy can refuse to show its attributes.
        return False


def _has_callable(value: Any) -> bool:
    if isinstance(value, (dict, list, tuple)):
        return any(map(_has_callable, value.values() if isinstance(value, dict) else value))
    return callable(value)


def _app_endpoints(app: Any, prefix: str) -> Iterator[_Endpoint]:
    if _is_a(app, "flask", "Flask"):
        yield from (_Endpoint(prefix + _path_of_template(rule.rule), rule.methods) for rule in app.url_map.iter_rules())
    elif _is_a(app, "starlette.routing", "Router") and app.default == app.not_found:
        yield from _starlette_endpoints(app, prefix)
    elif _is_django(app) and _has_django_routes():
        yield from _django_endpoints(prefix)
    else:
        yield _Endpoint(f"{prefix}/{_ANY_REST}")


def _path_of_template(template: str) -> str:
    """Converts a path of Starlette or Flask. Other converters than the usual ones can match a slash."""
    return re.sub("[{<].*", _ANY_REST, _PATH_PARAMETER.sub(_SOME_TEXT, template))


def _starlette_endpoints(router: Any, prefix: str) -> Iterator[_Endpoint]:
    flatten = getattr(sys.modules.get("fastapi.routing"), "iter_route_contexts", iter)  # for included routers
    for route in flatten(router.routes):
        original = getattr(route, "original_route", route)
        path = prefix + _path_of_template(getattr(route, "path", None) or "")
        if _is_a(original, "starlette.routing", "Route"):
            yield _Endpoint(path, route.methods)
        elif _is_a(original, "starlette.routing", "Mount") or _is_a(original, "starlette.routing", "Host"):
            if not _is_a(route.app, "starlette.staticfiles", "StaticFiles"):
                yield from _app_endpoints(_inner_app(route.app), path)
        elif not _is_a(original, "starlette.routing", "WebSocketRoute"):
            yield _Endpoint(f"{prefix}/{_ANY_REST}")


def _django_endpoints(prefix: str) -> Iterator[_Endpoint]:
    if sum(name.endswith(("URLCONF", "HOSTCONF")) for name in dir(sys.modules["django.conf"].settings)) > 1:
        yield _Endpoint(f"{prefix}/{_ANY_REST}")  # Some requests have other routes, such as those of a tenant.
    else:
        yield from _included_endpoints(sys.modules["django.urls"].get_resolver(), f"{prefix}/")


def _included_endpoints(resolver: Any, prefix: str) -> Iterator[_Endpoint]:
    for entry in resolver.url_patterns:
        pattern, is_view = entry.pattern, not hasattr(entry, "url_patterns")
        if hasattr(pattern, "language_prefix"):
            paths = ["", f"{_SOME_TEXT}/"]
        elif isinstance(getattr(pattern, "_route", getattr(pattern, "_regex", None)), str):
            paths = [_path_of_regex(pattern.regex.pattern, is_view)]
        else:  # It is translated.
            paths = [_ANY_REST]
        for path in paths:
            if is_view:
                yield _Endpoint(prefix + path, _django_methods(entry.callback))
            else:
                yield from _included_endpoints(entry, prefix + path)


def _django_methods(view: Any) -> Iterable[str]:
    """Returns the methods for which a class-based view or a path of Ninja has a handler."""
    if inspect.isfunction(view) and view.__module__ == "ninja.operation":
        operations = getattr(inspect.getclosurevars(view).nonlocals.get("self"), "operations", ())
        return [method for operation in operations for method in operation.methods]
    kind = getattr(view, "view_class", None)
    return getattr(view, "actions", None) or [
        name for name in getattr(kind, "http_method_names", ()) if name != "options" and hasattr(kind, name)]


def _path_of_regex(regex: str, is_view: bool) -> str:
    """Converts a regular expression of Django, as far as it consists of literal text and of parts of one segment."""
    text, ends = re.subn(r"(?:\$|\\Z)$", "", regex.removeprefix("^"))
    text = _REGEX_GROUP.sub(r"\1", _REGEX_CHOICE.sub(_SOME_TEXT, _REGEX_TEXT.sub(_SOME_TEXT, text)))
    text = text.removesuffix("/?") if ends else text
    if "|" in text or not regex.startswith("^") and not regex.endswith("$") and regex:  # It can match anywhere.
        return _ANY_REST
    known = _REGEX_LITERAL.findall(text)[0]
    return re.sub(r"\\(.)", r"\1", known) + (_ANY_REST if known != text or is_view and not ends else "")

"""The patterns of the requests that a middleware protects."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote
from uuid import UUID

if TYPE_CHECKING:
    from ._labeling import _Labeler

_NAME = r"[^\W\d][\w-]*"
_CONVERTER = "(?:int|float|str|string|slug|uuid)"
_ONE_SEGMENT = re.compile(rf"\{{(?!\$\}})[^{{}}*:]+(?<!\.\.\.)\}}|\{{{_NAME}:{_CONVERTER}\}}|:[^\W\d]\w*"
                          rf"|<(?:{_CONVERTER}:)?{_NAME}>|\[{_NAME}\]")
_REST = re.compile(rf"\*(?:{_NAME})?|\{{{_NAME}(?:\.\.\.|:path)\}}|<path:{_NAME}>|\[\.\.\.{_NAME}\]")
_NOT_LITERAL = re.compile(r"[{}*<>?#;\\\s^]|^[:(\[]|.[-._(=@,]:[A-Za-z_]|\[[^\]]*[^\]\d]|\(.*\|.*\)|\.\+|.\$$"
                          r"|^\$(?!(?:all|batch|count|each|entity|links|metadata|query|ref|value)$)[A-Za-z_]\w*$")
_COMMON_METHODS = "POST", "PUT", "PATCH", "DELETE", "GET"


class _Route:
    """An element of protect, such as "POST /accounts/{id}/*". The syntax is that of the gateway."""

    labeler: _Labeler | None = None  # if its operations have labels

    def __init__(self, text: str) -> None:
        method, _, path = text.rpartition(" ")
        if re.search(r"[^/]/\Z", path):  # A final slash is optional in requests, so it must not change any stored name.
            text, path = text[:-1], path[:-1]
        self.text, self.path, self.methods = text, path, {method} if method else {"POST", "PATCH"}
        parts = path[1:].split("/") if path != "/" else []
        self.parts = parts
        self.rest = bool(parts and _REST.fullmatch(parts[-1]))
        try:
            if path[:1] != "/" or not re.fullmatch("([A-Za-z]+(-[A-Za-z]+)*)?", method):
                raise ValueError('expected one method and a path, such as "POST /orders/{id}/pay"')
            if method:
                _check_method(method)
            self.segments = [_literal(part) for part in (parts[:-1] if self.rest else parts)]
        except ValueError as error:
            raise ValueError(f"cannot protect {text!r}; {error}") from None

    def matches(self, path: tuple) -> bool:
        if len(path) < len(self.segments) or len(path) > len(self.segments) and not self.rest:
            return False
        return all(literal in (None, part) for literal, part in zip(self.segments, path))

    def is_guarded(self) -> bool:
        return bool(self.labeler and (self.labeler.guards or self.labeler.pays))

    def covers(self, other: _Route) -> bool:
        """Reports whether the route matches all paths of another one, for one of its methods."""
        return bool(self.methods & other.methods) and (self.rest or not other.rest) and self.matches(other.segments)

    def placeholders(self) -> dict[str, tuple[int, str]]:
        """Returns the position and the converter of each placeholder for one segment, by its name."""
        found = {}
        for index, (part, literal) in enumerate(zip(self.parts, self.segments)):
            if literal is None:
                words = part.strip("{}<>[]:").split(":")
                name, *converter = reversed(words) if part.startswith("<") else words
                found[name] = index, "".join(converter)
        return found

    def parameters(self, paths: tuple) -> dict[str, Any]:
        """Returns the values of the placeholders in the first of the paths that matches."""
        parts = [part for part in next(path for path in paths if self.matches(_segments(path))).split("/") if part]
        return {name: _convert(parts[index], converter) for name, (index, converter) in self.placeholders().items()}

    def template(self) -> str:
        """Returns the text with {} for each placeholder, whatever its name. Guards store it, so it must not change."""
        path = "/".join("{}" if _ONE_SEGMENT.fullmatch(part) else part for part in self.parts)
        return f"{self.text.removesuffix(self.path)}/{path}"

    def can_be_several(self, labels: set[str]) -> bool:
        """Reports whether the pattern is likely to match several routes of the application, as /orders/{order}/* and
        /orders/{order}/{action} do. A final placeholder that is one of the labels does not name an action."""
        last = {name for name, (index, _) in self.placeholders().items() if index == len(self.parts) - 1}
        return self.rest or self.segments[-2:] == [None, None] and last.isdisjoint(labels)


def _update_routes(routes: list[_Route]) -> list[_Route]:
    """Returns a route for PUT and one for DELETE for each route without a method. They have no labels and no guards."""
    return [_Route(f"{method} {route.path}") for route in routes if len(route.methods) > 1 for method in ("PUT", "DELETE")]


def _without_suffix(path: str) -> str:
    """Removes a suffix that selects a format. Any other one can name another operation, as in order.cancel."""
    return re.sub(r"(?i)\.(json|xml)/?\Z", "", path)


def _joined_calls(paths: list[str]) -> list[str]:
    """Returns /trpc/create and /trpc/track for /trpc/create,track."""
    split = (path.rstrip("/").rpartition("/") for path in dict.fromkeys(paths))
    return [f"{parent}/{call}" for parent, _, calls in split if "," in calls for call in calls.split(",") if call]


def _convert(text: str, converter: str) -> Any:
    """Returns the value of a segment, so that all spellings of a number or a UUID are equal. It is None if it is invalid."""
    try:
        return {"int": int, "float": float, "uuid": UUID}.get(converter, str)(text)
    except ValueError:
        return None


def _check_method(method: str) -> None:
    """Refuses a method that has no effect, or is probably a typing error. No other registered method is within two
    edits of a common one."""
    upper = method.upper()
    nearest = min(_COMMON_METHODS, key=lambda common: _edit_distance(upper, common))
    meant = nearest if _edit_distance(upper, nearest) <= 2 else upper
    if upper in ("ALL", "ANY"):
        raise ValueError(f"no request has the method {method}; write one element for each method")
    if meant != method:
        raise ValueError(f"no request has the method {method}; did you mean {meant}?")
    if method in ("GET", "HEAD", "OPTIONS", "TRACE", "CONNECT"):
        raise ValueError("expected a method with an effect, such as POST")


def _edit_distance(a: str, b: str) -> int:
    """Returns how many characters must be inserted, removed, or replaced to turn a into b."""
    row = list(range(len(b) + 1))
    for i, letter in enumerate(a, 1):
        above, row = row, [i]
        for j, other in enumerate(b):
            row.append(min(above[j] + (letter != other), above[j + 1] + 1, row[j] + 1))
    return row[-1]


def _literal(part: str) -> str | None:
    """Returns the text that a segment of a pattern matches, or None if it matches any one segment."""
    if not part:
        raise ValueError("leave out double slashes")
    if _REST.fullmatch(part):
        raise ValueError(f"{part} matches the rest of the path, so it must be last; write {{name}} for one segment")
    if _ONE_SEGMENT.fullmatch(part):
        return None
    if _NOT_LITERAL.search(part):
        raise ValueError(f"{part} looks like a placeholder or a regular expression; write {{name}} for a whole "
                         f"segment, a final * for the rest of the path, or {quote(unquote(part), safe='')} for this "
                         "literal text")
    return unquote(part).lower()


def _segments(path) -> tuple:
    return tuple(part for part in path.lower().split("/") if part)

"""Requests, as the functions of a service receive them."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._errors import OncedError, _unreadable_body
from ._fingerprint import _MAX_PART_HEAD, _PART_FILE, _form_fields, _form_type, _unescape
from ._responses import _decompress, _values
from ._routes import _Route

if TYPE_CHECKING:
    from ._orders import _Order


@dataclass
class Request:
    """A request, as the account, key, labels, and order functions of a middleware receive it."""

    context: dict  # the ASGI scope or WSGI environ, for example with the user that other middleware has set
    headers: list  # of (name, value), with names in lower case
    method: str
    root: str  # the part of the path before the application, such as "/api"; often ""
    path: str  # the rest of the path, decoded
    raw_path: str  # the whole path as the client sent it, or "" if the server does not say it
    query: str
    body: bytes = b""
    repeated: tuple = ()  # headers that the server has passed a second time
    key: str = ""  # the key from the key function, once it is known
    route: _Route | None = None  # the element of protect that matches
    paths: tuple = ()  # the readings of the path
    is_ambiguous: bool = False  # Its methods lead to routes with different guards.
    passes_mark: bool = False  # It comes through a gateway or an outer middleware that can have a guard.
    label_fields: dict | None = None  # of its reserve, once they are known
    _key_function: Any = None  # the option key, if it applies to the route
    _is_joined: bool = False  # Its route matches only one of the calls that its path joins with commas.
    _order: _Order | None = None  # that it pays, once that is known
    _no_order: OncedError | None = None  # why its order is invalid; its key must not be reserved then

    @property
    def path_params(self) -> dict[str, Any]:
        """The placeholders of the element of protect that matches, such as {"order": "A-7"} for /orders/{order}/pay."""
        return self.route.parameters(self.paths) if self.route else {}

    def header(self, name: str) -> str | None:
        """Returns the value of a header, or None. Several lines are joined with a comma."""
        return ", ".join(_values(self.headers, name.lower())) or None

    def json(self) -> Any:
        """Returns the body, parsed as JSON. If it is malformed, the client gets a 400."""
        try:
            return json.loads(self._decoded())
        except (ValueError, RecursionError) as error:
            raise _unreadable_body() from error

    def form(self) -> dict[str, Any]:
        """Returns the text fields of a URL-encoded or multipart form. A repeated field is a list. Other bodies have no
        fields. If the form is malformed, the client gets a 400."""
        types = _values(self.headers, "content-type")
        if not _form_type(types) or not self.body:
            return {}
        fields = _form_fields(types, self._decoded())
        if fields is None:
            raise _unreadable_body()
        values: dict[str, list[str]] = {}
        for field in fields:
            if not _PART_FILE.search(field.head[:_MAX_PART_HEAD]):
                sent = field.content if _form_type(types) == "multipart" else _unescape(field.content.partition(b"=")[2])
                values.setdefault(field.name.decode(errors="replace"), []).append(sent.decode(errors="replace"))
        return {name: texts if len(texts) > 1 else texts[0] for name, texts in values.items()}

    def _decoded(self) -> bytes:
        try:
            return self.body if self.header("Content-Encoding") in (None, "identity") else _decompress(self.body)
        except ValueError as error:
            raise _unreadable_body() from error

"""Fingerprints of requests."""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from typing import NamedTuple
from urllib.parse import unquote_to_bytes

from ._canonical import _canonical_json, _number, _part
from ._responses import _values

_KEYED_DIGEST = hmac.new(hmac.digest(b"", b"onced gateway fingerprint v1", "sha256"), digestmod=hashlib.sha256)


def fingerprint(method: str, path: str, query: str, headers, body: bytes, sort_form: bool = False) -> str:
    """Returns a digest of a request. It is equal for two requests with the same meaning, also if the gateway or a
    client for another language computes it. The path is escaped. Text contains one character for each byte. With
    sort_form, the order of different form fields does not matter."""
    out = _KEYED_DIGEST.copy()
    content_type, coding = _values(headers, "content-type"), "".join(_values(headers, "content-encoding")[:1])
    kind, parameters = _parse_media_type(content_type)
    boundary = parameters.get("boundary", "")
    content = None
    if not coding and (kind in ("application/json", "text/json") or kind.endswith("+json")):
        canonical = _canonical_json(body)
        content = canonical and _field("json", canonical)
    elif not coding:
        form = _form_fields(content_type, body) if sort_form else None
        if form:
            content = _encode_parts("form", sorted(form, key=_order_group))
        elif kind.startswith("multipart/") and (parts := _split_parts(body, boundary)):
            content = _encode_parts("multipart", parts)
        if content and "boundary" in parameters:
            del parameters["boundary"]
    if kind:
        if "charset" in parameters:
            parameters["charset"] = parameters["charset"].lower()
        media = _field("media", kind, *(text for item in sorted(parameters.items()) for text in item))
    else:
        media = _field("content-type", *content_type)
    out.update(_field("method", method) + _field("path", path) + _field("query", *_sorted_query(query)) + media)
    out.update(content or _field("coding", coding) + _field("bytes", body))
    return "f1:" + _base64url(out.digest())


def _base64url(data) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _field(label, *values) -> bytes:
    """Encodes values so that different lists never have the same encoding."""
    return _part(label) + _number(len(values)) + b"".join(map(_part, values))


def _sorted_query(query) -> list[str]:
    """Returns the parameters sorted by name, as they were sent. Parameters of the same name keep their order."""

    def name(text):
        name = text.partition("=")[0]
        if re.search("%(?![0-9a-fA-F]{2})", name):
            return name.lower().encode()
        return unquote_to_bytes(name.replace("+", " ")).decode("utf-8", "replace").lower().encode()

    return sorted(query.split("&"), key=name) if query else []


_TOKEN = r"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
_QUOTED = r'"((?:\\[()<>@,;:\\"/\[\]?=]|[^"\\\r\n]|\\(?![()<>@,;:\\"/\[\]?=]))*)"'
_PARAMETER = re.compile(rf"\s*;\s*({_TOKEN})\s*=\s*(?:({_TOKEN})|{_QUOTED})")


def _parse_media_type(lines) -> tuple[str, dict[str, str]]:
    """Returns the type in lower case and its parameters, or "" if the header is missing or invalid."""
    kind, _, _ = (lines[0] if len(lines) == 1 else "").partition(";")
    rest = lines[0][len(kind):] if kind else ""
    kind = kind.strip().lower()
    if not re.fullmatch(f"{_TOKEN}(/{_TOKEN})?", kind):
        return "", {}
    parameters = {}
    while rest.strip() not in ("", ";"):
        found = _PARAMETER.match(rest)
        if not found:
            return "", {}
        name, value = found[1].lower(), found[2] or re.sub(r'\\([()<>@,;:\\"/\[\]?=])', r"\1", found[3] or "")
        if parameters.setdefault(name, value) != value:
            return "", {}
        rest = rest[found.end():]
    return kind, parameters


class _Part(NamedTuple):
    """A part of a multipart body, or a field of a URL-encoded form, whose content is NAME=VALUE as it was sent."""

    content: bytes
    head: bytes = b""
    headers: tuple = ()  # names and values, sorted by name
    name: bytes = b""  # of a field


_MAX_FORM_FIELDS = 10_000
_MAX_PART_HEAD = 8 << 10
_PART_NAME = re.compile(rb'(?im)^content-disposition:[ \t]*form-data(?:[^"\r\n]|"[^"\r\n]*")*?;[ \t]*'
                        rb'name=(?:"([^"\r\n]*)"|([^;\t\n\f\r "]+))')
_PART_FILE = re.compile(rb'(?im)^content-disposition:(?:[^"\r\n]|"[^"\r\n]*")*?;[ \t]*filename\*?=')


def _form_type(types: list[str]) -> str | None:
    """Returns "application" if the lines of a Content-Type announce a URL-encoded form, or "multipart"."""
    kinds = (re.split("[;,]", line)[0].strip().lower() for line in types)
    forms = "application/x-www-form-urlencoded", "multipart/form-data"
    return next((kind.partition("/")[0] for kind in kinds if kind in forms), None)


def _form_fields(types: list[str], body: bytes) -> list[_Part] | None:
    """Returns the fields of a form, or None if the body is anything else."""
    kind = _form_type(types)
    if kind == "multipart":
        parts = _split_parts(body, _parse_media_type(types)[1].get("boundary", ""))
        if not parts or len(parts) > _MAX_FORM_FIELDS:
            return None
        names = (_PART_NAME.search(part.head[:_MAX_PART_HEAD]) for part in parts)
        return [part._replace(name=name[1] or name[2] or b"") if name else part for part, name in zip(parts, names)]
    # curl sends JSON and XML with the type of a form by default.
    if not kind or not body or re.match(rb"[ \t\r\n]*[{\[]|<", body) or body.count(b"&") >= _MAX_FORM_FIELDS:
        return None
    return [_Part(pair, name=_unescape(pair.partition(b"=")[0])) for pair in body.split(b"&")]


def _unescape(text: bytes) -> bytes:
    """Decodes a name or a value of a form. A malformed one stays as it is."""
    return text if re.search(rb"%(?![0-9a-fA-F]{2})", text) else unquote_to_bytes(text.replace(b"+", b" "))


def _order_group(field: _Part) -> bytes:
    """Returns a text that is equal for names whose order can matter to a service, such as items[][id] and
    items[][count]. As in Go, each byte of invalid UTF-8 counts as U+FFFD."""
    name = re.sub(rb"[. ]", b"_", field.name.partition(b"[]")[0].lower())
    return re.sub("[\udc80-\udcff]", "\ufffd", name.decode(errors="surrogateescape")).encode()


def _encode_parts(label: str, parts: list[_Part]) -> bytes:
    encoded = (_field("part", *part.headers) + _field("content", part.content) for part in parts)
    return _field(label) + _number(len(parts)) + b"".join(encoded)


def _split_parts(body: bytes, boundary: str) -> list[_Part] | None:
    """Returns the parts of a multipart body, or None if it contains anything else."""
    start, delimiter = f"--{boundary}\r\n".encode("latin-1"), f"\r\n--{boundary}".encode("latin-1")
    if not boundary or not body.startswith(start):
        return None
    sections = body[len(start):].split(delimiter)
    if len(sections) < 2 or sections.pop() not in (b"--", b"--\r\n"):
        return None
    parts = []
    for index, section in enumerate(sections):
        if index > 0:
            if not section.startswith(b"\r\n"):
                return None
            section = section[2:]
        head, separator, content = section.partition(b"\r\n\r\n")
        if section.startswith(b"\r\n"):  # no headers
            head, separator, content = b"", b"\r\n", section[2:]
        headers = [line.partition(b":") for line in head.split(b"\r\n")] if head else []
        if not separator or any(not colon or not name or re.search(rb"[ \t]", name) or re.search(rb"[\r\n\0]", value)
                                for name, colon, value in headers):
            return None
        headers = [(name.lower(), value.strip(b" \t")) for name, _, value in headers]
        headers.sort(key=lambda header: header[0])
        parts.append(_Part(content, head, tuple(text for header in headers for text in header)))
    return parts

"""Calls to the nodes."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import ssl
import time
from datetime import datetime
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

from ._durations import _DURATIONS, _seconds
from ._errors import CODES, OncedError
from ._exchange import _Incoming, _request_bytes
from ._greenlets import _green_library, _socket_owner
from ._limits import MAX_IDLE
from ._nesting import _is_nested


def _read_authorities() -> str | None:
    """Returns the certificates in the file that ONCED_CA names, or None for those of the system."""
    path = os.environ.get("ONCED_CA")
    if not path:
        return None
    try:
        with open(path, "rb") as file:
            # Like the commands, accept UTF-16, indented lines, and files that were joined without a line break.
            text = re.sub(r"(?m)^[ \t]+", "", file.read().decode("ascii", "ignore").replace("\0", ""))
        blocks = re.findall("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----", text)
        if not blocks:
            raise ValueError(f"ONCED_CA: {path} contains no certificate in PEM")
        authorities = "\n".join(blocks)
        ssl.create_default_context(cadata=authorities)  # refuses a damaged certificate
        return authorities
    except OSError as error:
        raise ValueError(f"ONCED_CA: {error}") from error


class _Node:
    """The address of a node, and its idle connections."""

    def __init__(self, url):
        self.url = url.strip().rstrip("/")
        parts = urlsplit(self.url)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.path or parts.query or parts.username:
            raise ValueError(f"{url!r} is not the URL of a node; expected http://HOST:PORT or https://HOST:PORT")
        self.host, self.port = parts.hostname, parts.port or (443 if parts.scheme == "https" else 80)
        self.tls = parts.scheme == "https"
        self.authorities = _read_authorities() if self.tls else None
        self.contexts = {}  # by _green_library, because one from before a patch creates sockets that block or fail
        if self.tls:
            self.context()  # Loading the authorities of the system takes too long for a call.
        host = f"[{self.host}]" if ":" in self.host else self.host.encode("idna").decode()
        self.authority = f"{host}:{self.port}".removesuffix(":443" if self.tls else ":80")
        self.alone_until = 0.0  # A batch has failed.
        self.watch: Any = None  # see _outage.py
        self.asked_at = 0.0  # since when a call with a wait has had no response
        self.idle = []  # (owner, time, connection)
        self.enforces = False  # It refuses the calls for other clusters.
        self.trusted_until = 0.0  # It does not, but has recently named the right cluster.

    def __del__(self):
        for _, _, connection in getattr(self, "idle", ()):
            connection.close()

    def context(self) -> ssl.SSLContext:
        green = _green_library()
        if green not in self.contexts:
            self.contexts[green] = ssl.create_default_context(cadata=self.authorities)
        return self.contexts[green]

    def connect(self, timeout=2):
        """Returns an idle connection that the node has not closed, or a new one."""
        caller = _socket_owner()
        for entry in self.idle[::-1]:
            owner, since, connection = entry
            if owner != caller:
                continue
            try:
                self.idle.remove(entry)
            except ValueError:  # Another thread was faster.
                continue
            if time.monotonic() - since < MAX_IDLE and _is_open(connection.sock):
                return connection
            connection.close()
        if self.tls:
            connection = http.client.HTTPSConnection(self.host, self.port, timeout=min(timeout, 2), context=self.context())
        else:
            connection = http.client.HTTPConnection(self.host, self.port, timeout=min(timeout, 2))
        connection.connect()
        return connection

    def send(self, connection, method, path, headers, body, timeout):
        """Sends a request once. Returns the status, the headers, and the body of the response."""
        try:
            connection.sock.settimeout(timeout)
            # A node refuses a body that is too large without reading it, and closes the connection after its response.
            is_sent = False
            with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
                connection.sock.sendall(_request_bytes(method, path, {"Host": self.authority, **headers}, body))
                is_sent = True
            response = _Incoming(connection.sock)
        except BaseException:
            connection.close()
            raise
        if not is_sent or not response.is_reusable or headers.get("Connection") == "close":
            connection.close()
        else:
            now = time.monotonic()
            self.idle.append((_socket_owner(), now, connection))
            with contextlib.suppress(IndexError):  # Another thread can take the last connection.
                while now - self.idle[0][1] > MAX_IDLE:
                    self.idle.pop(0)[2].close()
        return response.status, response.headers, response.body


def _is_open(sock) -> bool:
    """Reports whether an idle connection is open. There is nothing to read, not even the end."""
    sock.setblocking(False)  # After settimeout(0), the TLS sockets of eventlet still wait.
    try:
        sock.recv(1)
    except OSError as error:
        sock.setblocking(True)
        return isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
    return False


def _decode_result(status, headers, data, member) -> dict:
    """Returns the result of a call, or raises its error. Anything that is not from a node, such as the page of a proxy,
    does not say whether the call took effect."""
    body = _json_object(data)
    if 200 <= status < 300 and member in body or status == 204 and not member:
        return body
    is_problem = headers.get("content-type", "").partition(";")[0].strip() == "application/problem+json"
    raise _error_of(status, body if is_problem else {})


def _error_of(status: int, body: dict) -> OncedError:
    """Returns the error for a problem of a node. The body of any other response is empty."""
    code = body.get("code") if body.get("code") in CODES else "unavailable"
    detail = body.get("detail") or f"unexpected response with status {status}"
    error = OncedError(code, detail, **{name: body.get(name) for name in ("retry", "retry_after", "record")})
    error.final = code != "unavailable" or 400 <= status < 500 and bool(body)  # also a code of a newer release
    error._refused = body.get("refused")
    if error._refused and error._refused != "no_leader":
        error.final = not _is_nested()
    return error


def _json_object(data) -> dict:
    try:
        value = json.loads(data)
    except (ValueError, RecursionError):
        return {}
    return value if isinstance(value, dict) else {}


def _path(key, call, scope) -> str:
    if not isinstance(key, str):
        raise TypeError(f"the key is {key!r}; expected a string")
    escaped = quote(key, safe="") if key.strip(".") else "%2E" * len(key)
    path = f"/v1/keys/{escaped}/{call}".rstrip("/")
    return f"{path}?{urlencode({'scope': scope})}" if scope else path


_compact_json = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def _encode_fields(fields: dict) -> bytes:
    return _compact_json(_with_durations(fields)).encode()


def _with_durations(fields) -> dict:
    """Returns the fields that are set. Seconds become durations such as "30000ms"."""
    return {name: f"{round(_seconds(name, value) * 1000)}ms" if name in _DURATIONS else value
            for name, value in fields.items() if value or value is not None and name not in _DURATIONS}


def _parse_time(text) -> float:
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def _shorten(text, limit) -> str:
    """Returns at most limit bytes of a text."""
    return text.encode("utf-8", "replace")[:limit].decode("utf-8", "ignore")

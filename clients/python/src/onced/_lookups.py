"""Lookups, which say whether an operation has happened.

The cluster decides when to ask, and whether an answer counts. A client only calls the function, and sends its answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import logging
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sized
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._callbacks import _Callbacks, _call_here
from ._declines import _check_declined, _mark_if_declined, _marks, _only_mark
from ._durations import _seconds
from ._errors import NotExecuted, OncedError
from ._limits import CALL_TIMEOUT
from ._nesting import _Frame, _frame
from ._responses import _encode_response, _end_to_end, _values
from ._results import _encode_result, _result_json, _store_result
from ._signal import Signal

if TYPE_CHECKING:
    from ._client import Client

_MAX_ACCOUNT = 1 << 10  # bytes of an account that a record keeps
_NO_RESULTS = 307, 308, 401, 408, 421, 425, 429  # statuses below 500 that a handler's response is not stored with


class _Answer(enum.Enum):
    NOT_FOUND = "onced.NOT_FOUND"


# What a lookup returns if the operation has not happened. It is not None, because a forgotten return would then run
# the operation again.
NOT_FOUND = _Answer.NOT_FOUND


@dataclass(frozen=True)
class Question:
    """The operation that a lookup is asked about."""

    key: str  # as the handler or the step received it
    account: str | None
    request: str  # such as "POST /charge", or ""
    attempt: int  # whose outcome is unknown; 0 if the cluster may have lost the record
    signal: Signal  # the time limit of the lookup


class _Finder:
    """A lookup function, and how its results are stored."""

    name = ""  # under which it is asked in the background
    callbacks: _Callbacks | None = None  # Without this, the function runs in the thread of its caller.

    def __init__(self, client: Client, function: Callable[[Question], Any],
                 encode: Callable[[Any, logging.Logger], dict[str, Any]] | None = None,
                 declined: Callable[[Any], Any] | None = None) -> None:
        _check_declined(declined)
        if not callable(function):
            raise ValueError(f"lookup is {function!r}; expected a function of a Question")
        self.client, self.function, self.encode = client, function, encode or _encode_result
        self.declined = declined

    def describe(self, account: str | None, by_account: bool) -> dict[str, Any]:
        """Returns the field "lookup" of a reserve."""
        field: dict[str, Any] = {"by_account": True} if by_account or account is None else {}
        if self.name and len((account or "").encode()) <= _MAX_ACCOUNT:
            field.update({"name": self.name, "account": account} if account else {"name": self.name})
        return field

    def settle(self, asked: dict[str, Any], account: str | None, loop: asyncio.AbstractEventLoop | None) -> None:
        """Answers a question of the cluster. Only a reserve tells whether the answer has counted."""
        answer, _ = self.ask(asked, account, loop)
        while True:
            try:
                self.client._post(asked["key"], "answer", {"token": asked["token"], **answer}, "state",
                                  scope=asked["scope"], account=account, timeout=CALL_TIMEOUT)
                return
            except OncedError as error:
                if error.code == "stale_token":  # Someone else has settled the key, or is asking.
                    return
                self.client.log.error("the answer of a lookup could not be stored: %s", error)
                response = answer.get("response")
                if response and error.code == "response_too_large" and not response.get("body_omitted"):
                    answer["response"] = _only_mark(response)
                elif response and error.code == "invalid_request":
                    answer = {"outcome": "unknown", "reason": "the cluster rejected the response of the lookup"}
                else:
                    return

    def ask(self, asked: dict[str, Any], account: str | None,
            loop: asyncio.AbstractEventLoop | None) -> tuple[dict[str, Any], Any]:
        """Calls the function. Returns the fields of the answer, and the value that its response stands for."""
        limit = _seconds("within", asked["within"])
        question = Question(asked["key"], account, asked.get("request", ""), asked["attempt"],
                            Signal(time.monotonic() + limit))
        frame = _Frame()

        def call() -> Any:
            _frame.set(frame)  # This can be another thread.
            return self.function(question)

        try:
            try:
                with frame:
                    found = (self.callbacks.call((account, question.key), call, limit, loop) if self.callbacks
                             else _call_here(call, limit, loop))
            except NotExecuted as error:
                if frame.is_inner(error):
                    raise
                found = NOT_FOUND
            if question.signal.is_set():
                raise TimeoutError(f"the lookup took more than {limit:g} seconds")
            if found is NOT_FOUND:
                return {"outcome": "not_executed"}, None
            if _is_empty(found):
                raise TypeError(f"the lookup returned {found!r}; return the result of the operation, or "
                                "onced.NOT_FOUND if it has not happened")
            response = _mark_if_declined(self.encode(found, self.client.log), found, self.declined, self.client.log)
            return {"outcome": "executed", "response": response}, found
        except (Exception, asyncio.CancelledError) as error:
            self.client.log.exception("a lookup failed, so the outcome of its operation stays unknown")
            return {"outcome": "unknown", "reason": f"the lookup failed: {type(error).__name__}"}, None


@dataclass(frozen=True)
class _FoundResponses:
    """Turns what the lookup of a middleware returns into a stored response."""

    limit: int
    not_replayed: frozenset[str]
    omit: bool

    def __call__(self, found: Any, log: logging.Logger) -> dict[str, Any]:
        if not isinstance(found, Mapping) or "status" not in found or set(found) - {"status", "headers", "body"}:
            raise TypeError('the lookup of a middleware must return a response, such as {"status": 201, "body": '
                            'charge} with optional "headers", or onced.NOT_FOUND')
        status, lines, body = found["status"], found.get("headers") or (), found.get("body")
        headers = [(name, str(value)) for name, value in (lines.items() if hasattr(lines, "items") else lines)]
        if (not isinstance(status, int) or not 200 <= status < 500 or status in _NO_RESULTS or status == 404
                or _values(headers, "onced-outcome") not in ([], ["executed"], ["declined"])):
            raise ValueError(f"the lookup returned a response with status {status!r} that is not a result; return the "
                             "response of the operation, or onced.NOT_FOUND if it has not happened")
        if "body" in found and not isinstance(body, (str, bytes, bytearray)) and _is_empty(body):
            raise ValueError(f"the lookup returned a response with the body {body!r}; return onced.NOT_FOUND if the "
                             'operation has not happened, or omit "body" if its response has none')
        if body is None or isinstance(body, (bytes, bytearray)):
            kind, data = "application/octet-stream", bytes(body or b"")
        elif isinstance(body, str):
            kind, data = "text/plain; charset=utf-8", body.encode()
        else:
            kind, data = "application/json", _result_json(body, log)[0].encode()
        if data and not _values(headers, "content-type"):
            headers.append(("content-type", kind))
        replayed = [line for line in _end_to_end(headers) if line[0].lower() not in self.not_replayed]
        # A question does not say whether its record has a guard, so the mark is always kept.
        response = _encode_response(int(status), replayed + _marks(headers), data if len(data) <= self.limit else None)
        return _only_mark(response) if self.omit else response


def _encode_found_step(found: Any, log: logging.Logger, has_happened: bool = False) -> dict[str, Any]:
    """Returns the response for what the lookup of a step has found. If that cannot be stored, it has no body. Such a
    value could mean "nothing", so only a model proves that the step has happened."""
    def check(cause: Exception) -> None:
        is_clear = False
        if isinstance(status := getattr(found, "status_code", None), int):  # a response of requests or HTTPX
            with contextlib.suppress(AttributeError, ValueError):
                is_clear = has_happened and status < 300 and not _is_empty(found.json())
        elif has_happened:  # A cursor or a lazy query is true even if it has no rows.
            is_clear = isinstance(found, Sized) or not isinstance(found, (BaseException, type, Iterable))
        is_model = hasattr(type(found), "refresh_from_db") or hasattr(type(found), "__mapper__")  # of Django or SQLAlchemy
        if not is_clear and not is_model:
            raise TypeError(f"the lookup returned a {type(found).__name__} that may mean that it found nothing; return "
                            "plain data, or onced.NOT_FOUND") from cause

    return _store_result(found, log, check)[0]


def _lookup_time(timeout: float) -> float:
    """Returns the time limit of a lookup, as in the questions of a node."""
    return min(max(timeout, 1), 10)


def _is_empty(found: Any) -> bool:
    """Reports whether a value is what a query returns if it finds nothing."""
    return not found or isinstance(found, Mapping) and any(found.get(name) == [] for name in ("rows", "data"))


def _check_name(what: str, name: Any) -> None:
    if not isinstance(name, str) or not re.fullmatch("[ -~]{1,64}", name):
        raise ValueError(f"{what} is {name!r}; expected 1 to 64 printable ASCII characters")

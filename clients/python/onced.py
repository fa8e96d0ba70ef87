# Code generated from the modules in clients/python/src/onced. DO NOT EDIT.
# To change it, edit the modules, and run: python3 clients/python/generate.py

"""Makes sensitive operations, such as payments, happen once, no matter how often a request is repeated.

This file needs an onced cluster and Python 3.15 or later, and nothing else. Copy it into your project, and
list the requests that must run once:

    app.add_middleware(onced.ASGIMiddleware, protect=["POST /charge"], account=get_account)  # FastAPI, Starlette
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, ["POST /charge"], account=get_account)  # Flask

get_account returns the customer of a request, from your authentication. In Django, use DjangoMiddleware.

Clients send an Idempotency-Key header, and the same key with every retry. For each protected request, the middleware

 1. reads the body, and determines the account, the key, and the fingerprint of the request;
 2. reserves the key. If the operation is done, the client gets the stored response. If it is running or may
    have happened, the client gets an error that says what to do. In both cases, the handler does not run;
 3. runs the handler, and renews the lease of the reservation until the outcome is recorded;
 4. records the outcome: it stores the response, or releases the key if nothing happened, or reports that the
    outcome is unknown;
 5. sends the response.

The status of the response determines the outcome. A handler that knows better sets the response header
Onced-Outcome to executed, declined, not-executed, or unknown. After an exception, the outcome is unknown. If the
framework turns the exception into a response, such as 402, this response can be stored, but it never releases the key.
To notice these exceptions, the middleware wraps a few functions of the framework (see _HOOKS).

The operation ends with its response. Background tasks, and functions that run when a response is closed, run after
the client has it, and their errors do not change the outcome. The code after yield in a dependency of FastAPI often
commits a transaction, so it is a part of the operation. If background tasks run before it, the client gets the response
at once, but it is stored only after that code.

Middleware that authenticates clients or adds CORS headers must run before this one. In FastAPI and Starlette, add it
later. In Django, put it earlier in the list. CORS middleware should expose the headers Idempotency-Replayed and
Retry-After.

An unknown outcome needs an operator, unless the option lookup can settle it. With the option steps, a retry resumes an
operation at the step where it was interrupted. One that is registered with Client.operation needs no retry.

A client that has lost its key sends a new one. With pays, that key is refused if its order is already paid, or may be:

    timeout=30, protect=[onced.Route("POST /orders/{order}/pay", pays=onced.Pays(order="order", lookup=payment_status))]

This file also contains Client and AsyncClient, for operations that do not start with an HTTP request, MemoryClient, for
unit tests, and send_once, for programs that call a protected service.
"""

from __future__ import annotations

import asyncio
import atexit
import base64
import collections
import contextlib
import contextvars
import copy
import dataclasses
import enum
import fnmatch
import functools
import gc
import glob
import hashlib
import heapq
import hmac
import http.client
import importlib
import inspect
import io
import itertools
import json
import logging
import marshal
import math
import os
import random
import re
import secrets
import socket
import ssl
import sys
import threading
import time
import traceback
import urllib.error
import urllib.request
import weakref
import zlib
from collections.abc import (AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Generator, Hashable,
                             Iterable, Iterator, Mapping, Sequence, Sized)
from concurrent.futures import Future, ThreadPoolExecutor, as_completed, wait as wait_for_all
from dataclasses import asdict, dataclass, replace
from datetime import date, datetime, time as time_of_day, timedelta
from decimal import Decimal
from types import FrameType
from typing import Any, NamedTuple, TypeVar, get_args
from urllib.parse import parse_qsl, quote, unquote, unquote_to_bytes, urlencode, urlsplit
from uuid import UUID

__all__ = ["ASGIMiddleware", "WSGIMiddleware", "DjangoMiddleware", "current_operation", "Client", "AsyncClient",
           "NotExecuted", "OncedError", "new_key", "send_once", "advise", "NOT_FOUND", "Question", "Lookup", "Step",
           "Signal", "UnknownOutcome", "MemoryClient", "AsyncMemoryClient", "Guard", "Route", "Pays",
           "NamedOperation", "error_response"]


# ----------------------------------------------------------------------------------------------------------------
# Support for gevent and eventlet, which can patch the standard library at any time, and only in part.
#
# If they leave out threads, as grequests does, all locks are real. A greenlet that waits for one stops all others in its
# thread, including the one that it waits for. So a caller that waits for other code must do so with _await_green.

_GREEN_POLL = 0.002  # seconds


def _green_library() -> Any:
    """Returns gevent or eventlet if it has patched the sockets, or None."""
    name = socket.socket.__module__.partition(".")[0]
    return sys.modules[name] if name in ("gevent", "eventlet") else None


def _locks_block_greenlets() -> bool:
    green = _green_library()
    return bool(green) and threading.get_ident() != id(green.getcurrent())


def _socket_owner() -> tuple[Any, ...]:
    """Returns a value that is equal for callers that can share a socket. One of gevent works only in its own thread."""
    green = _green_library()
    return os.getpid(), green, hasattr(green, "get_hub") and green.get_hub()


def _await_green(wait: Callable[[float | None], Any], timeout: float | None) -> bool:
    """Calls a function such as Event.wait, and lets other greenlets run meanwhile. Reports whether it ended in time."""
    if not _locks_block_greenlets():
        return bool(wait(timeout))
    deadline = math.inf if timeout is None else time.monotonic() + timeout
    while not wait(0):
        if time.monotonic() >= deadline:
            return False
        _green_library().sleep(_GREEN_POLL)
    return True


def _await_future(future: Future[Any], timeout: float | None) -> bool:
    return _await_green(lambda limit: wait_for_all([future], limit).done, timeout)


class _GreenCondition(threading.Condition):
    """A condition whose waiters let other greenlets run. It supports only notify_all."""

    changes = 0

    def notify_all(self: Any) -> None:
        self.changes += 1
        super().notify_all()

    def wait(self: Any, timeout: float | None = None) -> bool:
        is_alone = threading.current_thread().name == "onced-watchdog"  # Its thread has no other greenlets.
        if is_alone or not _locks_block_greenlets():
            return super().wait(timeout)
        seen = self.changes
        held = self._release_save()
        try:
            return _await_green(lambda _: self.changes != seen, timeout)
        finally:
            _await_green(lambda _: not self._is_owned(), None)  # Another greenlet can be writing to a log.
            self._acquire_restore(held)


# ----------------------------------------------------------------------------------------------------------------
# Long-lived threads for short work, under gevent or eventlet with real threads.
#
# There, a thread gets an event loop as soon as it sleeps or uses a socket. The files of that loop stay open after the thread
# has ended, and destroying it would break the sockets that remain in pools. So the loops are reused instead.


class _Hosts:
    """As many threads as were ever busy at once. It has no queue.Queue, because gevent replaces that in any case."""

    def __init__(self) -> None:
        self.jobs: collections.deque[Callable[[], None]] = collections.deque()
        self.pending, self.idle = threading.Semaphore(0), threading.Semaphore(0)

    def has_room(self) -> bool:
        """Reserves a thread, and reports whether that was possible."""
        try:
            if not self.idle.acquire(blocking=False):
                threading.Thread(target=self.serve, name="onced-host", daemon=True).start()
        except RuntimeError:  # The process is ending, or has too many threads.
            return False
        return True

    def run(self, function: Callable[..., Any], *args: Any) -> None:
        done = threading.Event()

        def job() -> None:
            try:
                contextvars.Context().run(function, *args)
                self.idle.release()  # An exception ends the thread.
            finally:
                done.set()

        self.jobs.append(job)
        self.pending.release()
        done.wait()

    def serve(self) -> None:
        while self.pending.acquire():
            self.jobs.popleft()()


@functools.cache
def _hosts_of(_process: int) -> _Hosts:
    return _Hosts()


def _run_in_thread(function: Callable[..., Any], *args: Any) -> None:
    """Is the target of each thread that ends after one function."""
    if _locks_block_greenlets() and (hosts := _hosts_of(os.getpid())).has_room():
        hosts.run(function, *args)
    else:
        function(*args)


# ----------------------------------------------------------------------------------------------------------------
# Threads.


class _Renewals:
    """Renews the leases of all operations in this process. One thread waits for the next renewal. Each renewal has its
    own thread, so that a slow node does not delay the others."""

    def __init__(self):
        self.queue = []  # a heap of (time, number, weak reference to an operation)
        self.numbers = itertools.count()
        self.changed = threading.Condition()
        self.running = False

    def add(self, operation, delay):
        with self.changed:
            entry = time.monotonic() + delay, next(self.numbers), weakref.ref(operation)
            heapq.heappush(self.queue, entry)
            if not self.running:
                with contextlib.suppress(RuntimeError):  # The process has too many threads. The next operation retries.
                    threading.Thread(target=self.run, name="onced-renewals", daemon=True).start()
                    self.running = True
            elif self.queue[0] is entry:
                self.changed.notify()

    def run(self):
        while True:
            with self.changed:
                while not self.queue or self.queue[0][0] > time.monotonic():
                    self.changed.wait(self.queue[0][0] - time.monotonic() if self.queue else None)
                operation = heapq.heappop(self.queue)[2]()
            if operation and not operation.ended:
                _in_background(self.renew, operation, daemon=True)
            del operation

    def renew(self, operation):
        delay = operation.renew_in_background()
        if delay:
            self.add(operation, delay)


class _Cancels:
    """Cancels failed reserves, one after the other. In an outage, every request can add one."""

    def __init__(self):
        self.queue, self.lock, self.running = collections.deque(), threading.Lock(), False

    def add(self, cancel):
        with self.lock:
            self.queue.append(cancel)
            start, self.running = not self.running, True
        if start:
            _in_background(self.run)

    def run(self):
        while True:
            with self.lock:
                if not self.queue:
                    self.running = False
                    return
                cancel = self.queue.popleft()
            cancel()


# What this process has created with _shared. A forked process has none of its parent's threads.
_process = {}
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_process.clear)


def _shared(create, *args):
    """Returns the object that create returns for this process. It is created when it is first used, because gevent can
    replace all locks after this file is imported."""
    return _process.get(create) or _process.setdefault(create, create(*args))


async def _awaited(value: Any) -> Any:
    """Returns a value, or its result if it is awaitable."""
    while inspect.isawaitable(value):
        value = await value
    return value


async def _outlast(task: asyncio.Future) -> None:
    """Waits for the end of a task, even if the caller is canceled."""
    anyio = sys.modules.get("anyio")  # Without a shield, anyio cancels the caller again and again.
    with anyio.CancelScope(shield=True) if anyio else contextlib.nullcontext():
        while not task.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([task])


async def _join(threads: list[threading.Thread]) -> None:
    while any(thread.is_alive() for thread in threads):
        await asyncio.sleep(0.05)


# The threads that _in_background has started for the current ASGI request.
_threads: contextvars.ContextVar = contextvars.ContextVar("onced_threads", default=None)


def _in_background(function, *args, daemon=False):
    """Runs a function in a thread. Unless it is a daemon, the process does not end before it."""
    thread = threading.Thread(target=_run_in_thread, args=(function, *args), name="onced-background", daemon=daemon)
    try:
        thread.start()
    except RuntimeError:  # The process is ending, or has too many threads.
        function(*args)
    if not daemon and _threads.get() is not None:
        _threads.get().append(thread)


# ----------------------------------------------------------------------------------------------------------------
# Durations, which are numbers of seconds or texts such as "30s".

_DURATIONS = "lease", "retention", "tombstone", "wait", "timeout", "probe_after"  # the names of options and fields

# The units in seconds, as in onced's settings. Months and years differ in length.
_UNITS = {unit: size for size, units in [
    (1e-9, "ns"), (1e-6, "us µs μs"), (1e-3, "ms msec millisecond milliseconds"), (1, "s sec secs second seconds"),
    (60, "m min mins minute minutes"), (3600, "h hr hrs hour hours"), (86400, "d day days"), (7 * 86400, "w week weeks"),
] for unit in units.split()}
_DURATION_PART = re.compile(r"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)\s*([^\W\d]+)\s*")


def _seconds(name: str, value: Any) -> Any:
    """Returns a text such as "1m30s", "24 h", or "30d" in seconds. Other values stay as they are."""
    if not isinstance(value, str):
        return value
    text = value.strip()
    if text == "0":
        return 0
    parts = _DURATION_PART.findall(text)
    known = all(unit.lower() in _UNITS and unit != "M" for _, unit in parts)  # M can mean minutes or months.
    if not parts or not known or _DURATION_PART.sub("", text):
        raise ValueError(f'{name} is {value!r}; expected a number of seconds, or a duration such as "30s"')
    return sum(float(number) * _UNITS[unit.lower()] for number, unit in parts)


def _in_seconds(options: dict[str, Any]) -> dict[str, Any]:
    """Returns options whose durations are in seconds."""
    return {name: _seconds(name, value) if name in _DURATIONS else value for name, value in options.items()}


# ----------------------------------------------------------------------------------------------------------------
# Errors.

_ticks = itertools.count(1)  # orders the events of nested calls
_created: dict[int, int] = {}  # the tick of each NotExecuted, by its id, so that a copy does not inherit it

CODES = {  # the status, the advice, and the title of each error (section 5.12 of the specification)
    "idempotency_key_required": (400, "fix", "An idempotency key is required"),
    "idempotency_key_invalid": (400, "fix", "The idempotency key is invalid"),
    "invalid_request": (400, "fix", "The request is invalid"),
    "unauthenticated": (401, "fix", "The credentials are missing or unknown"),
    "forbidden": (403, "fix", "The credentials do not allow this request"),
    "key_not_found": (404, "fix", "The key has no record"),
    "request_in_progress": (409, "same_key", "The first request with this key is still running"),
    "idempotency_conflict": (409, "fix", "The key was used for a different request"),
    "outcome_unknown": (409, "same_key", "The operation may have happened"),
    "key_expired": (409, "stop", "The key has expired"),
    "stale_token": (409, "stop", "The caller no longer holds the reservation"),
    "already_completed": (409, "stop", "The record is already completed"),
    "response_not_kept": (409, "stop", "The operation is done, but its response was not kept"),
    "step_not_executed": (409, "stop", "The operation has continued without this step"),
    "guard_in_progress": (409, "same_key", "Another request for the same thing is still running"),
    "guard_outcome_unknown": (409, "same_key", "Another request for the same thing may have taken effect"),
    "guard_already_done": (409, "stop", "Another request for the same thing has already been processed"),
    "operation_pending": (409, "same_key", "The request is stored, but its operation has not ended yet"),
    "payment_canceled": (409, "stop", "The operation was interrupted, and will not make its payment"),
    "response_too_large": (413, "fix", "The response is too large to store"),
    "request_too_large": (413, "fix", "The request is too large"),
    "rate_limited": (429, "same_key", "Too many requests"),
    "quota_exceeded": (429, "same_key", "Too many idempotency keys are in use"),
    "upstream_unavailable": (503, "same_key", "The service behind the gateway cannot be reached"),
    "unavailable": (503, "same_key", "onced is temporarily unavailable"),
}


class OncedError(Exception):
    """An error of onced. code is the reason, such as "request_in_progress". retry says what to do next:

    same_key: Repeat the call with the same key, after retry_after seconds.
    stop: Do not repeat the operation, not even with a new key, until someone has checked whether it happened.
    fix: Correct the call.
    """

    final = False  # A node has refused the call, so it must not be repeated.
    uncertain = False  # The call may have taken effect in spite of the error.
    _refused = None  # why a node has turned a new key away

    def __init__(self, code, detail, *, retry=None, retry_after=None, record=None):
        if isinstance(detail, dict) and detail.keys() >= {"code", "detail", "retry"}:  # the args of another error
            super().__init__(code)
            vars(self).update(detail)
            return
        super().__init__(f"{code}: {detail}")
        self.status, advice, self.title = CODES.get(code, CODES["unavailable"])
        self.code, self.detail, self.retry, self.retry_after = code, detail, retry or advice, retry_after
        self.record = record or {}  # the record that caused the error, without its response

    @property
    def args(self) -> tuple[Any, ...]:
        """The message and the fields. Celery's JSON serializer keeps nothing else, and passes them to the class."""
        if type(self).__init__ is not OncedError.__init__ or len(super().args) != 1:
            return super().args
        names = "code", "detail", "retry", "retry_after", "status", "title", "record", "final", "uncertain"
        return (*super().args, {name: getattr(self, name) for name in names})

    @args.setter
    def args(self, args: tuple[Any, ...]) -> None:
        BaseException.args.__set__(self, args)

    def __reduce__(self) -> tuple[Any, ...]:
        return _new_error, (type(self), super().args), vars(self)


def _new_error(kind: type[OncedError], args: tuple[Any, ...]) -> OncedError:
    """Returns an error without calling its constructor, which can have other parameters in a subclass."""
    return kind.__new__(kind, *args)


def _is_guard_refusal(error: BaseException) -> bool:
    """Reports whether a guard has refused a key, which therefore stays unused."""
    return isinstance(error, OncedError) and str(error.code).startswith("guard_")


def _order_is_paid() -> OncedError:
    return OncedError("guard_already_done", "The order is already paid. Do not send this request again, even with a new key.")


def _too_large(limit: int) -> OncedError:
    return OncedError("request_too_large", f"the request body exceeds {limit} bytes")


def _unreadable_body() -> OncedError:
    return OncedError("idempotency_key_invalid", "the body cannot be parsed, so its key cannot be read")


def _incomplete_body() -> OncedError:
    # An earlier request with the same key may have been executed, so the client must not use a new one.
    return OncedError("invalid_request", "the request body is incomplete", retry="same_key", retry_after=1)


class _GuardInside(OncedError):
    """Says that a guard cannot work, because an outer middleware has reserved the key without it, or a gateway holds the order."""


class NotExecuted(Exception):
    """Says that an operation had no effect, so that its key can be used again."""

    def __init__(self, *args: Any, **named: Any) -> None:
        super().__init__(*args, **named)
        _created[id(self)] = next(_ticks)
        weakref.finalize(self, _created.pop, id(self), None)


class _Unprotected(Exception):
    """Says that a request passes. It has no key and needs none, or an outer middleware runs it with the same record."""


class _Asked(Exception):
    """Says that the cluster has responded to a reserve with a question for the lookup. This is not a reservation."""

    def __init__(self, question: dict[str, Any]) -> None:
        super().__init__("the cluster asks for a lookup")
        self.question = question


# ----------------------------------------------------------------------------------------------------------------
# Finds what the dump of a model lacks.
#
# pydantic dumps only the fields that are loaded, and SQLAlchemy unloads those of a row at each commit. Reading a field
# would load it, which changes the fingerprint of a request, and fails after the session is closed. So this module reads
# only __dict__, and calls no method of a model.

_warned: set[object] = set()


def _warn_once(log: logging.Logger, subject: object, message: str) -> None:
    if subject not in _warned:
        _warned.add(subject)
        log.warning("%s", message)


def _dump_model(model: Any, method: str, problems: list[Any]) -> Any:
    """Returns the result of a model's method, and adds what its rows lack to problems."""
    parts = _dumped_parts(model) if "sqlalchemy" in sys.modules else []
    lacks = list(_lacks(parts))
    dump = getattr(model, method)()
    # A serializer loads the fields that it reads. So does a computed field, but after the others were dumped.
    if lacks and not any(getattr(kind, "model_computed_fields", None) for _, kind, _ in parts):
        lacks = _lacks(parts)
    problems += lacks
    return dump


def _lacks(parts: Any) -> Any:
    """Yields a description of each row whose dump lacks fields, and whether a commit or a rollback has emptied it."""
    for part, kind, annotation in parts:
        if row := _attributes_of(part).get("_sa_instance_state"):
            columns = set(row.mapper.column_attrs.keys())
            expired = columns & row.expired_attributes
            # A flush also expires columns, such as one that an SQL expression has set, but never the primary key.
            lacks_key = row.mapper.get_property_by_column(row.mapper.primary_key[0]).key in expired
            has_only_key = len(expired) >= max(len(columns) - 1, 2)  # as after the refresh of a relationship
            lost = columns if lacks_key or has_only_key else set()
            # In a field whose type is a base model, pydantic dumps only the fields of the base.
            declared = (_dumped_fields(base) for base in kind.__mro__ if _mentions(annotation, base))
            dumped = next(filter(None, declared), _dumped_fields(kind) or lost)
            if names := dumped - _attributes_of(part).keys():
                yield f"a {kind.__name__} whose fields {sorted(names)} are not loaded", bool(names & lost)


def _mentions(annotation: Any, kind: type) -> bool:
    return annotation is kind or any(_mentions(inner, kind) for inner in get_args(annotation))


def _attributes_of(value: Any) -> Any:
    """Is like vars, without the object's own __getattribute__ or __getattr__."""
    return object.__getattribute__(value, "__dict__") if type(value).__dictoffset__ else {}


@functools.lru_cache
def _dumped_fields(kind: Any) -> Any:
    """Returns the annotation of each field that pydantic dumps."""
    fields = kind.model_fields if hasattr(kind, "__pydantic_private__") else {}
    return {name: field.annotation for name, field in fields.items() if not field.exclude}


def _dumped_parts(root: Any) -> Any:
    """Returns a value and all values in it except strings and numbers, each with its type and the annotation of its field."""
    pending = [(root, None)]
    parts = {}
    for value, annotation in pending:
        kind: Any = type(value)
        if kind in (str, int, float) or id(value) in parts:
            continue
        parts[id(value)] = value, kind, annotation
        if fields := _dumped_fields(kind):
            pending += [(_attributes_of(value).get(name), fields[name]) for name in fields]
        elif issubclass(kind, (list, tuple, set, frozenset, dict, collections.deque)) or hasattr(kind, "__dataclass_fields__"):
            # Unlike iter and getattr, this runs no code of the value's class.
            pending += [(part, annotation) for part in gc.get_referents(value)]
    return parts.values()


# ----------------------------------------------------------------------------------------------------------------
# The limits that several parts of the client share.

CALL_TIMEOUT = 10  # seconds for reserving a key, and for storing a response before the client gets an error
_TRY_TIMEOUT = 5  # seconds for one try of a call, in addition to its wait
RECORD_TIMEOUT = 300  # seconds for which the middleware keeps trying to store the response after that
MAX_IDLE = 60  # seconds after which an idle connection to a node is closed
CANCEL_TIMEOUT = 60  # seconds for which a client keeps trying to cancel a reserve whose result is not known
NAVIGATION_WAIT = 10  # the default of wait for a browser, which shows only the response to a second click
MAX_DECOMPRESSED = 32 << 20  # bytes to which stored data is decompressed at most


# ----------------------------------------------------------------------------------------------------------------
# Headers, and responses as the cluster stores them.


def _values(headers, name) -> list:
    """Returns the values of all lines of a header, whose name is given in lower case."""
    return [value for header, value in headers if header.lower() == name]


def _end_to_end(headers) -> list:
    """Leaves out headers that are only for one connection, and those that the middleware sets itself."""
    left_out = {"connection", "proxy-connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade",
                "proxy-authenticate", "proxy-authorization", "content-length", "onced-outcome"}
    left_out.update(name.strip().lower() for line in _values(headers, "connection") for name in line.split(","))
    return [header for header in headers if header[0].lower() not in left_out]


def _readable(headers: list, body: bytes, accepted: str | None) -> tuple[list, bytes]:
    """Returns a stored response in a coding that the given Accept-Encoding allows, or raises ValueError."""
    codings = re.findall(r"[^\s,]+", ",".join(_values(headers, "content-encoding")).lower())
    weights = {name: weight or "1" for name, weight in
               re.findall(r"([^\s,;]+)(?:\s*;\s*q=([0-9.]+))?", (accepted or "").lower())}
    codings = [coding for coding in codings if coding != "identity"]
    if not body or all(weights.get(coding, weights.get("*", "0")).strip("0.") for coding in codings):
        return headers, body
    if set(codings) <= {"gzip", "x-gzip", "deflate"}:
        with contextlib.suppress(ValueError):
            plain = functools.reduce(lambda data, _: _decompress(data), codings, body)
            return [header for header in headers if header[0].lower() != "content-encoding"], plain
    if accepted is None:  # Such a client accepts any coding (RFC 9110), although many cannot read them.
        return headers, body
    raise ValueError(f"its response can only be replayed with Accept-Encoding: {', '.join(codings)}")


def _decompress(data: bytes) -> bytes:
    """Decompresses gzip, zlib, or raw deflate data. Raises ValueError if it is invalid or exceeds MAX_DECOMPRESSED."""
    for bits in zlib.MAX_WBITS + 32, -zlib.MAX_WBITS:  # with and without a header
        rest, plain = data, bytearray()
        with contextlib.suppress(zlib.error):
            while len(plain) < MAX_DECOMPRESSED:  # gzip can have several members.
                stream = zlib.decompressobj(bits)
                plain += stream.decompress(rest, MAX_DECOMPRESSED - len(plain))
                rest = stream.unused_data
                if not stream.eof:
                    break
                if not rest:
                    return bytes(plain)
    raise ValueError("the compressed data is invalid or too large")


def _markers(replayed, expires=None) -> list:
    markers = [("idempotency-replayed", "true" if replayed else "false")]
    return markers + [("idempotency-expires", expires)] if expires else markers


def _encode_response(status, headers, body) -> dict:
    """Returns a response as JSON for the API. If the body is None, it is not kept."""

    def encode(data):
        try:
            return data.decode(), []
        except UnicodeDecodeError:
            return base64.b64encode(data).decode(), ["base64"]

    lines = []
    for name, value in headers:
        text, encoding = encode(value.encode("latin-1"))
        lines.append([name, text, *encoding])
    if body is None:
        return {"status": status, "headers": lines, "body_omitted": True}
    text, encoding = encode(body)
    return {"status": status, "headers": lines, "body_base64" if encoding else "body": text}


def _decode_response(response) -> tuple:
    """Returns the status, the headers, and the body, which is None if it was not kept."""
    headers = [(name, (base64.b64decode(value) if encoding else value.encode()).decode("latin-1"))
               for name, value, *encoding in response["headers"]]
    body = base64.b64decode(response["body_base64"]) if "body_base64" in response else response.get("body", "").encode()
    return response["status"], headers, None if response.get("body_omitted") else body


# ----------------------------------------------------------------------------------------------------------------
# Results of once.
#
# A result is stored as plain JSON, which every client can read. If it has other types, the header Onced-Types has their
# shape: the name of a type, or a list with the name of a container and the shape of each element. A dictionary has two
# elements for each member: the key and the value. The shape of plain JSON is null.

_SCALARS: dict[str, tuple[Any, Callable, Callable]] = {  # the type, and the conversions to and from JSON
    "decimal": (Decimal, str, Decimal),
    "datetime": (datetime, datetime.isoformat, datetime.fromisoformat),  # before date, which is its base class
    "date": (date, date.isoformat, date.fromisoformat),
    "time": (time_of_day, time_of_day.isoformat, time_of_day.fromisoformat),
    "timedelta": (timedelta, timedelta.total_seconds, lambda seconds: timedelta(seconds=seconds)),
    "uuid": (UUID, str, UUID),
    "bytes": ((bytes, bytearray), lambda data: base64.b64encode(data).decode(), base64.b64decode),
}
_CONTAINERS = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}


class _NotRun(TypeError):
    """Says that a result contains work that has not run, or not ended."""

    def __str__(self) -> str:
        return (f"got a {self.args[0]} instead of a value, so its work may not have run; return the result of the "
                "work, and use AsyncClient if it is asynchronous")


def _store_result(result: Any, log: logging.Logger, not_kept: Callable[[Exception], None]) -> tuple[dict, Any]:
    """Returns the response that stores the result of a function, and what the first call of once returns."""
    if inspect.isroutine(result) or isinstance(result, functools.partial):  # such as "lambda: charge"
        raise _NotRun(type(result).__name__)
    try:
        response = _encode_result(result, log)
        return response, _stored_result({"response": response})
    except _NotRun:
        raise
    except Exception as error:  # noqa: BLE001 (The operation has happened, whatever is wrong with its result.)
        not_kept(error)
        return _encode_response(200, [], None), result


def _failure_of(result: Any) -> str | None:
    """Returns the outcome if a result is an HTTP response that does not say that the operation is done, or else None."""
    with contextlib.suppress(Exception):  # It is no response. The attributes of a row or a proxy can raise any error.
        status, reported = result.status_code, result.headers.get("Onced-Outcome")
        if reported in ("not-executed", "unknown"):
            return reported
        if status >= 500 and not reported:
            return "unknown"
    return None


def _encode_result(result: Any, log: logging.Logger) -> dict[str, Any]:
    """Returns the response that stores a result, or raises an error if that is impossible."""
    text, shape = _result_json(result, log)
    headers = [("content-type", "application/json")]
    if shape:
        types = json.dumps(shape, separators=(",", ":"))
        if len(types) > 1024:  # The shape of a long list repeats itself.
            types = base64.b64encode(zlib.compress(types.encode())).decode()
        headers.append(("Onced-Types", f"python {types}"))
    return _encode_response(200, headers, text.encode())


def _stored_result(stored: dict) -> Any:
    """Returns the result of once in a replay."""
    _, headers, body = _decode_response(stored["response"])
    if body is None and _values(headers, "onced-erased"):
        raise OncedError("response_not_kept", "the operation is done, but its result was erased")
    if body is None:
        raise OncedError("response_not_kept", "the operation is done, but its result was not kept, because it was too "
                         "large or had a type that cannot be stored, such as the response of a framework")
    language, _, types = "".join(_values(headers, "onced-types")).partition(" ")
    shape = None
    if language == "python":
        with contextlib.suppress(ValueError):
            shape = json.loads(types if types.startswith(("[", '"')) else _decompress(base64.b64decode(types)))
    return _restore(json.loads(body.decode()), shape)


def _result_json(result: Any, log: logging.Logger) -> tuple[str, Any]:
    """Is like _to_json. It refuses an emptied row, and warns of one that lacks some fields."""
    def on_lack(lack: str, is_emptied: bool) -> None:
        if is_emptied:
            raise TypeError(f"{lack} cannot be stored; call session.refresh first")
        _warn_once(log, lack, f"a result is stored with {lack}")

    return _to_json(result, on_lack)


def _to_json(value: Any, on_lack: Callable) -> tuple[str, Any]:
    """Returns a value as JSON, and its shape. It calls on_lack for each row in it whose dump lacks fields."""
    with contextlib.suppress(TypeError):
        return json.dumps(value), None
    unsupported: list = []
    plain, shape = _flatten(value, unsupported)
    for part in unsupported:
        if isinstance(part, str):
            raise TypeError(f"{part} cannot be stored as JSON")
        on_lack(*part)
    return json.dumps(plain), shape


def _flatten(value: Any, unsupported: list, hashable: bool = False) -> tuple[Any, Any]:
    """Returns a value in JSON's types, and its shape. It continues after an unsupported part, to find any _NotRun."""
    if value is None or isinstance(value, (str, int, float)):
        return value, None
    if isinstance(value, timedelta) and abs(value.days) > 90_000:  # As a float, it would lose its microseconds.
        unsupported.append("a timedelta of centuries")
    for name, (kind, encode, _) in _SCALARS.items():
        if isinstance(value, kind):
            return encode(value), name
    if isinstance(value, Mapping):
        members, shapes = {}, []
        for key, member in value.items():
            key, key_shape = _flatten(key, unsupported, True)
            key = key if isinstance(key, str) else json.dumps(key)
            if key in members:
                unsupported.append(f"the repeated key {key!r}")
            members[key], shape = _flatten(member, unsupported)
            shapes += [key_shape, shape]
        return members, ["dict", *shapes] if any(shapes) else None
    if isinstance(value, (list, tuple, set, frozenset)):
        unordered = isinstance(value, (set, frozenset))
        name = "frozenset" if isinstance(value, frozenset) else "set" if unordered else "tuple" if hashable else "list"
        pairs = [_flatten(element, unsupported, name != "list") for element in value]
        if unordered:  # The fingerprint of a request must be the same in every process.
            pairs.sort(key=json.dumps)
        shapes = [shape for _, shape in pairs]
        return [plain for plain, _ in pairs], [name, *shapes] if name != "list" or any(shapes) else None
    if isinstance(value, enum.Enum):
        return _flatten(value.value, unsupported, hashable)
    if isinstance(value, (Awaitable, Generator, AsyncGenerator, Future, map, filter)):
        raise _NotRun(type(value).__name__)
    if not hashable:
        if dataclasses.is_dataclass(type(value)):
            fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
            return _flatten(fields, unsupported)
        for method in "model_dump", "to_dict":  # of pydantic, and of Stripe and other libraries
            if hasattr(type(value), method):
                return _flatten(_dump_model(value, method, unsupported), unsupported)
    unsupported.append(f"a value of type {type(value).__name__}")
    return None, None


def _restore(plain: Any, shape: Any) -> Any:
    """Reverses _flatten. A part whose shape is unknown or does not fit stays plain JSON."""
    with contextlib.suppress(TypeError, ValueError, LookupError, ArithmeticError, AttributeError):
        if isinstance(shape, str):
            return _SCALARS[shape][2](plain)
        if shape and shape[0] == "dict" and len(shape) == 1 + 2 * len(plain):
            members = zip(plain.items(), shape[1::2], shape[2::2])
            return {_restore_key(key, key_shape): _restore(value, value_shape)
                    for (key, value), key_shape, value_shape in members}
        if shape and isinstance(plain, list) and len(shape) == 1 + len(plain):
            return _CONTAINERS[shape[0]](map(_restore, plain, shape[1:]))
    return plain


def _restore_key(key: str, shape: Any) -> Any:
    """Restores the key of a dictionary. One that is not a string in JSON has been converted to JSON text."""
    return _restore(json.loads(key) if shape == "timedelta" or isinstance(shape, list) else key, shape)


# ----------------------------------------------------------------------------------------------------------------
# Warnings about parts of a request that its fingerprint misses. An error would break working programs.

_RISK = "so other values get the first result; pass a dict with all values that count"


def _request_json(request: Any, log: logging.Logger) -> str:
    """Returns the text that the fingerprint of a request is made of, and warns of what that lacks."""
    text, _ = _to_json(request, lambda lack, _: _warn_once(log, ("request", lack), f"request has {lack}, {_RISK}"))
    with contextlib.suppress(Exception):
        marshal.dumps(request)  # It refuses all but the built-in types, and is much faster than the search below.
        return text
    with contextlib.suppress(Exception):  # A warning must not stop the call.
        for part, kind, _ in _dumped_parts(request):
            if lost := _uncompared_names(part, kind):
                _warn_once(log, kind, f"{lost!r:.200} of the {kind.__name__} in request is not fully compared, {_RISK}")
    return text


def _uncompared_names(value: Any, kind: Any) -> list[str]:
    """Returns the private attributes and unset fields of a model of pydantic, or the repeated fields of a form."""
    if issubclass(kind, Mapping) and hasattr(kind, "getlist"):
        return [name for name in value if len(value.getlist(name)) > 1]
    if not hasattr(kind, "__pydantic_private__"):
        return []
    unset = () if hasattr(kind, "__mapper__") else _dumped_fields(kind).keys() - vars(value)  # A row has its own warning.
    return [*(value.__pydantic_private__ or ()), *unset]


# ----------------------------------------------------------------------------------------------------------------
# The warning about enums whose text differs between versions of Python.
#
# Python 3.11 has changed str for IntEnum and for flags, and format for enums that derive from str or int. A name made of
# such a text changes with an upgrade, and a retry then misses its record. Using the value instead would do the same to
# the records that exist, so only the application can make that change.


def _text_for(what: str, value: Any, convert: Callable[[Any], str] = str, log: logging.Logger | None = None) -> str:
    """Returns the text of a value that identifies records, and warns if that depends on the version of Python."""
    text = convert(value)
    kind = type(value)
    if isinstance(value, enum.Enum) and _text_has_changed(kind, convert):
        _warn_once(log or logging.getLogger("onced"), (what, kind),
                   f"the {what} is a member of {kind.__name__}, whose text depends on Python's version, so retries can run "
                   f"again after an upgrade; pass its .value, or keep its existing keys with the string {text!r}")
    return text


def _text_has_changed(kind: Any, convert: Callable[[Any], str]) -> bool:
    has_changed = issubclass(kind, (enum.IntEnum, enum.Flag)) or convert is format and issubclass(kind, (str, int))
    has_default_text = kind.__str__ in (enum.Enum.__str__, enum.Flag.__str__, enum.IntEnum.__str__)
    is_of_django = hasattr(kind, "choices")  # Its text is always its value.
    return has_changed and has_default_text and not is_of_django


# ----------------------------------------------------------------------------------------------------------------
# The canonical form of JSON, which is part of a fingerprint.


def _part(data: str | bytes) -> bytes:
    data = data.encode("latin-1") if isinstance(data, str) else data
    return _number(len(data)) + data


@functools.lru_cache(1024)
def _number(n: int) -> bytes:
    out = bytearray()
    while n >= 128:
        out.append(n & 127 | 128)
        n >>= 7
    out.append(n)
    return bytes(out)


class _Memo(dict[Any, bytes]):
    """Remembers some results of a function. A lookup is several times faster than a call through lru_cache."""

    def __init__(self, compute: Callable[[Any], bytes]) -> None:
        self.compute = compute

    def __missing__(self, key: Any) -> bytes:
        if len(self) > 1024:
            self.clear()
        return self.setdefault(key, self.compute(key))


_LENGTHS = _Memo(_number)
_CONSTANT_TAGS = {True: b"t", False: b"f", None: b"z"}


def _canonical_json(body: bytes) -> bytearray | None:
    """Returns an encoding that is the same for two texts with the same meaning. Returns None if the body is not valid
    JSON, repeats a member, or is nested too deeply."""

    def members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(by_name := dict(pairs)) < len(pairs):
            raise ValueError("repeated member")
        return by_name

    def reject(constant: str) -> None:
        raise ValueError(constant)  # such as NaN

    out = bytearray()
    try:
        # Equal integers share one object, as small ones do without a hook.
        value = json.loads(body.decode(), parse_int=functools.lru_cache(2048)(str.encode), parse_float=str.encode,
                           parse_constant=reject, object_pairs_hook=members)
        _write_values(out, [value], _Memo(lambda name: _part(name.encode())), 0)
    except (ValueError, RecursionError):
        return None
    return out


def _write_values(out: bytearray, values: Any, names: _Memo, depth: int) -> None:
    """Appends the elements of a list, or the members of a dict. In them, a number is its bytes as written.
    One loop handles all types, because a call would cost more than most values."""
    if depth > 128:
        raise ValueError("nested too deeply")
    is_object = type(values) is dict
    for value in sorted(values) if is_object else values:  # Code points have the same order as their UTF-8.
        if is_object:
            out += names[value]
            value = values[value]
        kind = type(value)
        if kind is str:
            value = value.encode()
            out += b"s"
            out += _LENGTHS[len(value)]
            out += value
        elif kind is bytes:
            out += b"n"
            out += _LENGTHS[len(value)]
            out += value
        elif kind is list or kind is dict:
            out += b"[" if kind is list else b"{"
            out += _LENGTHS[len(value)]
            if value:
                _write_values(out, value, names, depth + 1)
        else:
            out += _CONSTANT_TAGS[value]


# ----------------------------------------------------------------------------------------------------------------
# Fingerprints of requests.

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


# ----------------------------------------------------------------------------------------------------------------
# Keys and accounts.


def _is_anonymous(account: Any) -> bool:
    """Reports whether a value is a framework's user for clients that are not logged in."""
    return getattr(account, "is_anonymous", None) is True or getattr(account, "is_authenticated", None) is False


def _is_nobody(account: Any) -> bool:
    """Reports whether the result of an account function, such as "is_authenticated and id", means no account. That
    includes the text of a missing ID, which all anonymous clients would share."""
    return account is False or account in (None, "", "None") or _is_anonymous(account)


def _account_name(account: Any, log: logging.Logger | None = None) -> str:
    """Returns the text of an account. Raises TypeError if different clients could share it, or if it could change."""
    name = _text_for("account", account, str, log)
    if type(account) in (str, int) and " at 0x" not in name:
        return name
    vague = re.search(" at 0x[0-9a-fA-F]+[>;]", name) or name in ("", "None", "nan") and not isinstance(account, str)
    kinds = bool, Mapping, set, frozenset, type, BaseException, Awaitable, Iterator, Future, functools.partial
    if vague or isinstance(account, kinds) or inspect.isroutine(account) or _is_anonymous(account):
        kind = account.__class__.__name__  # of the object behind a lazy proxy
        what = "text with the address of an object" if isinstance(account, str) else f"a value of type {kind}"
        raise TypeError(f"{what} cannot identify an account; expected an ID, such as a string, a number, or a UUID")
    return name


def _given_account(account: Any, log: logging.Logger) -> str:
    """Returns the text of an account that was passed to once. Guests would share an empty one."""
    name = _account_name("" if account is None else account, log)
    if _is_nobody(name.strip()):
        raise ValueError(f"account is {account!r}; pass the ID of a customer, or omit the option if all callers share the key")
    return name


def tenant_of(account: str) -> str:
    """Returns the name of an account as the API accepts it. If its characters or its length must change, a hash is added."""
    if re.fullmatch("[A-Za-z0-9._:@-]{1,128}", account) and not re.search("@[A-Za-z0-9_-]{22}$", account):
        return account
    digest = hashlib.sha256(f"onced account v1 {account}".encode()).digest()
    return re.sub("[^A-Za-z0-9._:@-]", "_", account)[:105] + "@" + base64.urlsafe_b64encode(digest[:16]).decode().rstrip("=")


def parse_key(lines: list[str]) -> str:
    """Returns the key of a request, given the values of all Idempotency-Key lines (section 4 of the specification)."""
    if not lines:
        raise OncedError("idempotency_key_required", "the request has no Idempotency-Key header")
    if len(lines) > 1:
        raise OncedError("idempotency_key_invalid", f"the request has {len(lines)} Idempotency-Key headers; send one")
    value = lines[0].strip(" \t")
    key = value
    if value.startswith('"'):
        if not re.fullmatch(r'"([^"\\]|\\["\\])*"', value):
            raise OncedError("idempotency_key_invalid", "the quoted key is invalid; expected one closing quote, and "
                             r'only the escapes \" and \\')
        key = re.sub(r"\\(.)", r"\1", value[1:-1])
    elif "," in value or " " in value:
        raise OncedError("idempotency_key_invalid", "a key that contains a comma or a space must be quoted")
    if not re.fullmatch(r"[ -~]{1,191}", key) or key != key.strip(" "):
        raise OncedError("idempotency_key_invalid", "expected a key with 1 to 191 printable ASCII characters that does "
                         "not begin or end with a space")
    return key


def _text_of_id(found: Any) -> str:
    """Returns the text of the key function's result. Raises an error if different IDs could have this text."""
    expected = "; expected a string or an integer"
    if isinstance(found, UUID):
        return str(found)
    if isinstance(found, float) and not (found.is_integer() and abs(found) < 2 ** 53):
        problem = "a fraction or an imprecise number" + expected
    elif isinstance(found, (int, float)) and not isinstance(found, bool):
        return str(int(found))
    elif not isinstance(found, str):
        problem = f"of the type {type(found).__name__}{expected}"
    elif re.search("[\ud800-\udfff\ufffd]", found):  # Parsers replace invalid bytes with U+FFFD.
        problem = "not valid Unicode"
    elif found.strip(" \t") != found:  # All clients would share a blank field of a form.
        problem = "padded with spaces"
    elif "[object Object]" in found:
        problem = "the text of an object" + expected
    elif re.match(r"(?:undefined|null|None|nil|NaN|<no value>)\Z|\{\{|\$\{|<%|<\?", found):
        problem = "a placeholder, which all operations would share"
    else:
        return found.encode().decode()  # For a member of an enum, str would return its name.
    raise OncedError("idempotency_key_invalid", f"the key is {problem}")


def _plain_key(text: str) -> str:
    """Returns an ID as its key. One that is not a valid key, or looks like an encoded one, is preceded by its length, or
    replaced by a digest. The Go package stored is the reference."""
    def is_valid(key: str) -> bool:
        return len(key) <= 191 and bool(re.fullmatch(r'(?!")[!-+\--~]+', key))

    def is_encoded(key: str) -> bool:
        head = re.match("(0|[1-9][0-9]*):", key)
        end = head.end() + int(head[1]) if head else len(key) + 1
        return end == len(key) or end < len(key) and is_encoded(key[end:])

    if is_valid(text) and not text.startswith("sha256:") and not is_encoded(text):
        return text
    joined = f"{len(text.encode())}:{text}"
    return joined if is_valid(joined) else "sha256:" + _base64url(hashlib.sha256(joined.encode()).digest())


# ----------------------------------------------------------------------------------------------------------------
# One exchange of HTTP/1.1. With http.client, parsing the headers would be the most expensive part of a call.
#
# Bytes that remained on a connection would become the response to another customer's call. A connection is therefore
# used again only if its response has exactly one valid length, and nothing follows it.

_MAX_HEAD = 64 << 10  # bytes, also of the lines between chunks
_VALID_HEAD = re.compile(r"HTTP/1\.[01] (?!101)[1-5][0-9][0-9](?: [\t -\xff]*)?"  # the status line
                         r"(?:\r\n[-\w!#$%&'*+.^`|~]+:[\t -\xff]*)*", re.ASCII)
_VALID_LENGTH = re.compile("[0-9]{1,12}")
_CHUNK_LINE = re.compile(rb"([0-9a-fA-F]{1,8})(?:;[^\r\n]*)?")


def _request_bytes(method: str, path: str, headers: dict[str, str], body: bytes | None) -> bytes:
    """Returns a request. Its path is already escaped."""
    lines = [f"{method} {path} HTTP/1.1", "Accept-Encoding: identity"]
    for name, value in headers.items():
        if "\r" in value or "\n" in value:
            raise ValueError(f"the header {name} contains a line break")
        lines.append(f"{name}: {value}")
    if body:
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n" + (body or b"")


def _malformed(part: str) -> Exception:
    return http.client.HTTPException(f"the response has an invalid {part}")


class _Incoming:
    """Reads a response. The names of its headers are in lower case."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.unread = bytearray()
        self.read_head()
        while self.status < 200:  # an interim response
            self.read_head()
        self.body = bytes(self.read_body())
        if self.unread or "close" in self.headers.get("connection", "").lower():
            self.is_reusable = False

    def read_head(self) -> None:
        head = self.take_until(b"\r\n\r\n").decode("latin-1")
        if not _VALID_HEAD.fullmatch(head):
            raise _malformed("head")
        first, *lines = head.split("\r\n")
        self.status = int(first[9:12])
        self.is_reusable = first.startswith("HTTP/1.1")
        self.headers: dict[str, str] = {}
        for line in lines:
            name, _, value = line.partition(":")
            name, value = name.lower(), value.strip(" \t")
            if name in self.headers and name in ("content-length", "transfer-encoding", "connection"):
                self.headers[name] += ", " + value
            self.headers.setdefault(name, value)

    def read_body(self) -> bytearray:
        length = self.headers.get("content-length")
        coding = self.headers.get("transfer-encoding")
        if self.status in (204, 304):
            if (length, coding) != (None, None):  # A body may follow nevertheless.
                self.is_reusable = False
            return bytearray()
        if coding is not None:
            if coding.lower() != "chunked" or length is not None:
                raise _malformed("Transfer-Encoding")
            return self.read_chunks()
        if length is not None:
            if not _VALID_LENGTH.fullmatch(length):
                raise _malformed("Content-Length")
            return self.take(int(length))
        self.is_reusable = False
        while data := self.sock.recv(_MAX_HEAD):
            self.unread += data
        return self.unread

    def read_chunks(self) -> bytearray:
        body = bytearray()
        while line := _CHUNK_LINE.fullmatch(self.take_until(b"\r\n")):
            size = int(line[1], 16)
            if not size:
                if self.take(2) != b"\r\n":  # Trailers follow, which nothing needs.
                    self.is_reusable = False
                return body
            body += self.take(size)
            if self.take(2) != b"\r\n":
                break
        raise _malformed("chunk")

    def take_until(self, end: bytes) -> bytearray:
        while (size := self.unread.find(end)) < 0:
            if len(self.unread) > _MAX_HEAD:
                raise _malformed("line")
            self.receive()
        return self.take(size + len(end))[:size]

    def take(self, size: int) -> bytearray:
        while len(self.unread) < size:
            self.receive()
        data = self.unread[:size]
        del self.unread[:size]
        return data

    def receive(self) -> None:
        data = self.sock.recv(_MAX_HEAD)
        if not data:
            raise http.client.HTTPException("the connection was closed before the end of the response")
        self.unread += data


# ----------------------------------------------------------------------------------------------------------------
# An error speaks only for its own operation.
#
# A NotExecuted or an OncedError that leaves an inner call says nothing about what the code around it has done before. Two
# things reveal where it comes from: the context, and the time at which it has left its call. A thread or a queue can lose
# the context. The time proves less for an error that is older than its call, because unrelated calls can share a constant.

_current: contextvars.ContextVar[Any] = contextvars.ContextVar("onced_operation", default=None)
_frame: contextvars.ContextVar[_Frame | None] = contextvars.ContextVar("onced_frame", default=None)


def _is_nested() -> bool:
    """Reports whether the caller is inside protected code, whose outcome would be unknown if the call failed."""
    operation = _current.get()  # A named operation is already current during its own reserve.
    return bool(_frame.get() or getattr(operation, "token", 0) or getattr(operation, "is_nested", False))


class _Frame:
    """One run of a user's function, step, lookup, or handler. That of a handler is found through _current."""

    def __init__(self) -> None:
        self.began = next(_ticks)
        self.inner = weakref.WeakValueDictionary[int, BaseException]()  # the errors of its inner calls, by their id
        self.statuses: set[int] = set()  # of these errors
        self.last_error: BaseException | None = None  # of a handler's inner call, which can be the refusal of a guard
        self.own: list[BaseException] = []  # the errors of its steps

    def __enter__(self) -> None:
        self.began = next(_ticks)
        self.outer = _frame.get()
        _frame.set(self)

    def __exit__(self, *_: object) -> None:
        _frame.set(self.outer)

    def is_inner(self, error: BaseException) -> bool:
        """Reports whether an error is from an inner call, which can have run in a pool of processes."""
        if error in self.own:
            return False
        process, left = vars(error).get("_onced_left", (os.getpid(), 0))
        return id(error) in self.inner or left > self.began or process != os.getpid()


class _NotingError:
    """Surrounds a call, or a step of owner, and notes the error that leaves it. A guard's refusal has its own rules."""

    def __init__(self, owner: _Frame | None = None) -> None:
        self.owner = owner

    def __enter__(self) -> None:
        self.began = next(_ticks)

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if not isinstance(error, (NotExecuted, OncedError)):
            return
        if handler := _current.get():
            handler.watch.last_error = error
            is_conflict = isinstance(error, OncedError) and error.code == "idempotency_conflict"
            if is_conflict and vars(error)["record"].get("key", "") == getattr(handler, "key", None):
                handler.client.log.warning("a handler has called onced with the key of its own request; take the middleware off this route")
        if _is_guard_refusal(error):
            return
        fields = vars(error)
        process, left = fields.get("_onced_left", (os.getpid(), 0))
        if _created.get(id(error), self.began) >= self.began or process != os.getpid():
            left = next(_ticks)
        elif threading.current_thread() is not threading.main_thread():  # It can work for any code that began earlier.
            left = max(left, self.began)
        fields["_onced_left"] = os.getpid(), left
        if self.owner:
            self.owner.own.append(error)
        for outer in _frame.get(), handler and handler.watch:
            if outer and outer is not self.owner:
                outer.inner[id(error)] = error
                if isinstance(error, OncedError):
                    outer.statuses.add(error.status)


# ----------------------------------------------------------------------------------------------------------------
# Calls to the nodes.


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


# ----------------------------------------------------------------------------------------------------------------
# Combines concurrent calls into batches, which saves CPU time here and on the node.
#
# A batch is only a shortcut for the first try of a call. What it does not decide continues alone, in Client._call. The
# thread of its first member sends it, so there is no thread to restart after a fork, or to wait for at a shutdown.

_BUSY_CALLS = 3  # With fewer concurrent calls, a batch is not worth the wait.
_GATHER_PAUSES = [0.001] * 5  # seconds. A batch leaves after a pause in which nobody has joined it.
_BATCH_TIME = 0.5  # seconds for the response. A replay must not wait long for members that need a majority.
_ALONE_TIME = 5  # seconds without batches after one has failed
_MIN_TIMEOUT = 2  # seconds. A call with a shorter timeout or lease cannot afford a batch that fails.
_MAX_MEMBERS = 32  # Proxies often refuse bodies above 1 MiB.
# A large call would delay the others, and a node applies max_request_bytes only to single calls. Renewals cannot wait.
_MAX_MEMBER_BYTES = {"reserve": 1 << 10, "release": 1 << 10, "complete": 16 << 10}


class _Member:
    """A call that a batch may contain. Its options are those of Client._call."""

    body = b""
    result: dict[str, Any] | None = None
    resume: Callable[[], None] | None = None  # continues a call for which no thread waits
    uncertain = False  # It may have taken effect in a batch.
    has_left = False  # No batch may send it anymore.

    def __init__(self, client: Client, key: str, call: str, fields: dict[str, Any], scope: str, *, account: Any = None,
                 wait: Any = 0, timeout: Any = 30, quiet: bool = False) -> None:
        self.client, self.key, self.call = client, key, call
        self.fields, self.scope, self.account = fields, scope or "", account
        self.may_wait, self.timeout = bool(wait), _seconds("timeout", timeout)
        self.began = time.monotonic()

    def wait(self) -> None:
        """Takes part in a batch if it can, and waits for its end."""
        if batch := self.join():
            if batch.leader is self:
                batch.lead()
            elif batch.running.acquire(timeout=_BATCH_TIME):
                batch.running.release()  # wakes the next member
            with batch.lane.lock:
                self.has_left = True

    def then(self, resume: Callable[[], None], submit: Callable[[Callable[[], None]], None]) -> None:
        """Is like wait, but returns at once, and calls resume afterward. submit runs a function in a thread."""
        self.resume = resume
        if not (batch := self.join()):
            submit(resume)
        elif batch.leader is self:
            try:
                submit(batch.lead)
            except RuntimeError:  # The process is ending. Later calls must not wait for this batch.
                batch.lane.close(batch)
                raise

    def join(self) -> _Batch | None:
        client = self.client
        node, cluster = client.nodes[client._current], client.cluster_id
        if not cluster or not node.enforces or self.began < node.alone_until or not self.may_join():
            return None
        # Reserves never delay the calls of holders. A forked process lacks the thread that would send its parent's batch.
        lane: _Lane = client._lanes[node, cluster, self.call == "reserve", not self.resume, os.getpid()]
        if not lane.enter(self):
            return None
        tenant = None if self.account is None else tenant_of(_account_name(self.account, client.log))
        self.body = _encode_fields({**self.fields, "op": self.call, "key": self.key, "scope": self.scope, "tenant": tenant})
        return lane.add(self, node, cluster) if len(self.body) <= _MAX_MEMBER_BYTES[self.call] else None

    def may_join(self) -> bool:
        if _locks_block_greenlets():
            return False  # Its wait could stop the greenlet that sends the batch.
        if self.may_wait and "answer" in (self.fields.get("pays") or ()):
            return False  # Its repetition would skip the node's pause before the next lookup.
        if type(self.scope) is not str or not isinstance(self.key, str):
            return False  # JSON and a URL spell an enum differently, so its retry would miss the record.
        if "tenant" in self.fields:
            return False  # A batch would ignore this mistake.
        return self.call in _MAX_MEMBER_BYTES and min(self.timeout, self.fields.get("lease") or 30) >= _MIN_TIMEOUT

    def decide(self, expected: str) -> dict[str, Any] | None:
        """Returns the result from the batch, raises its refusal, or returns None if the call must continue alone."""
        if not self.result:
            return None
        result = self.result.copy()  # The thread of the batch still reads it.
        status = result.pop("status")
        if status < 300 and expected in result:
            return result
        error = _error_of(status, result)
        self.uncertain = not error.final and not error._refused
        must_wait = self.may_wait and status == 409 and error.retry == "same_key"  # A batch cannot do that.
        if error.final and not must_wait and status != 400:  # It may be invalid only because it is in a batch.
            raise error
        return None

    def is_done(self) -> bool:
        """Reports whether resume needs no further call: no retry, no lookup, and no renewal before the handler."""
        return bool(self.result and self.result["status"] in (200, 201) and time.monotonic() < self.began + _BATCH_TIME)


class _Lane:
    """The calls that can share a batch."""

    def __init__(self) -> None:
        self.lock = threading.RLock()  # A signal handler can make a call.
        self.latest: collections.deque[weakref.ref[_Member]] = collections.deque(maxlen=_BUSY_CALLS)
        self.gathering: _Batch | None = None
        self.is_busy = False  # It stays so until too few calls gather.

    def enter(self, member: _Member) -> bool:
        """Reports whether calls gather. Only the latest ones count as running, because older ones can wait for a key."""
        with self.lock:
            if not self.is_busy:
                running = [other for known in self.latest if (other := known()) and not other.has_left]
                self.is_busy = len(running) == _BUSY_CALLS
            self.latest.append(weakref.ref(member))
            return self.is_busy

    def add(self, member: _Member, node: _Node, cluster: str) -> _Batch | None:
        with self.lock:
            batch = self.gathering = self.gathering or _Batch(self, member, node, cluster)
            if batch.members.setdefault(member.key, member) is not member:
                return None  # A node runs the calls for a key one after the other, and all members would wait for that.
            if len(batch.members) == _MAX_MEMBERS:
                self.gathering = None
            return batch

    def close(self, batch: _Batch) -> None:
        with self.lock:
            if self.gathering is batch:
                self.gathering = None
            self.is_busy = len(batch.members) >= _BUSY_CALLS


class _Batch:
    """One request with several calls."""

    def __init__(self, lane: _Lane, leader: _Member, node: _Node, cluster: str) -> None:
        self.lane, self.leader, self.node, self.cluster = lane, leader, node, cluster
        self.members: dict[str, _Member] = {}
        self.running = threading.Lock()
        self.running.acquire()

    def lead(self) -> None:
        try:
            self.gather()
            if len(self.members) > 1:
                self.send()
        except (OncedError, OSError, http.client.HTTPException) as error:
            self.node.alone_until = time.monotonic() + _ALONE_TIME
            self.leader.client.log.warning("a batch failed; sending its calls one by one: %s/v1/batch: %s", self.node.url, error)
        finally:
            self.running.release()
            for member in sorted(self.members.values(), key=_Member.is_done, reverse=True):
                if member.resume and member.is_done():
                    member.resume()
                elif member.resume:
                    _in_background(member.resume)  # These come last, because this blocks if no thread can start.

    def gather(self) -> None:
        try:
            for pause in _GATHER_PAUSES:
                size = len(self.members)
                time.sleep(pause)
                if size == len(self.members):
                    break
        finally:
            self.lane.close(self)

    def send(self) -> None:
        client, node = self.leader.client, self.node
        connection = node.connect(_BATCH_TIME)
        with self.lane.lock:
            members = [member for member in self.members.values() if not member.has_left]
            for member in members:
                member.uncertain = True
        body = b'{"operations":[%b]}' % b",".join([member.body for member in members])
        headers = {**client._headers(), "Onced-Cluster": self.cluster}
        status, reply_headers, data = node.send(connection, "POST", "/v1/batch", headers, body, _BATCH_TIME)
        results = client._accept(node, self.cluster, status, reply_headers, data, "results")["results"]
        if not isinstance(results, list) or len(results) != len(members) or not all(map(_is_result_of, members, results)):
            raise OncedError("unavailable", "the results do not match the calls")
        for member, result in zip(members, results):
            member.result = result


def _is_result_of(member: _Member, result: Any) -> bool:
    return isinstance(result, dict) and isinstance(result.get("status"), int) and result.get("key", member.key) == member.key


# ----------------------------------------------------------------------------------------------------------------
# Choosing the cluster.
#
# Another cluster does not know the keys, so it would run their operations again. Each call therefore names its cluster,
# and the nodes of other clusters refuse it. Sightings are the identities that were seen at each address of the list.

_UNKNOWN_CLUSTER = "unknown"  # Every node that reads the header refuses this name.
_PROBE_TIMEOUT = 1.2
_SAMPLES = 8  # before a cluster with one member counts, because it can be a stray node behind a load balancer
_SILENCE = 2  # seconds for which a client looks for its cluster before it switches to another one
# The pause after a client has found its cluster. Without it, the probes could take every turn of that cluster at a load
# balancer, and leave the other nodes to the calls.
_CALM_TIME = 5
_TRUST_TIME = 1  # seconds after the last response of a node that ignores the header; another one may take its address


class _Identity(NamedTuple):
    """What a node says about its cluster."""

    cluster: str  # empty if it has none yet
    members: int


class _OtherCluster(OncedError):
    """Says that a try has reached a node of another cluster. sent is false if the node has done nothing."""

    def __init__(self, named: str, identity: _Identity, pinned: bool, sent: bool) -> None:
        found = f"the node is in cluster {identity.cluster}"
        if not identity.cluster:
            detail = "the node has not found its cluster yet"
        elif named == _UNKNOWN_CLUSTER:
            detail = "the node is starting"
        elif pinned:
            detail = f"{found}, but the cluster ID is set to {named}; correct the list of nodes or the ID"
        else:
            detail = (f"{found}, but this caller uses cluster {named}; correct the node or the list of nodes, "
                      "or restart the caller if its cluster is gone for good, as after a restart of onced dev")
        super().__init__("unavailable", detail)
        self.named, self.identity, self.sent = named, identity, sent


class _Binding:
    """Ties a client to one cluster."""

    def __init__(self, client: Client, pin: str) -> None:
        if pin and not _is_cluster_id(pin):
            raise ValueError(f"the cluster ID is {pin!r}; expected the 32 hexadecimal digits that onced status shows")
        self.nodes, self.log, self.client = client.nodes, client.log, weakref.ref(client)
        self.cluster, self.pinned = pin, bool(pin)
        self.members = 0  # the largest number that the cluster or its predecessors have had
        self.mute = False  # The addresses respond, but name no cluster, like mocks.
        self.responses = 0  # that have named the cluster
        self.calm_until = 0.0
        self.heard: dict[_Node, _Identity] = {}  # the refusals since the last survey
        self.survey: tuple[int, Future] | None = None  # the running one, which all calls of its process share

    def name(self) -> str:
        """Returns the value of the header Onced-Cluster."""
        return self.cluster or _UNKNOWN_CLUSTER

    def bind(self, deadline: float) -> str | None:
        """Chooses a cluster before the first call. Returns why that is impossible, or None."""
        return None if self.cluster or self.mute else self.await_survey(_UNKNOWN_CLUSTER, {}, deadline)

    def rebind(self, node: _Node, refusal: _OtherCluster, deadline: float) -> str | None:
        """Reconsiders the choice after a node of another cluster has refused a call. The result is like bind's."""
        if self.pinned or not refusal.identity.members or time.monotonic() < self.calm_until:
            return None
        if self.cluster and not _descends(refusal.identity.cluster, self.cluster):
            return None
        return self.await_survey(refusal.named, {node: refusal.identity}, deadline)

    def await_survey(self, named: str, heard: dict[_Node, _Identity], deadline: float) -> str | None:
        """Waits for a survey. It continues after the deadline, so that short calls cannot prevent a choice."""
        with _shared(_binding_lock):
            if named != self.name():
                return None
            self.heard.update(heard)  # in case a proxy does not pass the probes
            running = self.survey[1] if self.survey and self.survey[0] == os.getpid() else None
            result = running or Future()
            if not running:
                self.survey, heard, self.heard = (os.getpid(), result), self.heard, {}

        def run() -> None:
            problem = None
            try:
                problem = (self.choose_next if self.cluster else self.choose_first)(heard)
            finally:
                self.survey = None
                result.set_result(problem)

        if not running:
            _in_background(run, daemon=True)
        if _await_future(result, max(deadline - time.monotonic(), 0)):
            return result.result()
        return None if self.cluster else "no node has named its cluster in time"

    def verify(self, node: _Node, named: str, timeout: float) -> None:
        """Raises an error if a node belongs to another cluster and would not refuse a call."""
        if named == _UNKNOWN_CLUSTER or node.enforces or time.monotonic() < node.trusted_until:
            return
        identity, _ = self.probe(node, timeout)
        if identity and identity.cluster != named:
            raise _OtherCluster(named, identity, self.pinned, sent=False)

    def check(self, node: _Node, named: str, status: int, headers: Any, data: bytes) -> None:
        """Raises an error if the response to a call comes from another cluster."""
        identity = self.observe(node, status, headers)
        refusal = _json_object(data).get("cluster") if status == 503 else None  # in case a proxy drops the headers
        if isinstance(refusal, dict) and isinstance(refusal.get("id"), str):
            identity = _Identity(refusal["id"], refusal.get("members", 0))
        if identity and identity.cluster != named:
            # With another status, a proxy has dropped the header of the request.
            raise _OtherCluster(named, identity, self.pinned, sent=status != 503)
        if not identity and status < 500 and named != _UNKNOWN_CLUSTER:
            node.trusted_until = time.monotonic() + _TRUST_TIME

    def observe(self, node: _Node, status: int, headers: Any) -> _Identity | None:
        """Returns the identity in the headers of a response. Proxies send none."""
        members = headers.get("onced-members", "")
        identity = _Identity(headers.get("onced-cluster", ""), int(members)) if members.isdecimal() else None
        if identity or status < 500:  # The error of a proxy says nothing about its nodes.
            node.enforces = bool(identity)
        return self.count(identity)

    def count(self, identity: _Identity | None) -> _Identity | None:
        if identity and identity.cluster and identity.cluster == self.cluster:
            with _shared(_binding_lock):
                self.responses += 1
                self.members = max(self.members, identity.members)
        return identity

    def probe(self, node: _Node, timeout: float) -> tuple[_Identity | None, bool]:
        """Asks an address for its cluster, and closes the connection, so that a load balancer picks a node again.
        Also reports whether the address is mute."""
        token = getattr(self.client(), "token", "")
        headers = {"Connection": "close", **({"Authorization": f"Bearer {token}"} if token else {})}
        for path in "/readyz", "/v1/cluster":  # The second works behind a proxy that drops headers.
            status, reply_headers, data = node.send(node.connect(timeout), "GET", path, headers, None, timeout)
            identity, body = self.observe(node, status, reply_headers), _json_object(data)
            if not identity and status == 200 and isinstance(body.get("cluster_id"), str):
                identity = self.count(_Identity(body["cluster_id"], len(body.get("members") or ())))
            if identity:
                return identity, False
        return None, status < 500 and status != 401 or status == 501

    def look(self, node: _Node, seen: list[_Identity], timeout: float = _PROBE_TIMEOUT) -> bool:
        """Adds the identity at an address to seen. Reports whether the address is mute."""
        try:
            identity, mute = self.probe(node, timeout)
        except (OSError, http.client.HTTPException):
            return False
        if identity and identity.cluster and identity.members and identity not in seen:
            seen.append(identity)
        return mute

    def ask_all(self, heard: dict[_Node, _Identity], ask: Callable) -> Iterator[tuple[int, list[_Identity], bool]]:
        """Calls ask for all addresses at once. Yields the index, the identities, and the result as they arrive."""
        def run(index: int, node: _Node, future: Future) -> None:
            seen, result = [heard[node]] if node in heard else [], False
            try:
                result = ask(node, seen)
            finally:
                future.set_result((index, seen, result))

        futures: list[Future] = [Future() for _ in self.nodes]
        for index, node in enumerate(self.nodes):
            _in_background(run, index, node, futures[index], daemon=True)
        return (future.result() for future in as_completed(futures))

    def sample(self, node: _Node, seen: list[_Identity]) -> bool:
        """Like look, but a cluster with several members hides those with one."""
        for _ in range(_SAMPLES):
            mute = self.look(node, seen)
            large = [identity for identity in seen if identity.members > 1]
            if large or not seen:
                seen[:] = large[:1]
                return mute and not seen
        return False

    def choose_first(self, heard: dict[_Node, _Identity]) -> str | None:
        sightings: list[list[_Identity]] = [[] for _ in self.nodes]
        mute = 0
        for index, seen, is_mute in self.ask_all(heard, self.sample):
            sightings[index], mute = seen, mute + is_mute
            if any(_has_majority(sightings, identity) for identity in seen):
                break
            if not any(sightings) and not heard and 2 * mute > len(sightings):
                break
        with _shared(_binding_lock):
            self.mute = not any(sightings) and mute > 0
            self.use(_first_cluster(sightings), sightings)
        if self.cluster or not any(sightings):
            return None
        lines = []
        for node, seen in zip(self.nodes, sightings):
            found = [f"{node.url} is in cluster {cluster} (members: {members})" for cluster, members in seen]
            lines += found or [f"{node.url} names no cluster"]
        return (f"cannot tell which cluster to use: {', '.join(lines)}; "
                "correct the list of nodes, start the missing nodes, or set the cluster ID")

    def choose_next(self, heard: dict[_Node, _Identity]) -> str | None:
        """Looks for the cluster at all addresses. If it stays silent, switches to one that may replace it."""
        current, responses, end = self.cluster, self.responses, time.monotonic() + _SILENCE

        def watch(node: _Node, seen: list[_Identity]) -> None:
            for n in itertools.count():
                if self.responses != responses or time.monotonic() > end and (n >= _SAMPLES or not seen):
                    return
                self.look(node, seen)
                if self.responses == responses:
                    time.sleep(_SILENCE / (2 * _SAMPLES))

        sightings = []
        for _, seen, _ in self.ask_all(heard, watch):
            if self.responses != responses:
                self.calm_until = time.monotonic() + _CALM_TIME
                return None
            sightings.append(seen)
        with _shared(_binding_lock):
            successor = _next_cluster(sightings, current)
            if not successor or self.responses != responses:
                return None
            self.use(successor, sightings)
        self.log.warning("the cluster %s no longer responds; switching to %s, which replaces it", current, successor)
        return None

    def use(self, cluster: str, sightings: list[list[_Identity]]) -> None:
        sizes = [identity.members for seen in sightings for identity in seen if identity.cluster == cluster]
        self.cluster, self.members, self.heard = cluster, max([self.members, *sizes]), {}


def _binding_lock() -> Any:
    return threading.RLock()  # A signal handler can make a call.


def _is_cluster_id(text: Any) -> bool:
    return isinstance(text, str) and bool(re.fullmatch("[0-9a-f]{32}", text))


def _descends(cluster: str, old: str) -> bool:
    """Reports whether a cluster comes from old. A restore or a recovery drops 8 digits of the ID, and appends others."""
    if cluster == old or not _is_cluster_id(cluster) or not _is_cluster_id(old):
        return False
    return cluster.startswith((old[8:], old[16:], old[24:]))


def _first_cluster(sightings: list[list[_Identity]]) -> str:
    """Returns the cluster that a client starts with, or "" if none or several qualify."""
    seen = list(itertools.chain(*sightings))
    return _only([one for one in seen if _has_majority(sightings, one)]
                 or [one for one in seen if one.members >= len(sightings)])


def _next_cluster(sightings: list[list[_Identity]], current: str) -> str:
    """Returns the cluster that was restored or recovered from the current one, or ""."""
    seen = [one for one in itertools.chain(*sightings) if _descends(one.cluster, current)]
    return _only(seen) or _only([one for one in seen if _has_majority(sightings, one)])


def _has_majority(sightings: list[list[_Identity]], identity: _Identity) -> bool:
    return 2 * sum(any(one.cluster == identity.cluster for one in seen) for seen in sightings) > len(sightings)


def _only(identities: list[_Identity]) -> str:
    clusters = {identity.cluster for identity in identities}
    return clusters.pop() if len(clusters) == 1 else ""


# ----------------------------------------------------------------------------------------------------------------
# Django's database connections.
#
# A transaction around a step or an operation could roll back what the cluster has stored as finished. So neither starts
# in one.


def _django_connections() -> Any:
    """Returns Django's connections, or None if the program does not use them. It never imports Django."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return getattr(sys.modules.get("django.db"), "connections", None) if getattr(settings, "configured", False) else None


def _close_django_connections() -> None:
    """Closes the connections of this thread. Django does that only for requests."""
    with contextlib.suppress(Exception):
        sys.modules["django.db"].connections.close_all()


@contextlib.asynccontextmanager
async def _own_django_thread() -> AsyncIterator[None]:
    """Gives the queries of a task their own thread and connections, like those of a request."""
    sync: Any = _django_connections() and sys.modules.get("asgiref.sync")
    async with contextlib.AsyncExitStack() as stack:
        if sync:
            await stack.enter_async_context(sync.ThreadSensitiveContext())
            stack.push_async_callback(sync.sync_to_async(_close_django_connections))
        yield


def _is_atomic(connection: Any) -> bool:
    """Reports whether a connection is in an atomic block, other than those of Django's TestCase."""
    if not connection.in_atomic_block:
        return False
    if not hasattr(connection, "atomic_blocks"):  # Old releases do not list them. Only tests have an outbox.
        return not hasattr(sys.modules.get("django.core.mail"), "outbox")
    return not all(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)


def _atomic_database() -> str | None:
    """Returns the alias of a database in which this thread has a transaction, or None."""
    connections = _django_connections()
    for alias in connections or ():
        with contextlib.suppress(Exception):  # The settings can name a database that this process cannot load.
            if _is_atomic(connections[alias]):
                return str(alias)
    return None


def _query_executor() -> Any:
    """Returns the executor of the thread that has called async_to_sync, or None. The queries of a task run there."""
    sync: Any = sys.modules.get("asgiref.sync")
    executor = getattr(sync.AsyncToSync.executors, "current", None) if sync and _django_connections() else None
    return None if getattr(executor, "_broken", False) else executor


async def _atomic_database_async(patience: float | None = None) -> str | None:
    """Is like _atomic_database, for the queries of a task. Their thread can be waiting for this very task, so it returns
    None after patience seconds."""
    if executor := _query_executor():
        with contextlib.suppress(RuntimeError, asyncio.TimeoutError):  # async_to_sync can have just returned.
            found: asyncio.Future[str | None] = asyncio.wrap_future(executor.submit(_atomic_database))
            return await asyncio.wait_for(asyncio.shield(found), patience)
    return None


def _refuse_transaction(subject: str, alias: str | None) -> None:
    if alias is not None:
        raise RuntimeError(
            f"{subject} cannot start in a transaction of the database {alias!r}, which could roll it back after it is "
            "stored as finished; use transaction.atomic inside it, not around it, and with ATOMIC_REQUESTS, exempt the "
            f"view with non_atomic_requests(using={alias!r}), as in onced's docs/recipes.md#django-transactions")


# ----------------------------------------------------------------------------------------------------------------
# Calls to lookups and to on_unknown, which can be synchronous or asynchronous.
#
# An asynchronous function runs in the event loop of the application, because its connections belong to that loop. If the
# application has none, the function gets a loop of its own.

_MAX_OVERDUE = 100  # calls of one kind that still occupy a thread after their time limit

# The event loop of the caller, for the threads that work for it.
_loop: contextvars.ContextVar[asyncio.AbstractEventLoop | None] = contextvars.ContextVar("onced_loop", default=None)


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _call_here(call: Callable[[], Any], limit: float, loop: asyncio.AbstractEventLoop | None) -> Any:
    """Returns the result of a call. One that is asynchronous is canceled after limit seconds."""
    result = call()
    if not inspect.isawaitable(result):
        return result

    async def finish() -> Any:
        return await asyncio.wait_for(_awaited(result), limit)

    if _running_loop():
        raise TypeError("a synchronous call in an event loop cannot await a function; use AsyncClient or astep")
    if loop and loop.is_running():
        return asyncio.run_coroutine_threadsafe(finish(), loop).result(limit + 1)
    return asyncio.run(finish())


class _Callbacks:
    """Makes calls in threads of their own, so that their callers can stop waiting."""

    def __init__(self) -> None:
        self.overdue: dict[Hashable, Future[Any]] = {}

    def call(self, subject: Hashable, call: Callable[[], Any], limit: float,
             loop: asyncio.AbstractEventLoop | None) -> Any:
        """Is like _call_here, but always returns in time. It refuses a call while one for its subject is overdue."""
        if subject in self.overdue or len(self.overdue) >= _MAX_OVERDUE:
            raise TimeoutError("earlier calls of the function have not returned")
        future: Future[Any] = Future()

        def run() -> None:
            try:
                future.set_result(_call_here(call, limit, loop))
            except BaseException as error:
                future.set_exception(error)
            _close_django_connections()

        threading.Thread(target=_run_in_thread, args=(run,), name="onced-callback", daemon=True).start()
        if not _await_future(future, limit):
            self.overdue[subject] = future
            future.add_done_callback(lambda _: self.overdue.pop(subject, None))
            raise TimeoutError(f"the function did not return within {limit:g} seconds")
        return future.result()


# ----------------------------------------------------------------------------------------------------------------
# Exceptions that a framework turns into responses.

# The errors with which a handler chooses its response.
_HTTP_ERRORS = {"starlette.exceptions.HTTPException", "fastapi.exceptions.RequestValidationError",
                "werkzeug.exceptions.HTTPException", "rest_framework.exceptions.APIException",
                "django.http.response.Http404", "django.core.exceptions.PermissionDenied",
                "ninja.errors.HttpError", "ninja.errors.ValidationError"}
_STATUS_FIELDS = "status", "status_code", "http_status"


class _Watch(_Frame):
    """What has happened inside the framework during an operation. The hooks below report it."""

    def __init__(self) -> None:
        super().__init__()
        self.raised_inner = False  # An error handler would take the error of an inner call for that of the handler.
        self.started: bool | None = None  # whether the handler has started, or None if no hook can tell
        self.code: Any = None  # of a handler whose decorators run before it starts
        self.errors: list[tuple[str, bool, bool, bool]] = []  # (name, started, foreign, remote)
        self.answered: int | None = None  # the status of a complete response of Starlette's router, or 0 before that
        self.may_commit = False  # The response is complete, and FastAPI's dependencies still have code to run.
        self.in_background = False  # A background task has started.
        self.before_background: Callable[[], Awaitable[None]] | None = None  # is awaited before a background task
        self.refusal: OncedError | None = None  # of a guard, if that is how the handler's last call of once has ended
        self.surprises: list[tuple[str, tuple]] = []  # the handler's exceptions other than HTTP errors: (name, statuses)
        self.hooked: set[str] | None = None  # the modules in _HOOKS that had their hooks before the handler
        self.has_view = False  # Django has called a view.
        self.leads_to_hooks: Callable[[], bool] = lambda: False  # whether a hook would report any handler's start

    def prepare(self, /, *_: Any, **__: Any) -> None:
        """Notes that the framework checks the request, and that another hook will report the start of the handler."""
        self.started = bool(self.started)

    def start(self, /, *_: Any, **__: Any) -> None:
        self.started = True

    def enter(self, view: Any, method: str = "") -> None:
        """Notes that the framework calls a view. If the view has decorators, the handler starts after them."""
        view_class = getattr(view, "view_class", view)
        self.code = _report_start(getattr(view_class, method.lower(), None)) or _report_start(view)
        self.started = bool(self.started or not self.code)

    def note(self, error: BaseException) -> None:
        """Notes an exception."""
        if self.is_inner(error):
            self.raised_inner = True
        elif isinstance(error, NotExecuted):
            return
        causes = _causes(error)
        self.last_error = next(filter(_is_guard_refusal, causes), self.last_error)  # Its call can have lost the context.
        frames = (frame for cause in causes for frame, _ in traceback.walk_tb(cause.__traceback__))
        started = self.started is not False or any(frame.f_code is self.code for frame in frames)
        foreign = _HTTP_ERRORS.isdisjoint(f"{kind.__module__}.{kind.__name__}" for kind in type(error).__mro__)
        if _is_guard_refusal(error) and error.retry == "stop":  # Unlike the 409 of a provider, this one is a result.
            foreign = False
        self.errors.append((type(error).__name__, started, foreign, foreign and any(map(_is_failed_call, causes))))
        if started and foreign:
            self.surprises.append((type(error).__name__, tuple(vars(error).get(name) for name in _STATUS_FIELDS)))

    def unwatched(self) -> str | None:
        """Returns the name of a framework that can have handled an exception unseen, or None. Either its hooks do not
        work, or it was imported during the operation, as an application is that loads with its first request."""
        if self.hooked is None:
            return None
        late = [] if self.started is False else [name for module, (name, _) in _HOOKS.items()
                                                 if module not in self.hooked and sys.modules.get(module)]
        return next(iter(_unhookable_frameworks() + late), None)

    def may_miss_error(self) -> bool:
        """Reports whether code without hooks can have turned an exception of the handler into a response."""
        if self.started is not None or self.has_view:
            return False
        return self.answered is not None or not self.leads_to_hooks()  # Starlette's router can mount any application.

    def surprise(self, status: int) -> str | None:
        """Returns the name of an exception that does not mean a decline, although it has become this 4xx, or None."""
        return next((name for name, statuses in self.surprises if status not in (402, *statuses)), None)

    def doubt(self, status: int, releases: bool) -> str | None:
        """Returns the name of an exception because of which a status does not tell the outcome, or None."""
        for name, started, foreign, remote in self.errors:
            if started and (releases or foreign and status == 409) or remote and (started or status != 401):
                return name
        return None

    def is_final(self, status: int, headers: list) -> bool:
        """Reports whether a response that has ended counts, even if the ASGI application raises an exception later.

        Starlette's middleware ends a response that was cut short, or sends an error page, before it raises the cause.
        """
        if status >= 400 and _values(headers, "onced-outcome"):
            return True
        if self.errors or self.may_commit:
            return False
        return status < 400 if self.answered is None else status == self.answered


def _causes(error: BaseException) -> list[BaseException]:
    """Returns an exception and all that led to it."""
    found = [error]
    for known in found:
        found += [cause for cause in (known.__cause__, known.__context__)
                  if cause is not None and not any(cause is other for other in found)]
    return found


def _is_failed_call(error: BaseException) -> bool:
    """Reports whether an exception is from a call to another service that has not given a final result."""
    if isinstance(error, (ConnectionError, TimeoutError, socket.timeout, asyncio.TimeoutError)):
        return True
    fields = vars(error)  # Stripe's errors have http_status. Those of requests and httpx have a response.
    status = fields.get("http_status") or getattr(fields.get("response"), "status_code", None)
    return isinstance(status, int) and (status in (401, 408, 409, 429) or status >= 500)


def _observed(function: Callable, on_call: Callable) -> Callable:
    """Wraps a function. During an operation, on_call first receives the _Watch and the arguments, and an exception of
    the function is noted. At other times, the wrapper only calls the function."""

    def begin(args: tuple, kwargs: dict) -> Callable:
        operation = _current.get()
        if operation is None:
            return lambda error: None
        on_call(operation.watch, *args, **kwargs)
        return operation.watch.note

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        note = begin(args, kwargs)
        try:
            return function(*args, **kwargs)
        except Exception as error:
            note(error)
            raise

    async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
        note = begin(args, kwargs)
        try:
            return await function(*args, **kwargs)
        except Exception as error:
            note(error)
            raise

    observed = functools.wraps(function)(async_wrapper if inspect.iscoroutinefunction(function) else wrapper)
    vars(observed)["onced_wrapper"] = observed  # not True, which another decorator would copy
    return observed


def _report_start(view: Any) -> Any:
    """Makes the function inside the decorators of a view report its start. Returns its code, or None if that fails.

    A decorator such as login_required raises its 401 before the function, but another one can raise an error after it.
    To tell them apart, the innermost decorator gets a wrapper in place of the function in its closure.
    """
    decorator = None
    while hasattr(view, "__wrapped__"):
        decorator, view = view, view.__wrapped__
    if not inspect.isfunction(view) or inspect.isgeneratorfunction(view) or inspect.isasyncgenfunction(view):
        return None
    code, found = view.__code__, False
    for cell in getattr(decorator, "__closure__", None) or ():
        with contextlib.suppress(ValueError):  # The cell is empty.
            if cell.cell_contents is view:
                reporter = _observed(view, _Watch.start)
                vars(reporter)["onced_reports"] = view
                cell.cell_contents = reporter
            if inspect.isfunction(cell.cell_contents) and vars(cell.cell_contents).get("onced_reports") is view:
                found = True
    return code if found else None


def _watch_router(call: Callable, _module: str) -> Callable:
    """Wraps the entry to Starlette's router. Whatever handles an exception inside it either looks up an exception
    handler, or starts the response while it handles the exception."""

    @functools.wraps(call)
    async def wrapper(router: Any, scope: dict, receive: Callable, send: Callable) -> None:
        operation = _current.get()
        if operation is None:
            return await call(router, scope, receive, send)
        watch, status, answered = operation.watch, 0, False
        earlier = sys.exc_info()[1]
        watch.answered = 0
        watch.started = watch.started or None  # until the hook of a route is called, which a mounted application can lack

        async def send_and_watch(message: dict) -> None:
            nonlocal status, answered
            status = message.get("status", status)
            if message["type"] == "http.response.start":
                note()
            if message["type"] == "http.response.body" and not message.get("more_body"):
                watch.answered, answered = status, True
                dependencies = scope.get("fastapi_inner_astack") or scope.get("fastapi_astack")
                watch.may_commit = bool(getattr(dependencies, "_exit_callbacks", None))
            await send(message)

        def note() -> None:
            error = sys.exc_info()[1]
            if error is not None and error is not earlier and not answered:
                watch.note(error)

        _watch_tables(scope, note)
        try:
            await call(router, scope, receive, send_and_watch)
        except Exception:
            note()
            raise

    return wrapper


def _watch_tables(scope: dict, note: Callable[[], None]) -> None:
    """Makes each lookup of an exception handler of Starlette call a function."""
    tables = scope.get("starlette.exception_handlers", ({}, {}))
    scope["starlette.exception_handlers"] = tuple(_WatchedTable(table, note) for table in tables)


def _watch_route(scope: dict, watch: _Watch, in_starlette: bool) -> None:
    """Makes up for the hooks that come before a middleware inside an application, a router, or a single route."""
    if in_starlette:
        watch.prepare()
    if "starlette.exception_handlers" in scope or "router" in scope:
        _watch_tables(scope, lambda: None if watch.answered else _on_error(watch, sys.exc_info()[1]))
    if inspect.isroutine(getattr(scope.get("route"), "endpoint", None)):
        _on_starlette_route(watch, scope["route"], scope)


def _watch_background(call: Callable, _module: str) -> Callable:
    """Wraps a background task of Starlette, so that the response does not wait for it."""

    @functools.wraps(call)
    async def wrapper(task: Any) -> None:
        operation = _current.get()
        if operation is not None and operation.watch.before_background:
            watch = operation.watch
            watch.in_background = True
            watch.may_commit = watch.may_commit and watch.answered < 307  # Only a success depends on the commit.
            await watch.before_background()
        await call(task)

    return wrapper


def _watch_executor(submit: Callable, _module: str) -> Callable:
    """Wraps the submit of a thread pool, which loses the context. A handler must learn of the errors of its inner calls."""

    @functools.wraps(submit)
    def wrapper(pool: Any, function: Callable, /, *args: Any, **kwargs: Any) -> Any:
        operation = _current.get()
        if operation is not None and type(pool) is ThreadPoolExecutor:  # A subclass can pickle the function.
            function = functools.partial(_call_for, operation, function)
        return submit(pool, function, *args, **kwargs)

    return wrapper


def _call_for(operation: Any, function: Callable, /, *args: Any, **kwargs: Any) -> Any:
    token = _current.set(operation)
    try:
        return function(*args, **kwargs)
    finally:
        _current.reset(token)


class _WatchedTable(dict):
    """A dictionary that calls a function at each lookup."""

    def __init__(self, table: dict, on_lookup: Callable[[], None]) -> None:
        super().__init__(table)
        self.on_lookup = on_lookup

    def __contains__(self, key: object) -> bool:
        self.on_lookup()
        return super().__contains__(key)

    def get(self, key: Any, default: Any = None) -> Any:
        self.on_lookup()
        return super().get(key, default)


def _on_starlette_route(watch: _Watch, route: Any, scope: dict, *_: Any) -> None:
    if not hasattr(route, "dependant"):  # FastAPI has its own hooks.
        watch.enter(route.endpoint, scope.get("method", ""))


def _on_fastapi_dependencies(watch: _Watch, *_: Any, dependant: Any, **__: Any) -> None:
    if "fastapi.routing.run_endpoint_function" in _installed:  # Otherwise, nothing would report the start.
        watch.prepare()
        watch.code = getattr(inspect.unwrap(dependant.call), "__code__", None)  # A class of routes can call it directly.


def _on_flask_request(watch: _Watch, app: Any, *_: Any) -> None:
    """A subclass or an extension, such as Flask-RESTful, can have replaced the methods that have hooks."""
    watch.prepare()
    _observe_attribute(app, "dispatch_request", _on_flask_view)
    _observe_attribute(app, "handle_exception", _on_error)


def _on_flask_view(watch: _Watch, *_: Any) -> None:
    flask = sys.modules["flask"]
    if flask.request.routing_exception is None:
        watch.enter(flask.current_app.view_functions.get(flask.request.endpoint), flask.request.method)


def _on_django_view(watch: _Watch, _handler: Any, view: Callable) -> None:
    watch.hooked, watch.has_view = _install_hooks(), True  # Django imports the views during the first request.
    if _is_rest_framework(view) or getattr(view, "__module__", "") == "ninja.operation":
        watch.started = watch.started or None  # until their own hooks are called
    else:
        watch.enter(view)


def _on_django_error(watch: _Watch, *args: Any) -> None:
    if watch.has_view:
        _on_error(watch, *args)


def _on_django_class(watch: _Watch, view: Any, /, request: Any = None, *_: Any, **__: Any) -> None:
    """Wraps the handler of a class-based view, which exists only for this request. Its dispatch can catch errors."""
    method = str(getattr(request, "method", "")).lower()
    if method in view.http_method_names and getattr(view, method, None):
        _observe_handler(view, method)
    handler = getattr(type(view), method, None)
    if getattr(handler, "__module__", "") == "rest_framework.decorators":  # api_view hides the function in a closure.
        for cell in handler.__closure__ or ():
            _report_start(cell.cell_contents)


def _on_rest_framework_view(watch: _Watch, view: Any, /, request: Any, *_: Any, **__: Any) -> None:
    watch.prepare()
    _on_django_class(watch, view, request)
    _observe_attribute(view, "handle_exception", _on_error)


def _on_ninja_view(watch: _Watch, view: Any, *_: Any) -> None:
    watch.prepare()
    for operation in view.operations:
        _observe_handler(operation, "view_func")
        _observe_attribute(operation.api, "on_exception", _on_error)


def _on_error(watch: _Watch, *args: Any, **named: Any) -> None:
    """Notes the exception among the arguments of a function that turns it into a response."""
    for value in (*args, *named.values()):
        if isinstance(value, BaseException):
            watch.note(value)


def _observe_attribute(owner: Any, name: str, on_call: Callable) -> None:
    """Wraps the function that one object has under a name, unless it is already a wrapper from _observed."""
    function = getattr(owner, name)
    if getattr(function, "onced_wrapper", None) is not getattr(function, "__func__", function):
        setattr(owner, name, _observed(function, on_call))


def _observe_handler(owner: Any, name: str) -> None:
    handler = getattr(owner, name)
    _observe_attribute(owner, name, lambda watch, /, *_, **__: watch.enter(handler))


def _is_rest_framework(view: Callable) -> bool:
    return hasattr(getattr(view, "cls", None), "initialize_request")


def _hook(on_call: Callable = lambda *_, **__: None) -> Callable:
    """Returns what wraps a function of a framework. If on_call fails, the framework is not as it was tested."""

    def wrap(function: Callable, module: str) -> Callable:
        def try_call(*args: Any, **kwargs: Any) -> None:
            try:
                on_call(*args, **kwargs)
            except Exception:
                _unhookable.add(module)

        return _observed(function, try_call)

    return wrap


# Exception handlers run inside the middleware, and the public hooks of the frameworks do not report an exception that
# has a handler. So these functions are wrapped when an operation first needs them. For each module that shows that a
# framework is in use, the table has the name of the framework, and what returns the wrapper for each function.
_HOOKS: dict[str, tuple[str, dict[str, Callable]]] = {
    "concurrent.futures": ("Python", {"concurrent.futures.ThreadPoolExecutor.submit": _watch_executor}),
    "starlette.routing": ("Starlette", {
        "starlette.routing.Router.__call__": _watch_router,
        "starlette.routing.Route.handle": _hook(_on_starlette_route),
        "starlette.background.BackgroundTask.__call__": _watch_background}),
    "starlette.applications": ("Starlette", {"starlette.applications.Starlette.__call__": _hook(_Watch.prepare)}),
    "fastapi": ("FastAPI", {
        "fastapi.routing.solve_dependencies": _hook(_on_fastapi_dependencies),
        "fastapi.routing.run_endpoint_function": _hook(lambda watch, dependant, **_: watch.enter(dependant.call)),
        "fastapi.routing.serialize_response": _hook()}),
    "flask": ("Flask", {
        "flask.Flask.preprocess_request": _hook(_on_flask_request),
        "flask.Flask.dispatch_request": _hook(_on_flask_view),
        "flask.Flask.handle_exception": _hook(_on_error)}),
    "flask.views": ("Flask", {"flask.views.MethodView.dispatch_request": _hook()}),
    "django.core.handlers.base": ("Django", {
        "django.core.handlers.base.BaseHandler.get_response": _hook(_Watch.prepare),
        "django.core.handlers.base.BaseHandler.get_response_async": _hook(_Watch.prepare),
        "django.core.handlers.base.BaseHandler.resolve_request": _hook(_Watch.prepare),
        "django.core.handlers.base.BaseHandler.make_view_atomic": _hook(_on_django_view),
        "django.core.handlers.base.BaseHandler.process_exception_by_middleware": _hook(_on_error),
        "django.core.handlers.exception.response_for_exception": _hook(_on_django_error),
        "django.views.View.setup": _hook(_on_django_class)}),
    "rest_framework.views": ("Django REST framework", {
        "rest_framework.views.APIView.initialize_request": _hook(_on_rest_framework_view)}),
    "ninja.errors": ("Django Ninja", {  # A build tool also has the package ninja.
        "ninja.NinjaAPI.on_exception": _hook(_on_error),
        "ninja.operation.PathView._find_operation": _hook(_on_ninja_view)}),
}
_installed: set[str] = set()  # functions
_unhookable: set[str] = set()  # modules in _HOOKS


def _install_hooks() -> set[str]:
    """Installs the hooks for the frameworks that the process has imported, and returns their modules. Installing one
    twice is harmless."""
    modules = {module for module in _HOOKS if _is_imported(module) and _is_imported(module.partition(".")[0])}
    for module in modules:
        for path, wrap in _HOOKS[module][1].items():
            if path not in _installed:
                package, *names, name = path.split(".")
                try:
                    owner = functools.reduce(_member, names, sys.modules[package])
                    setattr(owner, name, wrap(getattr(owner, name), module))
                    _installed.add(path)
                except (AttributeError, TypeError):
                    _unhookable.add(module)
    return modules


def _member(owner: Any, name: str) -> Any:
    """Is like getattr. A module is in sys.modules before it becomes an attribute of its package."""
    return sys.modules.get(f"{owner.__name__}.{name}") or getattr(owner, name)


def _is_imported(name: str) -> bool:
    """Reports whether a module is complete. Another thread can still be importing it."""
    module = sys.modules.get(name)
    return module is not None and not getattr(getattr(module, "__spec__", None), "_initializing", False)


def _unhookable_frameworks() -> list[str]:
    return sorted({_HOOKS[module][0] for module in _unhookable.copy()})


# ----------------------------------------------------------------------------------------------------------------
# Labels, which say what an operation is about, and guards, which refuse other keys for the same thing.
#
# The cluster decides whether a guard refuses a key (section 3.16 of the specification). A client checks the options, and
# turns the values into text.

_MAX_LABELS = 8
_MAX_LABEL_VALUE = 255  # bytes
_MAX_GUARD_NAME = 512  # bytes
_GUARD_OPTIONS = "once_per", "one_at_a_time"
_LABEL_NAME = re.compile("[A-Za-z][A-Za-z0-9_.-]{0,63}")
_JOINED_PLACEHOLDER = re.compile(r"(?<![A-Za-z0-9])(?:undefined|None|\[object Object\])(?![A-Za-z0-9])")
_UNKNOWN_FIELD = re.compile('"(lookup|steps?|labels|once_per|one_at_a_time|observe_guards|pays|operation)" is unknown')
_UUID = re.compile("[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}")
_LABEL_NAME_RULE = "a letter, and then up to 63 letters, digits, dots, underscores, or hyphens"


@dataclass(frozen=True)
class Guard:
    """The value of once_per or one_at_a_time. It relates the operations with the same name and the same value of label.

    name: in a middleware, the default is the scope and the element of protect. Routes can share a guard by its name. A
        guard with a new name does not know the earlier operations.
    across_accounts: says that no two accounts use a value for different things, so that the guard spans them. The token
        needs the role "gateway".
    """

    label: str
    name: str | None = None
    across_accounts: bool = False

    def __post_init__(self) -> None:
        if not _is_label_name(self.label):
            raise ValueError(f"the label of the guard is {self.label!r}; expected {_LABEL_NAME_RULE}")
        if self.name is not None and not _is_line(self.name, _MAX_GUARD_NAME):
            raise ValueError(f"the name of the guard is {self.name!r:.80}; expected 1 to {_MAX_GUARD_NAME} bytes of text "
                             "without control characters")
        if not isinstance(self.across_accounts, bool):
            raise ValueError(f"across_accounts is {self.across_accounts!r}; expected True or False")


def _is_label_name(name: Any) -> bool:
    return isinstance(name, str) and bool(_LABEL_NAME.fullmatch(name))


def _is_line(text: Any, limit: int) -> bool:
    return isinstance(text, str) and not re.search("[\0-\x1f\x7f\ud800-\udfff]", text) and 0 < len(text.encode()) <= limit


def _guard_of(option: str, value: Any) -> Guard | None:
    """Returns the guard for the name of a label, a Guard, or a dictionary with its fields."""
    if value is None or isinstance(value, Guard):
        return value
    if isinstance(value, str):
        return Guard(value)
    if isinstance(value, Mapping) and "label" in value and set(value) <= {"label", "name", "across_accounts"}:
        return Guard(**value)
    raise ValueError(f"{option} is {value!r}; expected the name of a label, or onced.Guard(label, name=, across_accounts=)")


def _named_guards(options: Mapping[str, Any], default: str | None, why_no_default: str) -> dict[str, Guard]:
    """Returns the guards that are set in options, by option. Each has a name."""
    guards = {}
    for option in _GUARD_OPTIONS:
        if guard := _guard_of(option, options.get(option)):
            if not guard.name and not default:
                raise ValueError(f'{option} requires a name, because {why_no_default}; write onced.Guard("{guard.label}", '
                                 'name="..."), with a name such as "payment" for this kind of operation')
            guards[option] = guard if guard.name else replace(guard, name=default)
    if len(set(guards.values())) > len({guard.name for guard in guards.values()}):
        raise ValueError(f"once_per and one_at_a_time both have the name {guards['once_per'].name!r}, but they differ; "
                         "give one of them another name")
    return guards


def _label_text(value: Any) -> str:
    """Returns the text of a label's value. Raises ValueError with the end of a sentence that says why it has none."""
    if value is None or isinstance(value, str) and not value:
        raise ValueError("missing")
    try:
        text = _text_of_id(value)
    except OncedError as error:
        raise ValueError(error.detail.removeprefix("the key is ")) from None
    if not _is_line(text, _MAX_LABEL_VALUE):
        raise ValueError(f"longer than {_MAX_LABEL_VALUE} bytes, or has a control character")
    if _JOINED_PLACEHOLDER.search(text):
        raise ValueError(f"{text!r:.40}, which has a placeholder for a missing value")
    return text.lower() if _UUID.fullmatch(text) else text


def _invalid_label(name: str, problem: object) -> OncedError:
    return OncedError("invalid_request", f"nothing was started, because the value of the label {name} is {problem}")


def _label_fields(values: Mapping[Any, Any], guards: Mapping[str, Guard], log: logging.Logger) -> dict[str, Any]:
    """Returns the fields of a reserve. A guard requires its label. Any other one is left out if it cannot be stored,
    because it must not fail a payment."""
    labels: dict[str, str] = {}
    for guard in guards.values():
        try:
            labels[guard.label] = _label_text(values.get(guard.label))
        except ValueError as problem:
            raise _invalid_label(guard.label, problem) from None
    for name, value in values.items():
        if name in labels or value is None:
            continue
        if not _is_label_name(name):
            log.warning("the label %.80r is left out; expected %s", name, _LABEL_NAME_RULE)
        elif len(labels) == _MAX_LABELS:
            log.warning("the label %s is left out, because an operation can have only %d", name, _MAX_LABELS)
        else:
            try:
                labels[name] = _label_text(value)
            except ValueError as problem:
                log.info("the label %s is left out, because its value is %s", name, problem)
    return {"labels": labels, **{option: asdict(guard) for option, guard in guards.items()}} if labels else {}


def _with_label_fields(options: dict[str, Any], log: logging.Logger) -> dict[str, Any]:
    """Returns the options of once or reserve, with the labels and guards as the API expects them."""
    if options.keys().isdisjoint(("labels", *_GUARD_OPTIONS)):
        return options
    values = {} if options.get("labels") is None else options["labels"]
    if not isinstance(values, Mapping):
        raise ValueError(f'labels is {values!r:.80}; expected a dictionary, such as {{"order": order.id}}')
    for name in values:
        if not _is_label_name(name):
            raise ValueError(f"the name of the label is {name!r:.80}; expected {_LABEL_NAME_RULE}")
    if len(values) > _MAX_LABELS:
        raise ValueError(f"the operation has {len(values)} labels; the maximum is {_MAX_LABELS}")
    guards = _named_guards(options, options.get("route"), "the call has no route")
    others = {name: value for name, value in options.items() if name not in ("labels", *_GUARD_OPTIONS)}
    return {**others, **_label_fields(values, guards, log)}


def _guards_in(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the guards among the fields of a reserve or a record."""
    return {option: fields[option] for option in _GUARD_OPTIONS if option in fields}


def _explain_old_node(error: OncedError) -> OncedError:
    """Replaces the error of a node that does not know a field of a reserve, which would blame the request."""
    unknown = error.code == "invalid_request" and _UNKNOWN_FIELD.search(error.detail)
    if not unknown:
        return error
    detail = f"a node is too old ({unknown[0]}), so nothing was started; upgrade all nodes to 1.3.0 or later"
    explained = OncedError("unavailable", detail, retry_after=1)
    explained.uncertain = error.uncertain
    return explained


# ----------------------------------------------------------------------------------------------------------------
# The patterns of the requests that a middleware protects.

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


# ----------------------------------------------------------------------------------------------------------------
# Requests, as the functions of a service receive them.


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


# ----------------------------------------------------------------------------------------------------------------
# Marks in stored responses, which tell guards whether an operation has had an effect, whatever its status.

_MARK = "Onced-Outcome"


def _marks(headers: Sequence[Sequence[str]]) -> list[list[str]]:
    """Returns the line that marks the headers of a handler or of a stored response, if they have one."""
    values = [line[1] for line in headers if line[0].lower() == "onced-outcome"]
    return [[_MARK, "declined" if values == ["declined"] else "executed"]] if values else []


def _only_mark(response: dict[str, Any]) -> dict[str, Any]:
    """Returns what must remain of a response that is not kept. Without its mark, a 4xx would count as a decline."""
    return {"status": response["status"], "headers": _marks(response["headers"]), "body_omitted": True}


def _declines(response: dict[str, Any]) -> bool:
    """Reports whether a stored response says that its attempt had no effect."""
    marks = _marks(response["headers"])
    return marks[0][1] == "declined" if marks else 400 <= response["status"] < 500 and response["status"] != 408


def _passed_marks(request: Request, status: int, headers: Sequence[Sequence[str]]) -> list[tuple[str, str]]:
    """Returns the mark that a gateway or an outer middleware must see, because its guard would misjudge the status."""
    values = _values(headers, "onced-outcome") if request.passes_mark else []
    return [(_MARK, values[0])] if values == ["declined"] or values == ["executed"] and 400 <= status < 500 else []


def _check_declined(declined: Any) -> None:
    if declined is not None and (not callable(declined) or inspect.iscoroutinefunction(declined)):
        raise ValueError(f"declined is {declined!r}; expected a synchronous function of the result")


def _mark_if_declined(response: dict[str, Any], result: Any, declined: Callable[[Any], Any] | None,
                      log: logging.Logger) -> dict[str, Any]:
    """Returns the response that stores a result, with a mark if the function says that the result is a decline."""
    if declined is None:
        return response
    try:
        verdict = declined(result)
        if verdict and verdict is not True:  # such as a status that was not compared, or a coroutine
            raise TypeError(f"declined returned a {type(verdict).__name__}; expected True or False")
        return {**response, "headers": [*response["headers"], [_MARK, "declined"]]} if verdict else response
    except Exception:
        log.exception("the function declined failed, so the result is stored as a success")
        return response


# ----------------------------------------------------------------------------------------------------------------
# Time limits, as the functions of a service see them.


class Signal:
    """Tells a function when its time is over. Python cannot interrupt a synchronous function, so check is_set() before
    each call that the function makes, and pass remaining() as its timeout. A timeout of 0 does not stop every library."""

    def __init__(self, deadline: float) -> None:
        self._deadline = deadline  # by time.monotonic; infinite without a limit

    def remaining(self) -> float | None:
        """Returns the seconds that are left, or None if there is no limit."""
        return None if self._deadline == math.inf else max(self._deadline - time.monotonic(), 0)

    def is_set(self) -> bool:
        """Reports whether the time is over."""
        return time.monotonic() >= self._deadline


# ----------------------------------------------------------------------------------------------------------------
# Lookups, which say whether an operation has happened.
#
# The cluster decides when to ask, and whether an answer counts. A client only calls the function, and sends its answer.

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


# ----------------------------------------------------------------------------------------------------------------
# Keeps the client working when a server forks its workers, or when an operation's function forks.
#
# Work in the background belongs in the workers. In their parent, it would open connections that later workers inherit
# and share. For the same reason, it must not start in the processes of a pool.

_POOLS = "multiprocessing", "billiard", "subprocess", "socketserver"  # packages whose children only do one job

# A process that is inside one of these functions only supervises workers, even if it has imported the application.
_SUPERVISORS = {"uvicorn.supervisors.multiprocess.run", "uvicorn.supervisors.basereload.run", "hypercorn.run.run",
                "werkzeug._reloader.restart_with_reloader", "django.utils.autoreload.restart_with_reloader"}

_conditions: weakref.WeakSet[threading.Condition] = weakref.WeakSet()  # A forked child frees these.


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", ""))


def _callers() -> list[FrameType]:
    return [frame for frame, _ in traceback.walk_stack(sys._getframe())]


def _forker() -> FrameType | None:
    """Returns the function that is calling fork. gevent wraps that call."""
    return next((frame for frame in _callers() if _module_of(frame) not in (__name__, "gevent.os")), None)


def _gunicorn_worker() -> Any:
    """Returns the worker that gunicorn is forking, or None."""
    forker = _forker()
    return forker.f_locals.get("worker") if forker and _module_of(forker) == "gunicorn.arbiter" else None


def _is_preloading() -> bool:
    """Reports whether a server is loading the application before it forks its workers."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi and hasattr(uwsgi, "worker_id"):
        return bool(uwsgi.worker_id() == 0)
    callers = [_module_of(frame) for frame in _callers()]
    return "gunicorn.arbiter" in callers and not any(name.startswith("gunicorn.workers") for name in callers)


def _collector_lock() -> Any:
    return threading.Lock()


def _calls_of_main_thread() -> set[str]:
    """Returns the functions on its stack. Python 3.11 can deadlock if it collects garbage while it reads other threads."""
    with _shared(_collector_lock):
        if must_pause := gc.isenabled() and sys.version_info < (3, 12):
            gc.disable()
        try:
            top = sys._current_frames().get(threading.main_thread().ident or 0)
            return {f"{_module_of(frame)}.{frame.f_code.co_name}" for frame, _ in traceback.walk_stack(top)}
        finally:
            if must_pause:
                gc.enable()


def _may_be_supervisor(is_starting: bool) -> bool:
    """Reports whether the main thread supervises workers, or is still importing the application at its start."""
    calls = _calls_of_main_thread()
    if any(call.startswith(("hypercorn.asyncio.", "hypercorn.trio.")) for call in calls):  # It can run without workers.
        return False
    return bool(calls & _SUPERVISORS) or is_starting and "importlib._bootstrap._find_and_load" in calls


def _follow_forks(start: Callable[[], None], stop: Callable[[], None]) -> None:
    """Calls start in each new worker, and stop in the parent of gunicorn's workers."""

    def then(first: Callable[[], Any], second: Callable[[], Any]) -> Callable[[], Any]:
        return lambda: (first(), second())

    def in_parent() -> None:
        if _gunicorn_worker():
            stop()

    def in_child() -> None:
        worker = _gunicorn_worker()
        if worker:  # The worker can still replace the threads and sockets with those of gevent.
            worker.run = then(start, worker.run)
        elif (forker := _forker()) and _module_of(forker).partition(".")[0] not in _POOLS:
            start()

    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_parent=in_parent, after_in_child=in_child)
    uwsgi: Any = sys.modules.get("uwsgi")
    if uwsgi:  # It forks without Python.
        uwsgi.post_fork_hook = then(getattr(uwsgi, "post_fork_hook", int), start)


def _freed_in_children(condition: threading.Condition) -> threading.Condition:
    """Unlocks the condition in each forked child, where the thread that held it no longer exists."""
    _conditions.add(condition)
    return condition


def _free_conditions() -> None:
    for condition in list(_conditions):
        if condition.acquire(blocking=False):
            condition.release()
        else:
            threading.Condition.__init__(condition)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_free_conditions)


def _is_loading_celery() -> bool:
    """Reports whether a command of Celery is loading the application, and not yet running tasks."""
    callers = {_module_of(frame) for frame in _callers()}
    return "celery.bin.celery" in callers and callers.isdisjoint(("billiard.pool", "celery.worker.consumer.consumer"))


def _follow_celery(start: Callable[[], None], stop: Callable[[], None]) -> None:
    """Calls start in each process that runs Celery's tasks. Calls stop at its end, and in the parent before it forks."""

    def ready(sender: Any, **_: Any) -> None:
        if all(kind.__module__ != "celery.concurrency.prefork" for kind in type(sender.pool).__mro__):
            start()

    if "celery" in sys.modules:
        signals = importlib.import_module("celery.signals")
        for name, receiver in [("worker_init", lambda **_: stop()), ("worker_process_init", lambda **_: start()),
                               ("worker_ready", ready), ("worker_process_shutdown", lambda **_: stop())]:
            getattr(signals, name).connect(receiver, weak=False, dispatch_uid=__name__)


# ----------------------------------------------------------------------------------------------------------------
# One protected operation.

LOST = "stale_token", "already_completed", "outcome_unknown"  # The caller no longer holds the reservation.


def _ending_after(error: BaseException) -> tuple[str, None, str]:
    """Returns the arguments of Operation.end for an operation that has raised an exception."""
    outcome = "not-executed" if isinstance(error, NotExecuted) else "unknown"
    return outcome, None, f"the handler failed: {type(error).__name__}: {error}"


class Operation:
    """An operation that this process has reserved. A handler can use these attributes:

    key: the idempotency key.
    account: its account as a string, or None.
    token: a number that is larger for every later reservation. Other services can use it to refuse older attempts.
    attempt: 1, unless on_lapse is "retry" and an earlier attempt may have happened.
    lost: whether the reservation is lost, so that another attempt can run at the same time.
    signal: tells when the timeout is over.

    With the option steps, it can also call step and astep. The other methods are for the rest of onced. They wait for
    the cluster.
    """

    stopped: OncedError | None = None  # what the client gets instead of the response, because a step has failed
    outlasts_timeout = False  # The lease is still renewed after the timeout.
    has_steps = False  # It has effects only in steps.
    has_lookup = False
    declined: Callable[[Any], Any] | None = None  # says whether the result of its function is a decline
    would_refuse: str | None = None  # the code of the refusal that its reserve has ignored
    _ahead: _Member | None = None  # the first try of its next call, if an event loop has already made that

    def __init__(self, client, key, scope, account, timeout, options, corrected="", tagged=""):
        self.key, self.token, self.attempt, self.lost = key, 0, 0, False
        self.client, self.options, self.watch = client, options, _Watch()
        self.corrected = corrected  # the fingerprint as other servers compute it; see same_request
        self.tag = tagged and "~" + tagged.removeprefix("f1:")[:22]
        self.fingerprints = list(dict.fromkeys(filter(None, [options.get("fingerprint"), corrected])))
        self.target = {"scope": scope, "account": account}
        self.lease = options.get("lease") or 30
        self.renewed = 0.0  # when the last successful reserve or renew was sent
        self.lease_ends = 0.0  # by the cluster's clock
        self.timeout = timeout or float("inf")
        self.deadline = time.monotonic() + self.timeout
        self.expired = False  # The lease had expired before it was renewed.
        self.outcome = self.response = self.reason = None
        self.recorded = False  # The cluster has accepted the outcome.
        self.ended = False  # The cluster has accepted the outcome, or another attempt has the key.
        self.expires = None  # when the retention of the stored response ends
        self.other = None  # the replay of another attempt, whose response counts instead

    @property
    def account(self) -> str | None:
        return self.target["account"]

    @property
    def signal(self) -> Signal:
        return Signal(self.deadline)

    def step(self, name: str, function: Callable[[Step], Any], *, lookup: Callable[[Question], Any] | None = None,
             on_lapse: str = "hold", timeout: float | str | None = None,
             declined: Callable[[Any], Any] | None = None, pays: bool = False) -> Any:
        """Calls function with a Step, and returns its result. If an earlier attempt of the operation has finished the
        step with this name, it returns the stored result instead. The types of a result are those of Client.once.

        If nothing happened, the function raises NotExecuted. After any other exception, the step may have happened, and
        the operation stops. A retry then asks lookup, which requires the timeout of the step or of the operation. With
        on_lapse="retry", the operation does not stop, and a retry runs the step again.

        declined says whether a result of function or lookup had no effect. A guard lets another key run after an
        operation only if all of its steps were declined or not executed.

        pays marks the step that charges the order of a named operation. If a resume must not charge anymore, the step
        raises the error payment_canceled instead, and the function can undo its work in further steps.
        """
        raise RuntimeError(f"the operation cannot have the step {name!r}; pass steps=True to the middleware or to once")

    def astep(self, name: str, function: Callable[[Step], Any], *, lookup: Callable[[Question], Any] | None = None,
              on_lapse: str = "hold", timeout: float | str | None = None,
              declined: Callable[[Any], Any] | None = None, pays: bool = False) -> Coroutine[Any, Any, Any]:
        """Is like step for asyncio. It awaits the result of function, and cancels it after the timeout."""
        return self.step(name, function)

    def reserve(self, wait=0) -> dict | None:
        """Returns None if this process has the reservation, or the replay of a completed operation."""
        sent, timeout = self._ahead.began if self._ahead else time.monotonic(), self.client._reserve_timeout()
        try:
            reserved = self.client.reserve(self.key, **self.options, **self.target, wait=wait, timeout=timeout,
                                           _tag=self.tag, **self._take_ahead())
        except OncedError as error:
            follows_token = self.options.get("step") or self.options.get("operation", {}).get("resume")
            if error.code == "stale_token" and not follows_token:  # See section 3.7 of the specification.
                raise OncedError("unavailable", "the reservation ended before it arrived; send the request again with the "
                                 "same key", retry_after=1) from error
            if error.code == "idempotency_conflict" and self.same_request(error.record):
                self.options["fingerprint"] = error.record["fingerprint"]
                return self.reserve(wait)
            redirect = self.find_redirect() if error.code == "idempotency_conflict" else None
            if redirect:
                return redirect
            raise
        if reserved["replayed"]:
            return reserved
        if not self.token and not self.client._in_memory:
            _shared(_Renewals).add(self, self.lease / 3)
        self.token, self.attempt = reserved["token"], reserved["attempt"]
        self.would_refuse = reserved.get("would_refuse")
        self.step_seed = reserved["step_seed"] if self.options.get("steps") else ""
        self.earlier_steps = reserved.get("steps") or []
        self.renewed, self.lease_ends = sent, _parse_time(reserved["lease_expires_at"])
        return None

    def _take_ahead(self) -> dict[str, Any]:
        """Returns the option that continues that try. No later call may find it."""
        first, self._ahead = self._ahead, None
        return {"_ahead": first} if first else {}

    def same_request(self, record: dict) -> bool:
        """Reports whether a record with another fingerprint is for the same request.

        All releases must replay each other's records, so they all send the fingerprint of the first release. Behind
        nginx and uWSGI, and for forms in another order, it differs for requests with the same meaning. The owner of a
        record therefore ends with a tag, which is the start of a fingerprint without these faults.
        """
        if not self.tag or record.get("fingerprint") in (None, self.options["fingerprint"]):
            return False
        return record.get("owner", "").endswith(self.tag) or record["fingerprint"] == self.corrected

    def is_fresh(self) -> bool:
        """Reports whether the lease was renewed less than a second ago. The operation can only start then, so that
        others know when it has started at the latest if this process fails."""
        return not self.expired and time.monotonic() - self.renewed < min(self.lease, 1)

    def confirm(self, deadline: float = 0) -> None:
        """Renews the lease until the operation can start. If the lease has expired in the meantime, others may have
        concluded that the operation never happened, so it must not start (section 3.3 of the specification)."""
        deadline = deadline or time.monotonic() + CALL_TIMEOUT
        try:
            while not self.is_fresh():
                if self.expired:
                    raise OncedError("unavailable", "the lease expired before the operation started, so it did not run")
                if time.monotonic() > deadline:
                    raise OncedError("unavailable", "this process or the cluster is overloaded; nothing was started")
                self.renew(CALL_TIMEOUT)
        except OncedError as error:
            self.end("not-executed")
            _in_background(self.record, RECORD_TIMEOUT)
            raise OncedError("unavailable", error.detail, retry_after=1) from error
        self.start()

    def renew(self, timeout):
        sent = time.monotonic()
        renewed = self.client.renew(self.key, self.token, lease=self.lease, timeout=timeout, **self.target)
        ends = _parse_time(renewed["lease_expires_at"])
        self.expired = self.expired or ends - self.lease >= self.lease_ends
        self.renewed, self.lease_ends, self.lost = sent, ends, False

    def renew_in_background(self) -> float | None:
        """Renews the lease. Returns the time until the next renewal, or None if there is nothing left to renew."""
        if self.ended or time.monotonic() > self.deadline and not self.outlasts_timeout:
            return None
        try:
            self.renew(self.lease / 3)
            return self.lease / 3
        except OncedError as error:
            if self.ended or self.outcome and error.code in LOST:  # record got there first, or finds out what happened.
                return None
            self.client.log.warning("renewing the lease of a running operation failed: %s", error)
            self.lost = error.code in LOST or time.monotonic() > self.renewed + self.lease * 5 / 6
            return None if error.code in LOST else self.lease / 12

    def follows_another(self) -> bool:
        """Reports whether an earlier attempt may have happened."""
        return self.attempt > 1 and self.options.get("on_lapse") == "retry"

    def has_once_per(self) -> bool:
        """Reports whether a success refuses other keys, and a decline does not."""
        return "once_per" in self.options or "pays" in self.options

    def can_change(self) -> bool:
        """Reports whether a retry can get past an unknown outcome without an operator."""
        return self.options.get("on_lapse") == "retry"

    def start(self) -> tuple[Any, ...]:
        """Restarts the timeout, because waiting for the key does not count. Returns the arguments for a function."""
        self.deadline = time.monotonic() + self.timeout
        return ()

    def give_up(self, error: OncedError) -> bool:
        """Reports whether the outcome has become unknown, because the cluster has refused the response."""
        return False

    def raise_if_stopped(self, error: BaseException | None) -> None:
        """Raises the error of a step in place of the result or the exception of the function of once."""

    def succeed(self, response: dict, result: Any) -> Any:
        """Stores the result of Client.once. Returns the result that counts."""
        if outcome := _failure_of(result):
            self.end(outcome, reason=f"the function returned a response with status {result.status_code}")
        else:
            self.end("executed", response)
        self.record_or_continue()
        return self.replay(self.other) if self.other else result

    def replay(self, stored: dict[str, Any]) -> Any:
        """Returns the result that another attempt has stored."""
        return _stored_result(stored)

    def log_loss(self, cause: Exception) -> None:
        if isinstance(cause, OncedError):
            self.client.log.error("the cluster rejected a response, so it cannot be replayed: %s", cause)
        else:
            self.client.log.warning("the result of an operation cannot be stored, so a repeated call gets an error: %s", cause)

    def fail(self, error: BaseException):
        """Records that the operation ended with an exception, unless it has already ended."""
        if self.outcome is None:
            self.end(*_ending_after(error))
            self.record_or_continue()

    def end(self, outcome, response=None, reason=""):
        """Sets how the operation ended. record then stores it."""
        self.outcome, self.response, self.reason = outcome, response, reason

    def record_or_continue(self):
        """Records the outcome. If this takes too long, it continues in the background."""
        if not self.record(CALL_TIMEOUT):
            self.client.log.warning("the outcome of an operation is not stored yet; trying again")
            _in_background(self.record, RECORD_TIMEOUT)

    def record(self, timeout) -> bool:
        """Repeats each call until the cluster accepts or refuses it. Returns False after the timeout."""
        deadline, pause = time.monotonic() + timeout, 0.02
        while not self.ended:
            try:
                self.record_once(max(deadline - time.monotonic(), 0.1))
                self.ended, self.response = True, None
            except OncedError as error:  # such as a refused token, which can be replaced
                self.client.log.warning("recording the outcome of an operation failed: %s", error)
                if time.monotonic() + pause > deadline:
                    return False
                time.sleep(pause)
                pause = min(2 * pause, 2)
        return True

    def record_once(self, timeout):
        target = {**self.target, "timeout": timeout}
        while self.outcome == "executed":
            try:
                record = self.client.complete(self.key, self.token, self.response, **target, **self._take_ahead())
                self.recorded, self.expires = True, record.get("expires_at")
                return
            except OncedError as error:
                if self.give_up(error):
                    break
                if error.code in LOST:
                    if self.reserve_again():
                        return
                elif error.code not in ("response_too_large", "invalid_request"):
                    raise
                else:
                    self.log_loss(error)
                    if self.response.get("body_omitted"):
                        self.end("unknown", reason="the cluster rejected the response")
                    else:
                        self.response = _only_mark(self.response)
        if self.response:
            for digest in self.fingerprints:
                self.store_redirect(digest)
            self.response = None
        try:
            if self.outcome == "not-executed":
                self.client.release(self.key, self.token, **target)
            else:
                self.report_unknown(target)
            self.recorded = True
        except OncedError as error:
            if error.code not in LOST:
                raise

    def report_unknown(self, target: dict[str, Any]) -> None:
        self.client.complete(self.key, self.token, unknown=self.reason, **target)

    def reserve_again(self) -> bool:
        """Reserves the key again, because the reservation was lost before the response was stored. Returns True if
        another attempt has the key, so that there is nothing left to do."""
        # The operation has run, so a guard must know it, and can no longer refuse it.
        if _guards_in(self.options) or "pays" in self.options:
            self.options["observe_guards"] = True
        try:
            self.other = self.reserve()
            return self.other is not None
        except OncedError as error:
            if error.code == "outcome_unknown" and error.record.get("token"):
                self.token = error.record["token"]
                return False
            if error.code not in ("request_in_progress", "idempotency_conflict", "key_expired", "outcome_unknown",
                                  "guard_already_done"):
                raise
            self.client.log.warning("the reservation was lost before the response was stored: %s", error)
            return True

    # A service can redirect a request with 307 or 308, for example to add a slash to the path. The key is released, and
    # the client repeats the request at the second URL, with another fingerprint. If a later retry starts at the first
    # URL again, it conflicts with the record of the second one. It then gets the redirect again, which is stored in the
    # scope onced:gateway.

    def redirect_key(self, digest) -> str:
        text = " ".join(json.dumps(part) for part in (self.target["scope"], self.key, digest))
        return f"redirect.{_base64url(hashlib.sha256(text.encode()).digest())}."

    def store_redirect(self, digest):
        key = self.redirect_key(digest) + f"{2 ** 53 - self.token:016d}"  # sorts the latest redirect first
        target = {"scope": "onced:gateway", "account": self.target["account"], "timeout": CALL_TIMEOUT}
        retention = min((self.options.get("retention") or 24 * 3600) + 3600, 400 * 24 * 3600)
        of = hashlib.sha256(f"{self.target['scope'] or ''}\0{self.key}".encode())
        labels = {"redirect_of": _base64url(of.digest())}  # An erasure of the key finds the redirect by this label.
        try:
            reserved = self.client.reserve(key, retention=retention, on_lapse="retry", owner="onced", labels=labels, **target)
            if not reserved["replayed"]:
                self.client.complete(key, reserved["token"], self.response, **target)
        except OncedError as error:
            if error.code not in ("response_too_large", "invalid_request", "quota_exceeded"):
                raise
            self.client.log.error("a redirect cannot be stored, so a later retry at its URL gets a conflict: %s", error)

    def find_redirect(self) -> dict | None:
        target = {"account": self.target["account"], "timeout": CALL_TIMEOUT}
        for prefix in map(self.redirect_key, self.fingerprints):
            query = urlencode({"scope": "onced:gateway", "state": "completed", "prefix": prefix, "limit": 1})
            page = self.client._call("GET", f"/v1/keys?{query}", None, "records", **target)
            if page["records"]:
                return self.client.get(page["records"][0]["key"], scope="onced:gateway", **target)
        return None


def _abandon(operation):
    """Releases the key of an operation that does not start."""
    if isinstance(operation, Operation):
        operation.end("not-executed")
        operation.record_or_continue()


# ----------------------------------------------------------------------------------------------------------------
# Calls to on_unknown, which tell a service about unknown outcomes.

_MAX_NOTICED = 10_000  # attempts that a process remembers
_NOTICE_TIMEOUT = 30  # seconds for which on_unknown can delay the end of the process


@dataclass(frozen=True)
class UnknownOutcome:
    """An operation that may have happened, as on_unknown receives it."""

    key: str
    scope: str
    account: str | None
    step: str | None  # the name of the step that has stopped the operation
    attempt: int
    reason: str


class _Notices:
    """Calls on_unknown once for each attempt."""

    def __init__(self) -> None:
        self.noticed: dict[Hashable, None] = {}  # a set with an order
        self.lock, self.callbacks = threading.Lock(), _Callbacks()

    def is_new(self, attempt: Hashable) -> bool:
        with self.lock:
            if attempt in self.noticed:
                return False
            self.noticed[attempt] = None
            if len(self.noticed) > _MAX_NOTICED:
                del self.noticed[next(iter(self.noticed))]
            return True


def _notify(client: Client, on_unknown: Callable[[UnknownOutcome], Any], outcome: UnknownOutcome, token: int,
            loop: asyncio.AbstractEventLoop | None) -> None:
    """Calls on_unknown in the background, unless this process has done so for the attempt with the token."""
    notices: _Notices = _shared(_Notices)
    attempt = client.cluster_id, outcome.account, outcome.scope, outcome.key, token
    call = functools.partial(on_unknown, outcome)

    def deliver(make: Callable[..., Any]) -> None:
        try:
            make(call, _NOTICE_TIMEOUT, loop)
        except (Exception, asyncio.CancelledError):
            client.log.exception("on_unknown failed")

    if not notices.is_new(attempt):
        return
    if client._in_memory:  # A unit test can then check the call without waiting.
        deliver(_call_here)
    else:  # In the context of an ASGI request, the middleware would wait for the thread.
        contextvars.Context().run(_in_background, deliver, functools.partial(notices.callbacks.call, attempt))


def _check_on_unknown(on_unknown: Any) -> None:
    if on_unknown is not None and not callable(on_unknown):
        raise ValueError(f"on_unknown is {on_unknown!r}; expected a function of an UnknownOutcome")


# ----------------------------------------------------------------------------------------------------------------
# Refusals of a guard inside another operation.
#
# A call of once that a guard refuses has no effect, but the handler around it can have had one before. Its key is released
# only if it has promised otherwise: with steps, or explicitly.


def _outcome_after_refusal(operation: Operation, status: int) -> tuple[str, str] | None:
    """Returns the outcome and the reason if a response passes on the refusal of the handler's last call of once. If it
    were stored, it would repeat the advice to wait for good."""
    refusal = operation.watch.refusal
    if not refusal or status < 400 or status < 500 and refusal.retry != "same_key":
        return None
    if operation.has_steps:
        return "not-executed", ""
    if status in (409, 423) or any(name == type(refusal).__name__ for name, *_ in operation.watch.errors):
        return "unknown", (f"the handler responded with status {status} after {refusal.code}; if nothing happens before "
                           "that call of once, set the header Onced-Outcome: not-executed")
    return None


def _own_error(operation: Operation, error: BaseException) -> BaseException:
    """Returns what once raises after its function has raised an error. Its caller would take an inner error for its
    own, which says that nothing has run."""
    if operation.watch.is_inner(error):
        own = OncedError("outcome_unknown", "an inner call has failed, and the operation may have had an effect before it",
                         retry="stop")
        if operation.can_change():
            own.retry, own.retry_after = "same_key", 1
        own.__cause__ = error
        return own
    if not isinstance(error, OncedError) or not _is_guard_refusal(error):
        return error
    if operation.has_steps and not operation.follows_another() and not operation.stopped:
        return error
    own = OncedError("outcome_unknown", f"the operation was interrupted by {error.code}, and may have had an effect "
                     "before; if it cannot, catch that error, and raise NotExecuted",
                     retry=error.retry if operation.can_change() else "stop")
    own.__cause__ = error
    return own


# ----------------------------------------------------------------------------------------------------------------
# Runs blocking functions for an event loop, so that the calls to the cluster continue while the loop is blocked.


class _Inbox:
    """Wakes the tasks whose functions have ended. Waking their loop is expensive, so they share that."""

    def __init__(self) -> None:
        self.ended: collections.deque[asyncio.Future[None]] = collections.deque()
        self.is_announced = False

    def add(self, future: asyncio.Future[None]) -> None:
        self.ended.append(future)
        if not self.is_announced:
            self.is_announced = True
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                future.get_loop().call_soon_threadsafe(self.deliver)

    def deliver(self) -> None:
        self.is_announced = False
        while self.ended:
            future = self.ended.popleft()
            if not future.done():
                future.set_result(None)


# The running jobs keep the inbox of their loop alive.
_inboxes: weakref.WeakValueDictionary[asyncio.AbstractEventLoop, _Inbox] = weakref.WeakValueDictionary()


async def _in_thread(function: Callable[..., Any], *args: Any, if_canceled: Callable[[Any], Any] | None = None,
                     _after: _Member | None = None, **options: Any) -> Any:
    """Runs a function in a thread. It continues if the caller is canceled. Its result is then passed to if_canceled.
    _after is the first call that the function makes, which is tried in a batch before it starts."""
    loop, context = asyncio.get_running_loop(), contextvars.copy_context()
    inbox = _inboxes.get(loop) or _inboxes.setdefault(loop, _Inbox())
    ended = loop.create_future()
    running = threading.Lock()
    running.acquire()
    result: Any = None
    error: BaseException | None = None

    def run() -> None:
        nonlocal result, error
        try:
            result = context.run(function, *args, **options)
        except BaseException as raised:
            error = raised
        running.release()
        inbox.add(ended)

    if _after:
        _after.then(run, lambda job: _submit(loop, job))
    else:
        _submit(loop, run)
    try:
        await ended
    except asyncio.CancelledError:
        if if_canceled:
            _in_background(lambda: running.acquire() and error is None and if_canceled(result))
        raise
    if error is not None:
        raise error
    return result


def _submit(loop: asyncio.AbstractEventLoop, function: Callable[[], Any]) -> None:
    # A call that waits for an operation must not delay the one that completes it, so there is no practical limit to the
    # number of threads. They start when they are needed.
    try:
        pool = _shared(ThreadPoolExecutor, 10_000, "onced")
        contextvars.Context().run(pool.submit, function)  # A batch must not inherit the operation of one of its calls.
    except RuntimeError:
        if not threading.main_thread().is_alive():  # The process is ending.
            raise
        # The operating system allows no more threads at the moment. The function stays in the queue. Submitting one
        # that does nothing tries again to start a thread.
        loop.call_later(0.1, _submit, loop, int)


# ----------------------------------------------------------------------------------------------------------------
# Runs the function of once, or of a step, after its key is reserved.


def _check_function(what: str, function: Any) -> None:
    if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{what} requires a function that does its work when it is called, not {function!r}")


def _result_of(operation: Operation, returned: Any) -> tuple[dict[str, Any], Any]:
    """Is like _store_result. The function declined sees the result before it is converted, as with a lookup."""
    response, result = _store_result(returned, operation.client.log, operation.log_loss)
    return _mark_if_declined(response, returned, operation.declined, operation.client.log), result


def _run(operation: Operation | dict[str, Any], function: Callable[..., Any]) -> Any:
    """Returns the result of a replay, or runs the function of an operation and records its outcome."""
    if not isinstance(operation, Operation):
        return _stored_result(operation)
    try:
        with operation.watch:
            result = _result_of(operation, function(*operation.start()))
    except BaseException as error:
        own = _own_error(operation, error)
        operation.fail(own)
        operation.raise_if_stopped(own)
        if own is error:
            raise
        raise own from error
    return operation.succeed(*result)


async def _run_async(operation: Operation | dict[str, Any], function: Callable[..., Any]) -> Any:
    """Is like _run. At the time limit, it cancels the function, and waits for its end."""
    if not isinstance(operation, Operation):
        return _stored_result(operation)
    try:
        with operation.watch:
            work, limit = function(*operation.start()), operation.signal.remaining()
            if limit is not None and inspect.isawaitable(work):
                work = asyncio.wait_for(_awaited(work), max(limit, 0.001))
            result = _result_of(operation, await _awaited(work))
        if operation.options.get("steps"):
            await asyncio.sleep(0)  # The function can have created tasks for steps, which must start before its end.
    except BaseException as error:
        own = _own_error(operation, error)
        await _in_thread(operation.fail, own)
        operation.raise_if_stopped(own)
        if own is error:
            raise
        raise own from error
    return await _in_thread(operation.succeed, *result)


# ----------------------------------------------------------------------------------------------------------------
# Synchronous handlers of FastAPI and Starlette, which continue in a thread after they are canceled.
#
# A lookup would not find the effect of such a handler yet, so its operation must stay reserved until the thread ends.


def _watch_threadpool() -> None:
    """Makes anyio note in the current operation which of its calls are running in a thread."""
    module: Any = sys.modules.get("anyio.to_thread")
    if module is None or "anyio.to_thread.run_sync" in _installed:
        return
    _installed.add("anyio.to_thread.run_sync")
    run_sync = module.run_sync

    @functools.wraps(run_sync)
    async def wrapper(func: Callable[..., Any], *args: Any, **options: Any) -> Any:
        calls: set[Future[None]] | None = getattr(_current.get(), "in_threads", None)
        if calls is None:
            return await run_sync(func, *args, **options)

        def call(*args: Any) -> Any:
            ended: Future[None] = Future()
            calls.add(ended)
            try:
                return func(*args)
            finally:
                calls.discard(ended)
                ended.set_result(None)

        return await run_sync(call, *args, **options)

    module.run_sync = wrapper


# ----------------------------------------------------------------------------------------------------------------
# Operations that settle an unknown outcome with a lookup, report it to on_unknown, or pay an order.

_MAX_QUESTIONS = 3  # for one request


class _SettlingOperation(Operation):
    """An operation with a policy. Others do not pay for these features."""

    def __init__(self, policy: _Policy, client: Client, key: str, scope: str, account: str | None,
                 options: dict[str, Any], corrected: str = "", tagged: str = "") -> None:
        super().__init__(client, key, scope, account, policy.timeout, options, corrected, tagged)
        self.policy, self.loop, self.declined = policy, _loop.get(), policy.declined
        # While this process knows that the operation is running, a lookup must not conclude that it never happened.
        self.outlasts_timeout = not policy.for_requests or bool(policy.lookup or policy.order and not policy.steps)
        if policy.timeout and (self.outlasts_timeout or policy.steps):
            options["_limit"] = policy.timeout
        if policy.lookup:
            self.has_lookup = True
            options["lookup"] = policy.lookup.describe(account, policy.by_account)
        if policy.order:
            options["pays"] = policy.order.field()
        self.in_threads: set[Future[None]] | None = None  # the running calls of an ASGI handler
        if self.outlasts_timeout and policy.for_requests and self.loop:
            self.in_threads = set()
            _watch_threadpool()

    def reserve(self, wait: float = 0) -> dict[str, Any] | None:
        """Answers the questions of the cluster, until it grants or refuses the reservation."""
        wait_until = time.monotonic() + wait
        for _ in range(_MAX_QUESTIONS):
            try:
                return self.reserve_with_order(wait_until)
            except _Asked as asked:
                question = asked.question
            except OncedError as error:
                record = error.record  # There is none if a step must wait for another one.
                if error.code == "outcome_unknown" and self.outcome is None and "token" in record:
                    self.notice(record["token"], record["attempt"], record.get("unknown_reason") or error.detail)
                raise
            if self.policy.lookup:
                self.policy.lookup.settle(question, self.target["account"], self.loop)
        raise OncedError("outcome_unknown", "the lookup has not settled the outcome yet", retry_after=1)

    def reserve_with_order(self, wait_until: float) -> dict[str, Any] | None:
        """Reserves the key, and answers the questions about its order. It raises those about the key."""
        order, status, late = self.policy.order, "", 0
        while True:
            wait = max(wait_until - time.monotonic(), 0)
            try:
                return super().reserve(wait)
            except _Asked as asked:
                question = asked.question
                if not order or not question.get("order"):
                    raise
            finally:
                if order and status:
                    self.options["pays"] = order.field()
            late += not wait
            if late > _MAX_QUESTIONS:
                raise OncedError("request_in_progress", "the order has changed during each of its lookups", retry_after=1)
            if wait or status != "unknown":  # A lookup that has outlasted its question would only do so again.
                status = order.status(self.client, _seconds("within", question["within"]))
            self.options["pays"] = order.field(token=question["token"], status=status)

    def look_up(self) -> tuple[str, Any, str]:
        """Asks the lookup about this attempt, whose handler has responded. Returns the arguments of end."""
        assert self.policy.lookup
        asked = {**self.options, "key": self.key, "attempt": self.attempt, "within": _lookup_time(self.timeout)}
        answer, _ = self.policy.lookup.ask(asked, self.account, self.loop)
        return answer["outcome"].replace("_", "-"), answer.get("response"), answer.get("reason", "")

    def reserve_again(self) -> bool:
        self.options.pop("lookup", None)  # This process knows the outcome.
        self.options.get("pays", {}).pop("answer", None)  # of the mode "observe"
        return super().reserve_again()

    def fail(self, error: BaseException) -> None:
        calls = list(self.in_threads or ())
        if not calls or self.outcome:
            super().fail(error)
            return

        def record_later() -> None:
            wait_for_all(calls)
            self.record(RECORD_TIMEOUT)

        self.end("unknown", reason=_ending_after(error)[2])
        _in_background(record_later)

    def can_change(self) -> bool:
        return bool(self.policy.lookup or self.policy.order) or super().can_change()

    def record_once(self, timeout: float) -> None:
        super().record_once(timeout)
        if self.recorded and self.left_unknown():
            self.notice(self.token, self.attempt, self.reason or "")

    def left_unknown(self) -> bool:
        """Reports whether on_unknown must learn of the outcome that was recorded."""
        return self.outcome == "unknown" and self.options.get("on_lapse") != "retry"

    def notice(self, token: int, attempt: int, reason: str, step: str | None = None) -> None:
        if self.policy.on_unknown:
            outcome = UnknownOutcome(self.key, self.target["scope"], self.target["account"], step, attempt, reason)
            _notify(self.client, self.policy.on_unknown, outcome, token, self.loop)


# ----------------------------------------------------------------------------------------------------------------
# Operations with steps.
#
# A retry runs the handler again. Each step is a record of its own, so a finished one returns its stored result. If a step
# may have happened, or the cluster refuses it, the operation is stopped: no other step starts, and nothing that the
# handler returns is stored or sent.

_STEP_SCOPE = "onced:step"


@dataclass(frozen=True)
class Step:
    """What the function of a step receives."""

    key: str  # the same in every attempt; pass it to the provider as its idempotency key
    attempt: int
    token: int  # larger for every later attempt
    signal: Signal  # the time limit of the step


def _step_key(seed: str, name: str) -> str:
    return str(UUID(bytes=hashlib.sha256(f"{seed}\n{name}".encode()).digest()[:16], version=4))


def _fails_again(error: OncedError) -> bool:
    """Reports whether every attempt with this code would get this refusal of a step."""
    return bool(error.code in ("response_not_kept", "invalid_request") and error.retry == "stop")


class _OperationWithSteps(_SettlingOperation):
    """An operation that has effects only in its steps."""

    has_steps = True

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.options.pop("on_lapse", None)
        self.options["steps"] = True
        self.changed = _freed_in_children(_GreenCondition())  # guards the next four, and stopped
        self.names: set[str] = set()  # of the steps of this attempt
        self.running: list[str] = []
        self.unawaited: list[str] = []  # The handler has called astep, but not awaited it yet.
        self.closed = False
        self.earlier_steps: list[str] = []  # that other attempts have begun
        self.not_executed: dict[str, NotExecuted] = {}  # the errors of the steps that they have continued without
        self.started = False  # A step may have had an effect.
        self.cause: BaseException | None = None  # what once raises if the operation is stopped
        self.stopped_at: str | None = None  # the name of the step
        self.stop_reason = ""
        self.noticed = False  # on_unknown knows of a step, so it need not learn of the operation.

    def step(self, name: str, function: Callable[[Step], Any], *, lookup: Callable[[Question], Any] | None = None,
             on_lapse: str = "hold", timeout: float | str | None = None,
             declined: Callable[[Any], Any] | None = None, pays: bool = False) -> Any:
        with _NotingError(self.watch), self.taking(name):
            with self.stopping_on_error(name):
                if inspect.iscoroutinefunction(function):
                    raise TypeError("step cannot run an asynchronous function; use astep")
                _refuse_transaction(f"the step {name!r:.80}", _atomic_database())
                step = self.begin_step(name, function, lookup, on_lapse, timeout, declined, pays)
            return _run(step, function) if isinstance(step, Operation) else step[0]

    def astep(self, name: str, function: Callable[[Step], Any], *, lookup: Callable[[Question], Any] | None = None,
              on_lapse: str = "hold", timeout: float | str | None = None,
              declined: Callable[[Any], Any] | None = None, pays: bool = False) -> Coroutine[Any, Any, Any]:
        async def take() -> Any:
            _loop.set(_running_loop())
            with _NotingError(self.watch), self.taking(name, awaited=True):
                with self.stopping_on_error(name):
                    _refuse_transaction(f"the step {name!r:.80}", await _atomic_database_async())
                    step = await _in_thread(self.begin_astep, name, function, lookup, on_lapse, timeout, declined, pays,
                                            if_canceled=_abandon)
                return await _run_async(step, function) if isinstance(step, Operation) else step[0]

        with self.changed:
            self.unawaited.append(name)
        return take()

    @contextlib.contextmanager
    def taking(self, name: str, awaited: bool = False) -> Iterator[None]:
        """Surrounds a step, so that the operation does not end before it."""
        with self.changed:
            if awaited:
                self.unawaited.remove(name)
            if self.stopped:
                raise self.stopped
            if self.closed:
                raise RuntimeError(f"the step {name!r} cannot start, because its operation has ended; take it before the "
                                   "response is complete")
            self.running.append(name)
        try:
            yield
        finally:
            with self.changed:
                self.running.remove(name)
                self.changed.notify_all()

    @contextlib.contextmanager
    def stopping_on_error(self, name: str) -> Iterator[None]:
        try:
            yield
        except OncedError as error:
            if error is self.stopped:
                raise
            raise self.step_refused(name, error) from (self.stopped and self.stopped.__cause__ or error)
        except BaseException as error:
            self.stop(name, error)
            raise

    def step_refused(self, name: str, error: OncedError) -> Exception:
        """Returns what a step raises after the cluster has refused it."""
        if error.code != "step_not_executed":
            return self.stop(name, error, refused=True)
        self.not_executed[name] = NotExecuted(f"the step {name!r} was not executed in an earlier attempt")
        return self.not_executed[name]

    def begin_astep(self, *arguments: Any) -> Operation | tuple[Any]:
        return self.begin_step(*arguments)

    def begin_step(self, name: str, function: Callable[[Step], Any], lookup: Callable[[Question], Any] | None,
                   on_lapse: str, timeout: float | str | None,
                   declined: Callable[[Any], Any] | None, pays: bool) -> Operation | tuple[Any]:
        """Returns the step if it must run now, else a tuple with its result."""
        _check_name("the name of the step", name)
        _text_for("name of the step", name, format, self.client.log)
        _check_function("a step", function)
        if not isinstance(pays, bool):
            raise ValueError(f"pays is {pays!r:.80}; a step expects True or False")
        policy = self.policy.of_step(self.client, lookup, on_lapse, timeout, declined)
        with self.changed:
            if name in self.names:
                raise ValueError(f"the operation already has a step named {name!r}; give each step its own name")
            self.names.add(name)
        self.check_may_go_on()
        step = self.new_step(policy, name, on_lapse, pays)
        stored = step.reserve()
        self.started = True
        if stored:
            return (step.replay(stored),)
        step.confirm()
        try:
            self.check_may_go_on()
        except OncedError:
            _abandon(step)
            raise
        return step

    def new_step(self, policy: _Policy, name: str, on_lapse: str, pays: bool) -> _StepOperation:
        if pays:
            raise ValueError(f"the step {name!r} has pays, which requires a named operation; use Client.operation")
        return _StepOperation(policy, self, name, on_lapse)

    def skipped_step(self) -> str | None:
        """Returns a step that an earlier attempt has begun, and that this one has not reached."""
        return next((name for name in self.earlier_steps if name not in self.names), None)

    def check_may_go_on(self) -> None:
        if self.stopped:
            raise self.stopped
        if self.signal.is_set():
            raise OncedError("outcome_unknown", "the timeout of the operation is over")

    def stop(self, name: str | None, error: BaseException, refused: bool = False, can_change: bool = True) -> OncedError:
        """Stops the operation, and returns the error for its caller. refused means that the error is about the step's
        record, whereas that of a function can be about any other key. can_change is false if only an operator can help."""
        where = "the operation cannot finish" if name is None else f"the operation stopped at the step {name!r:.80}"
        if refused and isinstance(error, OncedError):
            can_change = not (_fails_again(error) or error.code == "outcome_unknown" and error.retry == "stop")
            if error.code == "response_not_kept":
                where += ", whose result was not kept" + (f", and {error.detail}" if can_change else "")
        problem = (OncedError("outcome_unknown", f"{where}; send the request again with the same key", retry_after=1) if can_change
                   else OncedError("outcome_unknown", f"{where}; do not repeat it until it has been checked", retry="stop"))
        if not refused or not isinstance(error, OncedError):
            problem.status = 504
        elif can_change and error.code in ("outcome_unknown", "request_in_progress", "unavailable"):
            problem = OncedError(error.code, problem.detail, retry_after=error.retry_after or 1)
        with self.changed:
            if self.stopped:
                return self.stopped
            self.stopped, self.stopped_at = problem, name
            self.cause = error if not refused and isinstance(error, Exception) else problem
            self.stop_reason = f"{where}: {self.reason_of(error)}"
            problem.__cause__ = error
            self.changed.notify_all()
        self.log_stop()
        return problem

    def reason_of(self, error: BaseException) -> str:
        return f"{type(error).__name__}: {error}"

    def log_stop(self) -> None:
        self.client.log.warning("%s", self.stop_reason)

    def stop_if_unawaited(self) -> None:
        for name in self.unawaited[:1]:
            self.stop(name, RuntimeError(f"the step {name!r} never ran; await the result of astep"))

    def end(self, outcome: str, response: dict[str, Any] | None = None, reason: str = "") -> None:
        """Waits for the running steps. A middleware waits only until its timeout, after which they go on by themselves."""
        with self.changed:
            self.closed = True
            self.changed.wait_for(lambda: not self.running, None if self.outlasts_timeout else self.signal.remaining())
            for name in self.running[:1]:
                self.stop(name, TimeoutError("the step was still running at the timeout of the operation"))
            if outcome == "executed":
                self.stop_if_unawaited()
        if self.stopped:
            outcome, response, reason = "unknown", None, self.stop_reason
        elif outcome == "executed" and (skipped := self.skipped_step()):
            self.client.log.warning("an earlier attempt began the step %r, but this one has skipped it; if it was renamed, "
                                    "it has run twice", skipped)
        super().end(outcome, response, reason)

    def fail(self, error: BaseException) -> None:
        """A guard that refuses a call of once leaves nothing unknown, because all effects are in steps."""
        super().fail(NotExecuted(str(error)) if _is_guard_refusal(error) else error)

    def give_up(self, error: OncedError) -> bool:
        if error.code not in (*LOST, "request_in_progress"):
            return False
        self.stop(None, error, refused=True)
        self.end("unknown")
        return True

    def succeed(self, response: dict[str, Any], result: Any) -> Any:
        super().succeed(response, result)
        self.raise_if_stopped(None)
        if not self.recorded:  # Only the cluster knows whether an earlier attempt has left a step unknown.
            raise OncedError("outcome_unknown", "the result is not stored yet; call again with the same key", retry_after=1)
        return result

    def raise_if_stopped(self, error: BaseException | None) -> None:
        if self.cause and error is not self.cause and (error is None or isinstance(error, Exception)):
            raise self.cause

    def start(self) -> tuple[Any, ...]:
        super().start()
        return (self,)

    def follows_another(self) -> bool:
        return self.started or self.attempt > 1

    def can_change(self) -> bool:
        return True

    def left_unknown(self) -> bool:
        return not self.noticed and (self.outcome == "unknown" or self.outcome == "not-executed" and self.started)

    def notice(self, token: int, attempt: int, reason: str, step: str | None = None) -> None:
        self.noticed = True
        super().notice(token, attempt, reason, step or self.stopped_at)


class _StepOperation(_SettlingOperation):
    """The record of one step."""

    def __init__(self, policy: _Policy, parent: _OperationWithSteps, name: str, on_lapse: str) -> None:
        step = {"name": name, "key": parent.key, "scope": parent.target["scope"] or "", "token": parent.token}
        super().__init__(policy, parent.client, _step_key(parent.step_seed, name), _STEP_SCOPE, parent.target["account"],
                         {"fingerprint": "", "lease": parent.lease, "on_lapse": on_lapse, "step": step})
        self.parent, self.name, self.is_timed = parent, name, False

    def start(self) -> tuple[Any, ...]:
        if not self.is_timed:  # The time starts with the fresh lease, because the process can freeze after that.
            self.is_timed = True
            super().start()
        self.limit_deadline()
        return (Step(self.key, self.attempt, self.token, self.signal),)

    def limit_deadline(self) -> None:
        self.deadline = min(self.deadline, self.parent.deadline)

    def fail(self, error: BaseException) -> None:
        if not isinstance(error, NotExecuted) and self.options["on_lapse"] == "hold":
            self.parent.stop(self.name, error, can_change=bool(self.policy.lookup))
        super().fail(error)

    def replay(self, stored: dict[str, Any]) -> Any:
        """Asks the lookup for a result that was not kept."""
        _, headers, body = _decode_response(stored["response"])
        if body is not None or _values(headers, "onced-erased") or not self.policy.lookup:
            return super().replay(stored)
        record = self.client.get(self.key, **self.target, timeout=CALL_TIMEOUT)
        finder = _Finder(self.client, self.policy.lookup.function, functools.partial(_encode_found_step, has_happened=True))
        answer, found = finder.ask({**record, "within": _lookup_time(self.timeout)}, self.account, self.loop)
        if "response" not in answer:
            what = "failed" if "reason" in answer else "found nothing"
            raise OncedError("response_not_kept", f"the lookup {what}", retry="same_key")
        return found if answer["response"].get("body_omitted") else _stored_result(answer)

    def log_loss(self, cause: Exception) -> None:
        if self.options["on_lapse"] == "hold" and _shared(_Notices).is_new((self.client.log, self.name)):
            self.client.log.warning("the result of the step %r was not kept (%s), so a later attempt needs %s to continue; "
                                    "return only the plain data that you need, such as an ID", self.name, cause,
                                    "the step's lookup" if self.policy.lookup else "an operator")

    def succeed(self, response: dict[str, Any], result: Any) -> Any:
        with self.parent.stopping_on_error(self.name):
            result = super().succeed(response, result)
            if not self.other and not (self.recorded and self.outcome == "executed"):
                raise OncedError("outcome_unknown", "the result of the step could not be stored")
            return result

    def reserve_again(self) -> bool:
        try:
            return super().reserve_again()
        except OncedError as error:
            if error.code not in LOST:
                raise
            self.client.log.warning("the step %r lost its reservation before its result was stored: %s", self.name, error)
            return True

    def notice(self, token: int, attempt: int, reason: str, step: str | None = None) -> None:
        self.parent.notice(token, attempt, reason, self.name)


# ----------------------------------------------------------------------------------------------------------------
# One attempt of a named operation (section 3.20 of the specification).
#
# It ends when its function does, or when the watchdog gives it up. Whichever is first sets the outcome, and reports it.

_PROCESS_ENDED = "the process ended before the operation"  # The cluster counts this reason as a crash.
_BRANCH_TIME = 1  # seconds to wait for a parallel branch if none is likely, or if there is no watchdog
_QUIET_TIME = 0.25  # seconds without a step, after which the parallel branches count as ended

_enclosing_step: contextvars.ContextVar[tuple[object, str]] = contextvars.ContextVar("onced step", default=(None, ""))


class _SkippedStep(RuntimeError):
    """Says that a function has not reached a step of an earlier attempt."""


class _InOneProcess(Operation):
    """A reservation that a forked child leaves to its parent. It inherits the forking thread, and all greenlets."""

    pid = 0

    def is_inherited(self) -> bool:
        return self.pid != os.getpid()

    def record(self, timeout: float) -> bool:
        return self.is_inherited() or super().record(timeout)

    def renew_in_background(self) -> float | None:
        return None if self.is_inherited() else super().renew_in_background()


class _Attempt(_InOneProcess, _OperationWithSteps):
    """What the function of a named operation receives."""

    outcome: Any
    response: Any

    def __init__(self, named: _Registration, policy: _Policy, key: str, account: str, text: str,
                 options: dict[str, Any]) -> None:
        super().__init__(policy, named.client, key, named.scope, account, {"fingerprint": "", **options})
        self.named, self.text, self.pid, self.order = named, text, os.getpid(), policy.order
        self.idle = Signal(math.inf)  # is set when the watchdog fires
        self.limits: dict[str, float] = {}  # the timeouts of the steps whose reserve may have been sent
        self.reserving: set[str] = set()  # those whose reserve has not returned
        self.waiting: list[str | None] = []  # the steps that wait for earlier ones; None is the end of the function
        self.unexecuted: set[str] = set()  # the steps that are to be released
        self.is_parallel = self.has_payment = self.has_failed_step = self.needs_person = False
        self.cannot_continue = False  # Only a process with other code can.
        self.canceled: list[OncedError] = []  # the errors of its own payment
        self.over: Future[None] = Future()  # is done when the next two are final
        self.value: Any = None
        self.error: BaseException | None = None
        _freed_in_children(self.over._condition)

    @property
    def signal(self) -> Signal:
        return self.idle

    @contextlib.contextmanager
    def as_current(self) -> Iterator[None]:
        outer = _current.get()
        _current.set(self)
        try:
            yield
        finally:
            _current.set(outer)

    def reserve(self, wait: float = 0) -> dict[str, Any] | None:
        self.is_nested = _is_nested()
        with self.as_current():  # The lookup of the order can need the account.
            return super().reserve(wait)

    def confirm(self, deadline: float = 0) -> None:
        """Starts the watchdog, or ends the attempt. Only the steps need a fresh lease, because they have the effects."""
        try:
            self.order = self.order or self.named.order_of(self.text)
            self.note_progress()
            if not self.client._in_memory:
                threading.Thread(target=self.watchdog, name="onced-watchdog", daemon=True).start()
        except Exception as error:
            self.interrupt(error)

    def run(self) -> None:
        """Calls a synchronous function, and ends the attempt."""
        try:
            self.check_may_go_on()
            with self.as_current():
                response = self.keep(self.named.function(self, json.loads(self.text)))
        except BaseException as error:
            self.finish(None, error)
            if not isinstance(error, Exception):
                raise
        else:
            self.finish(response, None)

    async def run_async(self) -> asyncio.Future[None]:
        """Is like run, in a task that outlasts a canceled caller. Returns the task, which is done unless it was given up."""
        async def run() -> None:
            try:
                self.check_may_go_on()
                with self.as_current():
                    response = self.keep(await _awaited(self.named.function(self, json.loads(self.text))))
                await asyncio.sleep(0)  # The function can have created tasks for steps, which must start before its end.
            except GeneratorExit:  # The loop is gone.
                raise
            except BaseException as error:
                await _in_thread(self.finish, None, error)
                if isinstance(error, KeyboardInterrupt):
                    raise
            else:
                await _in_thread(self.finish, response, None)

        task, over = asyncio.ensure_future(run()), asyncio.wrap_future(self.over)
        over.add_done_callback(lambda _: self.idle.is_set() and not self.running and task.cancel())
        await asyncio.shield(over)
        if not self.idle.is_set():
            await asyncio.wait([task])
        return task

    def keep(self, returned: Any) -> dict[str, Any]:
        """Returns the response that stores the result of the function."""
        def not_kept(cause: Exception) -> None:
            self.log_loss(cause)
            self.value = OncedError("response_not_kept", f"the operation is done, but its result was not kept: {cause}; "
                                    "return plain data from its function")

        response, value = _store_result(returned, self.client.log, not_kept)
        self.value = self.value or value
        return _mark_if_declined(response, returned, self.declined, self.client.log)

    def result(self) -> Any:
        """Waits for the end of the attempt. Returns or raises what its caller gets."""
        _await_future(self.over, None)
        if self.error is not None:
            raise self.error
        return self.value

    # Steps

    @contextlib.contextmanager
    def taking(self, name: str, awaited: bool = False) -> Iterator[None]:
        with super().taking(name, awaited):
            attempt, outer = _enclosing_step.get()
            try:
                with self.stopping_on_error(name):
                    if attempt is self and outer in self.running:
                        raise RuntimeError(f"the step {name!r} is inside another step, where a resume would skip it")
                _enclosing_step.set((self, name))
                yield
            except BaseException:
                self.has_failed_step = True
                raise
            finally:
                _enclosing_step.set((attempt, outer))
                self.note_progress(ended=name)

    def begin_astep(self, *arguments: Any) -> Operation | tuple[Any]:
        try:
            return self.begin_step(*arguments)
        finally:
            _close_django_connections()  # of a synchronous lookup, because this thread belongs to a pool

    def new_step(self, policy: _Policy, name: str, on_lapse: str, pays: bool) -> _StepOperation:
        if pays and not self.order:
            raise ValueError(f"the step {name!r} has pays, but its operation does not; pass it pays=onced.Pays(...)")
        if pays and on_lapse == "retry":
            raise ValueError(f'the step {name!r} cannot have pays with on_lapse="retry", which pays again without proof')
        if name not in self.earlier_steps:
            self.await_earlier_steps(name)
        with self.changed:
            self.check_may_go_on()
            self.limits[name], self.has_payment = policy.timeout or 0, self.has_payment or pays
            self.reserving.add(name)
            self.is_parallel = self.is_parallel or len(self.running) > 1
            self.note_progress()
        return _AttemptStep(replace(policy, order=self.order) if pays else policy, self, name, on_lapse)

    def await_earlier_steps(self, name: str | None) -> None:
        """Waits until parallel branches have reached all steps of earlier attempts, or the attempt has stopped."""
        with self.changed:
            self.waiting.append(name)
            while self.skipped_step() and not self.stopped:
                is_brief = self.client._in_memory or name is None and not self.has_failed_step
                if not self.changed.wait(_BRANCH_TIME if is_brief else None):
                    self.stop_if_skipped()
            self.waiting.remove(name)

    def before_release(self, name: str) -> None:
        """Lets the other branches take their steps first. A released step never runs again if its attempt then starts one."""
        with self.changed:
            self.unexecuted.add(name)
            self.note_progress()
            seen = 0
            while self.is_parallel and seen != len(self.limits):
                self.changed.wait_for(lambda: self.stopped or self.limits.keys() & self.running <= self.unexecuted)
                seen = len(self.limits)
                self.changed.wait_for(lambda: self.stopped, _QUIET_TIME)
            self.changed.wait_for(lambda: not self.reserving)

    def stop_if_skipped(self) -> None:
        if (name := self.skipped_step()) and self.waiting and all(step in self.waiting for step in self.running):
            self.pass_on(name, _SkippedStep(f"an earlier attempt began the step {name!r}, but the function has "
                                                    "skipped it; call it again under that name"))

    def pass_on(self, name: str, error: BaseException) -> None:
        self.cannot_continue = self.cannot_continue or not self.stopped
        self.stop(name, error)

    def check_may_go_on(self) -> None:
        if self.is_inherited():
            raise RuntimeError("a forked process cannot continue the operation of its parent")
        if self.stopped:
            raise self.stopped

    def step_refused(self, name: str, error: OncedError) -> Exception:
        with self.changed:
            if error.code == "payment_canceled":
                self.canceled.append(OncedError(error.code, error.detail))
                return self.canceled[-1]
            self.cannot_continue = self.cannot_continue or not self.stopped and _fails_again(error)
            return super().step_refused(name, error)

    # The watchdog

    def note_progress(self, ended: str | None = None) -> None:
        with self.changed:
            if not self.outcome and not self.client._in_memory:
                limits = [limit for name, limit in self.limits.items() if name in self.running and name != ended]
                self.idle._deadline = time.monotonic() + max([self.timeout, *limits])
            self.changed.notify_all()

    def watchdog(self) -> None:
        with self.changed:
            while not self.outcome and not self.idle.is_set():
                self.changed.wait(self.idle.remaining())
            if self.outcome:
                return
            self.stop_if_skipped()
        self.interrupt(TimeoutError("no step has started or ended within the timeout"))

    def interrupt(self, error: BaseException) -> None:
        """Ends the attempt without waiting for its function. A running step can still store its result."""
        with self.changed:
            if self.outcome:
                return
            self.stop(next((name for name in self.running if name not in self.waiting), None), error)
            self.idle._deadline = 0
            self.end("unknown")
        self.report(None)

    # The end

    def finish(self, response: dict[str, Any] | None, error: BaseException | None) -> None:
        """Ends the attempt after its function has returned the response, or raised the error."""
        if self.is_inherited():
            self.interrupt(error or RuntimeError("the process has forked"))
            return
        if canceled := next((own for own in self.canceled if _is_caused_by(error, own)), None):
            response, error, self.value = _canceled_response(canceled), None, canceled
        if response:  # gather can fail before its other branches have reached their steps.
            self.await_earlier_steps(None)
        with self.changed:
            self.closed = True
            if error is not None and not self.may_release(error):
                self.stop_after(error)
            self.changed.wait_for(lambda: self.outcome or not self.running)
            if self.outcome:
                return
            if response:
                self.stop_if_unawaited()
            if error is None and self.stopped:
                error = self.stopped.__cause__
            if error is None:
                self.end("executed", response)
            elif self.may_release(error):
                self.end("not-executed")
            else:
                self.stop_after(error)
                self.end("unknown")
        self.report(error)
        if response and self.outcome == "executed" and self.recorded:
            if canceled:
                self.client.log.warning("the operation %r has ended without its payment: %s", self.named.name, canceled)
            elif self.order and self.names and not self.has_payment and not _declines(response):
                self.named.warn_of_unmarked_payment()

    def may_release(self, error: BaseException) -> bool:
        is_pending = isinstance(error, OncedError) and error.code == "operation_pending"  # of a nested call
        return isinstance(error, Exception) and not (self.earlier_steps or self.limits or is_pending)

    def stop_after(self, error: BaseException) -> None:
        for name, refusal in self.not_executed.items():
            if _is_caused_by(error, refusal):
                self.pass_on(name, error)
        self.stop(None, error)

    def end(self, outcome: str, response: dict[str, Any] | None = None, reason: str = "") -> None:
        with self.changed:
            exits = self.stopped and isinstance(self.stopped.__cause__, (SystemExit, KeyboardInterrupt))
            Operation.end(self, outcome, response, _PROCESS_ENDED if exits else reason or self.stop_reason)
            if outcome == "unknown":  # If the report never arrives, the lease must end, even under a hung function.
                self.outlasts_timeout, self.deadline = False, 0
            self.changed.notify_all()

    def report(self, error: BaseException | None) -> None:
        """Records the outcome, and decides what the caller gets. error is that of the function."""
        try:
            if not self.record(CALL_TIMEOUT):
                if self.outcome == "not-executed":  # The caller is told that the call is stored.
                    self.end("unknown", reason="the function failed before its first step")
                _in_background(self.record, RECORD_TIMEOUT)
        finally:
            if not self.recorded or self.outcome == "unknown":
                self.error = self.pending(self.stopped.__cause__ if self.stopped else error)
            else:
                self.error = self.value if error is None and isinstance(self.value, OncedError) else error
            self.over.set_result(None)

    def report_unknown(self, target: dict[str, Any]) -> None:
        fields = {"outcome": "unknown", "reason": _shorten(self.reason, 1024), "stop": self.cannot_continue}
        record = self.client._post_as_holder(self.key, self.token, "complete", fields, "state", **target)
        self.needs_person = bool(record.get("operation", {}).get("stopped"))

    def reason_of(self, error: BaseException) -> str:
        """Omits the message, which can quote the input, because reasons reach notifications."""
        if isinstance(error, _SkippedStep):
            return str(error)
        return str(error.code) if isinstance(error, OncedError) else type(error).__name__

    def log_stop(self) -> None:
        """Leaves that to pending."""

    def pending(self, cause: BaseException | None) -> OncedError:
        error = _pending_error(self.needs_person)
        error.__cause__ = cause
        if not self.is_inherited():
            self.client.log.warning("the operation %r with the key %r %s: %s", self.named.name, self.key,
                                    "waits for a person" if self.needs_person else "will be resumed",
                                    self.stop_reason or "its outcome is not stored yet", exc_info=cause)
        return error


class _AttemptStep(_InOneProcess, _StepOperation):
    """A step whose time is not limited by that of its operation."""

    parent: _Attempt

    def is_inherited(self) -> bool:
        return self.parent.is_inherited()

    def limit_deadline(self) -> None:
        self.parent.note_progress()

    def reserve(self, wait: float = 0) -> dict[str, Any] | None:
        try:
            return super().reserve(wait)
        finally:
            with self.parent.changed:
                self.parent.reserving.discard(self.name)
                self.parent.changed.notify_all()

    def end(self, outcome: str, response: dict[str, Any] | None = None, reason: str = "") -> None:
        if outcome == "not-executed":
            if not reason:  # Its function has not run.
                self.parent.stop(self.name, TimeoutError("the lease of the step could not be renewed before its start"))
            self.parent.before_release(self.name)
        super().end(outcome, response, reason and "the step failed")  # See reason_of.

    def reserve_again(self) -> bool:
        self.options.pop("pays", None)  # The payment has happened, so it must not be canceled.
        return super().reserve_again()


def _pending_error(stopped: bool) -> OncedError:
    if stopped:
        return OncedError("operation_pending", "The request is stored, and waits for a person. Do not send it again with "
                          "a new key.", retry="stop")
    return OncedError("operation_pending", "The request is stored, and is being processed.", retry_after=1)


def _is_caused_by(error: BaseException | None, cause: BaseException, depth: int = 10) -> bool:
    """Reports whether an error is the cause, was raised from it, or is the group in which a TaskGroup has put it."""
    if error is None or error is cause or not depth:
        return error is cause
    group = getattr(error, "exceptions", None)
    return _is_caused_by(group[0] if isinstance(group, tuple) and len(group) == 1 else error.__cause__, cause, depth - 1)


def _canceled_response(error: OncedError) -> dict[str, Any]:
    return _encode_response(409, [("Content-Type", "application/problem+json"), (_MARK, "declined")],
                            json.dumps({"code": error.code, "detail": error.detail}).encode())


def _replayed_call(stored: dict[str, Any]) -> Any:
    """Returns or raises what a named operation has ended with."""
    status, _, body = _decode_response(stored["response"])
    if status == 409 and (problem := _json_object(body or b"")).get("code") == "payment_canceled":
        raise OncedError(problem["code"], problem.get("detail", ""))
    return _stored_result(stored)


# ----------------------------------------------------------------------------------------------------------------
# Waits for the attempts of a named operation that is being closed.
#
# It polls, so that the same code serves threads, event loops, and signal handlers.

_CLOSE_MARGIN = 30  # seconds that close waits beyond the timeout
_CLOSE_PAUSE = 0.02  # seconds between its checks

_enclosing_attempts: contextvars.ContextVar[tuple[_Attempt, ...]] = contextvars.ContextVar("onced attempts", default=())


class _Attempts:
    """The attempts of this process. The references are weak, because a step can outlast the end of its attempt."""

    def __init__(self) -> None:
        self.references: set[weakref.ref[_Attempt]] = set()
        self.closers: weakref.WeakSet[_Attempt] = weakref.WeakSet()  # those that have called close

    def add(self, attempt: _Attempt) -> None:
        """Adds an attempt before its reserve. Code in the current context does not wait for it."""
        _enclosing_attempts.set((*filter(_is_running, _enclosing_attempts.get()), attempt))
        self.references.add(weakref.ref(attempt, self.references.discard))

    @contextlib.contextmanager
    def tracking(self, attempt: _Attempt) -> Iterator[None]:
        """Is like add, for a call, which shares the context of its caller."""
        outer = _enclosing_attempts.get()
        self.add(attempt)
        try:
            yield
        finally:
            _enclosing_attempts.set(outer)

    def running(self) -> list[_Attempt]:
        return [attempt for reference in self.references.copy() if (attempt := reference()) and _is_running(attempt)]


def _is_running(attempt: _Attempt) -> bool:
    return bool(not attempt.over.done() or attempt.running)


def _pauses_until_idle(named: _Registration) -> Iterator[float]:
    """Yields the seconds to sleep, until the attempts that are running now have ended or the limit has passed."""
    attempts, own, began, limit = _shared(_Attempts), _enclosing_attempts.get(), time.monotonic(), 0.0
    attempts.closers.update(own)  # They wait neither for themselves nor for each other.
    left = [attempt for attempt in attempts.running() if attempt.named.latest() is named.latest()]
    while left := [attempt for attempt in left if _is_running(attempt) and not (own and attempt in attempts.closers)]:
        for attempt in left:
            limit = max(limit, attempt.timeout, *(attempt.limits.get(step, 0) for step in attempt.running))
        if time.monotonic() - began > limit + _CLOSE_MARGIN:
            named.client.log.warning("the operation %r is closed, but %d of its attempts are still running after %g seconds",
                                     named.name, len(left), limit + _CLOSE_MARGIN)
            return
        yield _CLOSE_PAUSE


class _Closing:
    """What close returns. Unlike a coroutine, it does not have to be awaited."""

    def __init__(self, pauses: Iterator[float]) -> None:
        self.pauses = pauses

    def __await__(self) -> Generator[Any, None, None]:
        yield from asyncio.sleep(0).__await__()  # The task of a call may not have started yet.
        for pause in self.pauses:
            yield from asyncio.sleep(pause).__await__()


# ----------------------------------------------------------------------------------------------------------------
# The input of a named operation. It is plain JSON, so that a resume sees the same as the first attempt.

_MAX_INPUT = 64 << 10  # bytes


def _input_text(value: Any) -> str:
    """Returns an input as JSON, or raises an OncedError if that would lose a part of it."""
    try:
        _check_plain(value, "input")
        text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
        size = len(text.encode())
    except RecursionError:
        raise _invalid_input("the input contains itself, or is nested too deeply") from None
    except UnicodeError:
        raise _invalid_input("the input is not valid Unicode") from None
    if size > _MAX_INPUT:
        raise OncedError("request_too_large", f"the input is {size} bytes long; the maximum is {_MAX_INPUT}, so pass an "
                         "ID instead of large content")
    return text


def _check_plain(value: Any, path: str) -> None:
    if isinstance(value, dict) and not hasattr(value, "getlist"):  # The fields of a form can have several values.
        for name, member in value.items():
            if not isinstance(name, str):
                raise _invalid_input(f"{path} has a key of type {type(name).__name__}; expected a string")
            if not isinstance(member, (str, int)):  # Making a path for each member would take most of the time.
                _check_plain(member, f"{path}[{name!r:.40}]")
    elif isinstance(value, list) or type(value) is tuple:
        for index, element in enumerate(value):
            _check_plain(element, f"{path}[{index}]")
    elif isinstance(value, float) and not math.isfinite(value):
        raise _invalid_input(f"{path} is {value}, which JSON cannot store")
    elif value is not None and not isinstance(value, (str, int, float)):
        raise _invalid_input(f"{path} has the type {type(value).__name__}; convert it to the types of JSON")


def _invalid_input(problem: str) -> OncedError:
    return OncedError("invalid_request", f"nothing was started, because {problem}")


# ----------------------------------------------------------------------------------------------------------------
# Tells the reload of a module from a second use of a name.


class _Origin:
    """The code that is making a registration: the innermost module that is running, and the functions it has called."""

    def __init__(self, also: dict[str, Any]) -> None:
        """also has the globals of another module whose reload counts, or is empty."""
        self.specs = {also.get("__file__"): also.get("__spec__")}  # Each import or reload of a file has a new spec.
        self.module: object = None
        self.run: tuple[object, ...] = ()
        for frame in _callers():
            names, code, file = frame.f_globals, frame.f_code, frame.f_globals.get("__file__")
            self.specs[file] = names.get("__spec__")
            if code.co_name == "<module>":
                # A spawned worker runs one file under two names. A reload has new code, and runpy has new globals.
                self.module = os.path.realpath(file) if file else (names.get("__name__"), code.co_filename)
                self.run = code, names
                break

    def is_reload_of(self, old: _Origin) -> bool:
        """Reports whether the same module is running again, or has called the same modules after one was reloaded."""
        return self.module == old.module and (
            any(mine is not other for mine, other in zip(self.run, old.run))
            or self.specs.keys() == old.specs.keys() and any(self.specs[file] is not old.specs[file] for file in old.specs))


# ----------------------------------------------------------------------------------------------------------------
# Polling for lookups and resumes, which end the operations that no client retries.

_FIRST_POLL = 1  # seconds in which the application can finish its start
_IMPORT_PATIENCE = 10  # seconds for that while it is importing; a program can also do all its work in an import

_SomePolling = TypeVar("_SomePolling", bound="_Polling")

_pollers: list[_Polling] = []  # those that are open; a forked process inherits them


class Lookup:
    """A lookup that also runs in the background. Client.lookup returns it, for the option lookup of once."""

    def __init__(self, poller: _Poller) -> None:
        self._poller = poller

    def close(self) -> None:
        """Stops the lookups in the background, and frees the name."""
        self._poller.close()


class _Polling:
    """A function with a name. It fetches the questions for that name from the cluster."""

    kind: str  # Each kind has its own names.
    slots: int  # questions that are answered at the same time
    max_pause: int  # seconds after repeated errors
    poll_fields: dict[str, Any] = {}
    client: Client
    function: Callable[..., Any]
    resumes: bool | None = None  # whether it polls; by default, it does unless the process is a supervisor
    successor: Any = None  # what a reload has replaced it with

    def latest(self: _SomePolling) -> _SomePolling:
        while self.successor:
            self = self.successor
        return self

    def answer(self, asked: dict[str, Any]) -> None:
        """Handles a question, in a thread that occupies a slot."""
        raise NotImplementedError

    def is_like(self, twin: Any) -> bool:
        return _same_function(twin.function, self.function)

    def register(self, name: str, scope: str, origin: _Origin) -> None:
        _check_name(f"the name of the {self.kind}", name)
        self.name, self.scope, self.origin, self.loop = name, scope, origin, _running_loop()
        self.turn: tuple[int, object] | None = None  # the process of the thread that may poll, and its ticket
        self.closed = True
        self.open()

    def open(self) -> None:
        """Claims the name, and starts to poll."""
        with _shared(_pollers_lock):
            if self.successor:
                return self.latest().open()
            if not self.closed:
                return
            for twin in self.twins():
                if not self.origin.is_reload_of(twin.origin) and not self.is_like(twin):
                    raise ValueError(f"another {self.kind} has the name {self.name!r} and the scope {self.scope!r}, and "
                                     "would get the keys of this one; choose another name, or close the first")
            for twin in self.twins():
                if twin.client.token != self.client.token:
                    continue
                if self.origin.is_reload_of(twin.origin):
                    twin.unregister()
                    twin.successor = self
                elif self.resumes is not False:  # Django creates its middleware again for each test.
                    twin.stop()
            self.closed = False
            self.registry().append(self)
        if not self.client._in_memory:
            self.start_in_workers()

    def use(self) -> None:
        """Notes that this process, and its event loop if there is one, run operations with the lookup."""
        latest = self.latest()
        latest.loop = _running_loop() or latest.loop
        latest.start()

    def start_in_workers(self) -> None:
        _restart_after_forks()
        if not self.is_preloading():
            self.start()

    def is_preloading(self) -> bool:
        return _is_preloading()

    def close(self) -> None:
        with _shared(_pollers_lock):
            if not self.latest().closed:
                self.latest().unregister()
                for twin in [twin for twin in self.twins() if twin.resumes is not False][-1:]:
                    twin.start()

    def unregister(self) -> None:
        self.closed = True
        self.stop()
        self.registry().remove(self)

    def registry(self) -> list[_Polling]:
        return self.client._pollers if self.client._in_memory else _pollers

    def twins(self) -> list[_Polling]:
        """Returns the open ones that get the same questions."""
        return [other for other in self.registry() if (other.kind, other.name, other.scope) == (self.kind, self.name, self.scope)
                and self.client._shares_cluster(other.client)]

    def start(self) -> None:
        turn = self.turn
        if self.closed or self.resumes is False or self.client._in_memory or turn and turn[0] == os.getpid():
            return
        self.turn = turn = os.getpid(), object()
        try:
            threading.Thread(target=self.run, args=(turn,), name="onced-lookups", daemon=True).start()
        except RuntimeError:  # The process has too many threads. The next operation retries.
            self.turn = None

    def stop(self) -> None:
        self.turn = None

    def run(self, turn: tuple[int, object]) -> None:
        running: list[threading.Thread] = []
        pause, failures, began = float(_FIRST_POLL), 0, time.monotonic()
        while True:
            time.sleep(pause)
            if self.turn is not turn or self.closed or turn[0] != os.getpid():  # A fork keeps greenlets.
                return
            if not self.resumes and _may_be_supervisor(time.monotonic() - began < _IMPORT_PATIENCE):
                continue
            running = [thread for thread in running if thread.is_alive()]
            try:
                pause, failures = self.poll(running) if len(running) < self.slots else 0.05, 0
            except Exception as error:
                if not failures:
                    self.client.log.warning("the %s %r cannot run in the background; trying again: %s", self.kind, self.name, error)
                pause, failures = min(2.0 ** min(failures, 10), self.max_pause), failures + 1

    def poll(self, running: list[threading.Thread]) -> float:
        """Starts a thread for each question that is due. Returns the time until the next poll."""
        fields = {"name": self.name, "scope": self.scope, "limit": self.slots - len(running), **self.poll_fields}
        result = self.client._call("POST", "/v1/lookups", fields, "poll_after", timeout=CALL_TIMEOUT, quiet=True)
        for asked in result.get("questions") or ():
            if self.closed or not self.turn:
                break
            running.append(threading.Thread(target=_run_in_thread, args=(self.answer, asked), name="onced-lookups", daemon=True))
            with contextlib.suppress(RuntimeError):  # The process has too many threads. The cluster asks again.
                running[-1].start()
        return max(float(_seconds("poll_after", result["poll_after"])), 0.01)


class _Poller(_Polling, _Finder):
    """A lookup with a name."""

    kind, slots, max_pause = "lookup", 8, 30

    def __init__(self, client: Client, name: str, scope: str, function: Callable[[Question], Any],
                 encode: Callable[[Any, logging.Logger], dict[str, Any]] | None = None,
                 declined: Callable[[Any], Any] | None = None) -> None:
        super().__init__(client, function, encode, declined)
        self.callbacks = None if client._in_memory else _Callbacks()
        # A framework can create a middleware after the module with its lookup has run.
        self.register(name, scope, _Origin(getattr(function, "__globals__", {}) if encode else {}))

    def answer(self, asked: dict[str, Any]) -> None:
        self.settle(asked, asked.get("account"), self.loop)

    def is_like(self, twin: Any) -> bool:
        return super().is_like(twin) and type(twin.encode) is type(self.encode)


def _pollers_lock() -> Any:
    return threading.RLock()


@functools.cache
def _restart_after_forks() -> None:
    def for_all(method: Callable[[_Polling], None]) -> None:
        for poller in list(_pollers):
            method(poller)

    _follow_forks(lambda: for_all(_Polling.start), lambda: for_all(_Polling.stop))


def _same_function(first: Any, second: Any) -> bool:
    """Reports whether two functions are equal, or the same lambda with the same variables."""
    return bool(first == second or getattr(first, "__code__", first) is getattr(second, "__code__", second) and all(
        getattr(first, name, None) == getattr(second, name, None)
        for name in ("__self__", "__closure__", "__defaults__", "__kwdefaults__")))


# ----------------------------------------------------------------------------------------------------------------
# The option pays, and the lookup of an order.
#
# The cluster takes the order, and judges the answer (section 3.19 of the specification). A client only calls the lookup, and
# repeats its reserve.

_MAX_ORDER_PARTS = 4
_ORDER_STATUSES = "paid", "unpaid", "failed", "pending"


@dataclass(frozen=True)
class Pays:
    """The value of pays. Before every attempt, onced takes the order exclusively, and asks whether it is paid.

    order: a string, an integer, a UUID, or a list of up to four, such as a shop and a number. In a middleware, it is a
        function of the request that returns this, or the name of a placeholder, or a list of such names. In a named
        operation, it is a function of the input.
    lookup: a function of the order that returns "paid", "unpaid", "pending", or "failed", which means that no payment
        stands or is pending. It can be asynchronous. After an exception or any other value, the attempt has to wait.
    proof: says that the lookup asks the provider, or that the operation records its intent first. Only then can the
        lookup free an order after an unknown outcome, or "failed" override a stored success.
    name: an order is unique within this name, whatever the route, the scope, or the account.
    within: how long after the call of a named operation a resume may start its payment. The default is one hour.
    lookup_name: makes the lookup also settle interrupted payments in the background, without a request. All instances of
        the service share the name, and no other lookup of orders may have it. For once, also call Client.look_up_orders.

    It requires timeout, and a token with the role "gateway".
    """

    order: Any
    lookup: Callable[[Any], Any]
    proof: bool = False
    name: str = "payment"
    within: float | str | None = None
    lookup_name: str | None = None

    def __post_init__(self) -> None:
        if not callable(self.lookup):
            raise ValueError(f"the lookup in pays is {self.lookup!r}; expected a function of the order")
        if not isinstance(self.proof, bool):
            raise ValueError(f"proof is {self.proof!r}; expected True or False")
        _check_name("the name in pays", self.name)
        if self.lookup_name is not None:
            _check_name("the lookup_name in pays", self.lookup_name)
        within = _seconds("within", self.within)
        if within is not None and (type(within) not in (int, float) or not 0.001 <= within < math.inf):
            raise ValueError(f"within is {self.within!r}; expected a positive number of seconds, or a duration such as '1h'")


def _check_pays(pays: Any, is_named: bool = False) -> None:
    if pays is not None and not isinstance(pays, Pays):
        raise ValueError(f"pays is {pays!r:.80}; expected onced.Pays(order=..., lookup=...)")
    if pays and pays.within is not None and not is_named:
        raise ValueError("within in pays limits the resumes of a named operation; remove it, or use Client.operation")
    if pays and pays.lookup_name and is_named:
        raise ValueError("a named operation looks its order up when it is resumed; remove lookup_name from pays")


def _parts_of(order: Any) -> list[Any]:
    return list(order) if isinstance(order, (list, tuple)) else [order]


def _invalid_order(problem: object) -> OncedError:
    return OncedError("invalid_request", f"nothing was started, because the order is {problem}")


def _call_in_loop(call: Callable[[], Any], limit: float) -> Any:
    return _call_here(call, limit, _loop.get())


class _Order:
    """The order of one request, or of one call of once.

    run calls the lookup, and awaits its result. With in_thread, that happens in another thread, so that the caller can stop
    waiting. Otherwise, the lookup has the database connections of its caller.
    """

    def __init__(self, pays: Pays, value: Any, in_thread: bool,
                 run: Callable[[Callable[[], Any], float], Any] = _call_in_loop) -> None:
        self.pays, self.value, self.in_thread, self.run = pays, value, in_thread, run
        parts = _parts_of(value)
        if not 0 < len(parts) <= _MAX_ORDER_PARTS:
            raise _invalid_order(f"a list of {len(parts)} parts; expected 1 to {_MAX_ORDER_PARTS}")
        try:
            self.parts = [_label_text(part) for part in parts]
        except ValueError as problem:
            raise _invalid_order(f"a list with a part that is {problem}" if len(parts) > 1 else problem) from None

    def field(self, **answer: Any) -> dict[str, Any]:
        """Returns the field "pays" of a reserve."""
        field: dict[str, Any] = {"order": self.parts, "name": self.pays.name, "proof": self.pays.proof}
        if self.pays.within:
            field["within"] = f"{round(_seconds('within', self.pays.within) * 1000)}ms"
        if self.pays.lookup_name:
            field["lookup"] = {"name": self.pays.lookup_name, "input": _encode_order(self.value)}
        return {**field, "answer": answer} if answer else field

    def status(self, client: Client, limit: float) -> str:
        """Returns the result of the lookup, or "unknown" if it has none within limit seconds."""
        context, deadline = contextvars.copy_context(), time.monotonic() + limit

        def call() -> Any:
            return self.run(lambda: self.pays.lookup(self.value), limit)

        try:
            if self.in_thread and not client._in_memory:  # The subject is new, so that a hung call does not block its order.
                found = client._order_lookups.call(object(), lambda: context.run(call), limit, None)
            else:
                found = call()
            if time.monotonic() > deadline:
                raise TimeoutError(f"the lookup took more than {limit:g} seconds")
            if isinstance(found, str) and found in _ORDER_STATUSES:
                return found
            shown = f"{found!r:.40}" if found is None or isinstance(found, (str, bool)) else f"a {type(found).__name__}"
            raise TypeError(f'the lookup returned {shown}; expected "paid", "unpaid", "failed", or "pending"')
        except (Exception, asyncio.CancelledError):
            client.log.exception("the lookup of an order failed, so its status is unknown")
            return "unknown"


def _encode_order(order: Any) -> str:
    """Returns the text from which _decode_order restores an order with its types. A lookup can miss 7 if it gets "7"."""
    return json.dumps({"tuple": order} if isinstance(order, tuple) else order, default=lambda uuid: {"uuid": str(uuid)})


def _decode_order(text: str) -> Any:
    return json.loads(text, object_hook=lambda value: UUID(value["uuid"]) if "uuid" in value else tuple(value["tuple"]))


class _OrderPoller(_Polling):
    """Settles the interrupted payments that have the lookup_name and the name of pays. run is that of _Order."""

    slots, max_pause = 8, 30

    def __init__(self, client: Client, pays: Pays, run: Callable[[Callable[[], Any], float], Any] = _call_in_loop) -> None:
        self.client, self.pays, self.function, self.run_lookup = client, pays, pays.lookup, run
        self.kind, self.poll_fields = f"lookup of each {pays.name}", {"order": pays.name}
        self.register(pays.lookup_name or "", "", _Origin(getattr(pays.lookup, "__globals__", {})))

    def answer(self, asked: dict[str, Any]) -> None:
        _loop.set(self.loop)
        try:
            order = _Order(self.pays, _decode_order(asked["input"]), True, self.run_lookup)
            status = order.status(self.client, _seconds("within", asked["within"]))
            self.client._answer_about_order(asked, {"order_status": status, "proof": self.pays.proof})
        except Exception as error:  # The cluster asks again.
            if not (isinstance(error, OncedError) and error.code == "stale_token"):
                self.client.log.error("the status of an order could not be stored: %s", error)


# ----------------------------------------------------------------------------------------------------------------
# The options that say what happens after an operation was interrupted, and their checks.


@dataclass(frozen=True)
class _Policy:
    """The options of a middleware, a call of once, or a step."""

    timeout: float | None = None
    lookup: _Finder | None = None
    by_account: bool = False
    steps: bool = False
    on_unknown: Callable[[UnknownOutcome], Any] | None = None
    for_requests: bool = False  # It belongs to a middleware.
    declined: Callable[[Any], Any] | None = None
    order: _Order | None = None

    def is_plain(self) -> bool:
        """Reports whether Operation itself has all that the policy needs."""
        return not (self.lookup or self.steps or self.on_unknown or self.declined or self.order
                    or self.timeout and not self.for_requests)

    def operation(self, client: Client, key: str, scope: str, account: str | None, options: dict[str, Any],
                  corrected: str = "", tagged: str = "") -> Operation:
        if self.is_plain():
            return Operation(client, key, scope, account, self.timeout, options, corrected, tagged)
        kind = _OperationWithSteps if self.steps else _SettlingOperation
        return kind(self, client, key, scope, account, options, corrected, tagged)

    def of_step(self, client: Client, lookup: Callable[[Question], Any] | None, on_lapse: str,
                timeout: float | str | None, declined: Callable[[Any], Any] | None) -> _Policy:
        if on_lapse not in ("hold", "retry"):
            raise ValueError(f'on_lapse is {on_lapse!r}; expected "hold" or "retry"')
        limit = self.timeout if timeout is None else _seconds("timeout", timeout)
        _check_options(limit, lookup, False, on_lapse, None)
        _check_declined(declined)
        finder = None if lookup is None else _Finder(client, lookup, _encode_found_step, declined)
        return _Policy(limit, finder, by_account=True, declined=declined)


def _once_policy(client: Client, scope: str, options: dict[str, Any], is_async: bool) -> _Policy:
    """Removes the options of once that are not those of reserve, and returns them."""
    timeout, lookup, by_account, steps, on_unknown, declined = (
        options.pop(name, None) for name in ("timeout", "lookup", "lookup_by_account", "steps", "on_unknown", "declined"))
    _check_declined(declined)
    _check_options(timeout, lookup, steps, options.get("on_lapse"), on_unknown)
    order = None
    if (pays := options.pop("pays", None)) is not None:
        _check_pays(pays)
        _check_payment_options(timeout, options.get("on_lapse"))
        if callable(pays.order):
            raise ValueError("the order in pays is a function; once expects the order itself, such as invoice.id")
        order = _Order(pays, pays.order, in_thread=is_async)
    finder: _Finder | None = None
    if isinstance(lookup, Lookup):
        finder = poller = lookup._poller
        if poller.scope != (scope or ""):
            raise ValueError(f"scope is {scope!r}, but the lookup {poller.name!r} has the scope {poller.scope!r}; pass "
                             "the same scope to both")
        if not client._shares_cluster(poller.client) or client.token != poller.client.token:
            raise ValueError(f"the lookup {poller.name!r} belongs to another client; register it with this one")
        if declined and not poller.declined:
            raise ValueError(f"the lookup {poller.name!r} runs in the background, where it would take a decline for a "
                             "success; pass declined to the method lookup too")
        declined = declined or poller.declined
        poller.start()
    elif lookup is not None:
        finder = _Finder(client, lookup, declined=declined)
    return _Policy(timeout, finder, bool(by_account), bool(steps), on_unknown or client._on_unknown, declined=declined,
                   order=order)


def _middleware_policy(client: Client, scope: str, responses: _FoundResponses, *, observes: bool, on_lapse: str,
                       timeout: float | None, lookup: Callable[[Question], Any] | None, lookup_name: str | None,
                       by_account: bool, steps: bool, on_unknown: Callable[[UnknownOutcome], Any] | None) -> _Policy:
    """Checks the options of a middleware, and starts its lookups in the background."""
    _check_options(timeout if lookup is not None or steps else None, lookup, steps, on_lapse, on_unknown)
    if lookup is None and (lookup_name is not None or by_account):
        raise ValueError("lookup_name and lookup_by_account have no effect without lookup; set lookup, or remove them")
    if lookup is not None and lookup_name is None:
        raise ValueError("lookup requires lookup_name: a name that all instances of this service share and that nothing "
                         'else in the cluster uses, such as "shop/charge"')
    if observes and steps:
        raise ValueError('steps requires mode="protect", because an observed handler has no reservation; '
                         "remove one of them")
    if observes:
        return _Policy(timeout, for_requests=True)
    poller = None if lookup is None else _Poller(client, lookup_name or "", scope, lookup, responses)
    return _Policy(timeout, poller, by_account, steps, on_unknown or client._on_unknown, for_requests=True)


def _check_payment_options(timeout: Any, on_lapse: str | None) -> None:
    if timeout is None:
        raise ValueError("pays requires timeout; set it to the longest time that a charge can take")
    if on_lapse == "retry":
        raise ValueError('pays cannot be used with on_lapse="retry", which pays again without proof; remove on_lapse')
    _check_options(timeout, None, False, on_lapse, None)


def _check_options(timeout: Any, lookup: Any, steps: Any, on_lapse: str | None, on_unknown: Any) -> None:
    _check_on_unknown(on_unknown)
    if timeout is not None and (type(timeout) not in (int, float) or not 0.001 <= timeout < math.inf):
        raise ValueError(f"timeout is {timeout!r}; expected a positive number of seconds, or a duration such as '30s'")
    if steps not in (None, False, True):
        raise ValueError(f"steps is {steps!r}; expected True or False")
    if steps and lookup is not None:
        raise ValueError("lookup cannot be used with steps; pass a lookup to each step instead")
    if on_lapse == "retry" and steps:
        raise ValueError("on_lapse cannot be used with steps, which always resume; pass it to a step instead")
    if on_lapse == "retry" and lookup is not None:
        raise ValueError('lookup cannot be used with on_lapse="retry", which runs the operation again without asking; '
                         "remove one of them")
    if lookup is not None and timeout is None:
        raise ValueError("lookup requires timeout; set it to the longest time until the operation has taken "
                         'effect, because "not found" can mean "not yet" before that')


# ----------------------------------------------------------------------------------------------------------------
# Named operations: their registration, their calls, and their resumes in the background.

_NAMED_DEFAULTS: dict[str, Any] = {"lease": 10, "wait": 10, "scope": "", **dict.fromkeys((
    "timeout", "retention", "tombstone", "pays", "labels", "once_per", "one_at_a_time", "declined", "on_unknown", "resumes"))}

# The environment variables of platforms that can freeze a process between its requests.
_SERVERLESS = "AWS_LAMBDA_FUNCTION_NAME", "VERCEL", "NETLIFY", "K_SERVICE", "FUNCTION_TARGET", "FUNCTIONS_WORKER_RUNTIME"


class NamedOperation:
    """An operation that any process with its name can finish. The method operation of a client returns it."""

    def __init__(self, named: _Registration) -> None:
        self._first = named

    @property
    def _named(self) -> _Registration:
        return self._first.latest()

    def __call__(self, key: Any, input: Any, *, account: Any = None) -> Any:
        """Runs the operation once for a key of an account, and returns its result. With an AsyncClient, await it.

        The account is required. The input has only JSON's types, and up to 64 KiB. The error operation_pending says that
        the call is stored, and is finished without a retry, unless its advice is "stop".
        """
        return (self._named.call_async if self._named.is_async else self._named.call)(key, input, account)

    def close(self) -> Any:
        """Starts no more resumes in this process, frees the name, and waits for the running calls and resumes.

        With a Client, it blocks, and awaiting its result is optional. With an AsyncClient, it waits only if it is awaited.
        The limit is the timeout plus 30 seconds. It does not wait for the attempt in which it is called. If the steps of a
        Client need the event loop, call it in another thread.
        """
        self._named.close()
        pauses = _pauses_until_idle(self._named)
        if not self._named.is_async:
            for pause in pauses:
                time.sleep(pause)
        return _Closing(pauses)


class _Registration(_Polling):
    """The function and the options of a named operation."""

    kind, slots, max_pause, poll_fields = "operation", 16, 5, {"operations": True}

    def __init__(self, client: Client, name: str, function: Callable[[Any, Any], Any], options: dict[str, Any],
                 is_async: bool) -> None:
        _check_function("operation", function)
        if inspect.iscoroutinefunction(function) and not is_async:
            raise TypeError("Client.operation cannot run an asynchronous function; use AsyncClient")
        if is_async and not _running_loop() and not client._in_memory and options.get("resumes") is not False:
            raise RuntimeError(f"the operation {name!r} needs a running event loop for its resumes; register it in the "
                               "lifespan of the application, or in the function that asyncio.run calls")
        options = _named_options(options)
        self.client, self.function, self.is_async, self.loop_pid = client, function, is_async, os.getpid()
        self.pays, self.labels, self.wait = options["pays"], options["labels"], options["wait"]
        self.guards = _named_guards(options, None, "the operation has no route")
        if self.guards and not self.labels:
            raise ValueError(f"{next(iter(self.guards))} requires labels, a function of the input that returns its label")
        self.durations = {option: options[option] for option in ("lease", "retention", "tombstone")}
        self.policy = _Policy(options["timeout"], steps=True, on_unknown=options["on_unknown"] or client._on_unknown,
                              declined=options["declined"])
        self.warned, self.resumes = False, options["resumes"]
        if self.resumes is None and not client._in_memory and (variable := next(filter(os.getenv, _SERVERLESS), None)):
            raise ValueError(f"{variable} is set, so this process may be frozen during a resume, and charge twice; pass "
                             f"resumes=False to the operation {name!r} and run a worker that resumes it, or pass "
                             "resumes=True if the process stays awake")
        self.register(name, options["scope"], _Origin({}))

    def order_of(self, text: str) -> _Order | None:
        return _Order(self.pays, self.pays.order(json.loads(text)), in_thread=self.is_async) if self.pays else None

    def warn_of_unmarked_payment(self) -> None:
        if not self.warned:
            self.warned = True
            self.client.log.error("the operation %r has pays, but none of its steps does, so a resume could charge an order "
                                  "that was paid meanwhile; pass pays=True to the step that charges", self.name)

    def take(self, attempt: _Attempt, wait: float) -> dict[str, Any] | None:
        """Is like Client._take. An attempt that does not get the key is over."""
        try:
            return self.client._take(attempt, wait)
        finally:
            if not attempt.token:
                attempt.over.set_result(None)

    # Calls

    def call(self, key: Any, value: Any, account: Any) -> Any:
        with _NotingError():
            attempt = self.new_call(key, value, account)
            _refuse_transaction(self.name, _atomic_database())
            with _shared(_Attempts).tracking(attempt):
                if stored := self.take(attempt, self.wait):
                    return _replayed_call(stored)
                attempt.run()
                return attempt.result()

    async def call_async(self, key: Any, value: Any, account: Any) -> Any:
        with _NotingError():
            _loop.set(_running_loop())
            if not self.has_loop():
                self.loop, self.loop_pid = _running_loop(), os.getpid()
            attempt = self.new_call(key, value, account)
            _refuse_transaction(self.name, await _atomic_database_async(patience=1))
            with _shared(_Attempts).tracking(attempt):
                if stored := await _in_thread(self.take, attempt, self.wait, if_canceled=lambda stored: (
                        None if stored else attempt.interrupt(asyncio.CancelledError("the caller has left")))):
                    return _replayed_call(stored)
                await attempt.run_async()
            return attempt.result()

    def new_call(self, key: Any, value: Any, account: Any) -> _Attempt:
        if _is_nobody(account) or _account_name(account, self.client.log).strip() in ("", "None"):
            raise OncedError("unauthenticated", "nothing was started, because the call has no account")
        if key is None or key == "":
            raise OncedError("idempotency_key_required", "nothing was started, because the call has no idempotency key")
        account, text = _account_name(account), _input_text(value)
        options = {**self.durations, **self.guards, "labels": self.labels and self.labels(json.loads(text)),
                   "operation": {"name": self.name, "account": account, "input": text}}
        self.start()
        return _Attempt(self, replace(self.policy, order=self.order_of(text)), _text_of_id(key), account, text, options)

    # Resumes

    def start_in_workers(self) -> None:
        _drain_at_exit()
        _follow_celery(_start_resumes, _drain_resumes)
        super().start_in_workers()

    def is_preloading(self) -> bool:
        return super().is_preloading() or _is_loading_celery()

    def has_loop(self) -> bool:
        return bool(self.loop and self.loop.is_running() and self.loop_pid == os.getpid())

    def poll(self, running: list[threading.Thread]) -> float:
        if self.is_async and not self.has_loop():
            raise RuntimeError("the event loop in which it was registered is not running in this process")
        return super().poll(running)

    def answer(self, asked: dict[str, Any]) -> None:
        """Resumes an operation. Its function runs elsewhere, so that a hung one frees its slot."""
        context = contextvars.Context()
        attempt = context.run(self.follow_offer, asked, self.loop if self.is_async else None)
        if not attempt:
            return
        try:
            if attempt.loop:
                context.run(asyncio.run_coroutine_threadsafe, _resume_in_loop(attempt), attempt.loop)
            else:
                threading.Thread(target=_run_in_thread, args=(context.run, _resume_in_thread, attempt), name="onced-resume",
                                 daemon=True).start()
        except RuntimeError as error:  # The loop is closed, or the process has too many threads.
            attempt.interrupt(error)
        _close_django_connections()  # of the function for the order
        attempt.over.result()

    def follow_offer(self, asked: dict[str, Any], loop: asyncio.AbstractEventLoop | None) -> _Attempt | None:
        """Returns the next attempt of an operation, or None if this process does not get it."""
        def log_release(_: object) -> None:
            if attempt.outcome == "not-executed" and attempt.recorded:
                self.client.log.error("the operation %r with the key %r has failed before its first step", self.name,
                                      attempt.key, exc_info=attempt.error)

        _loop.set(loop)
        attempt = _Attempt(self, self.policy, asked["key"], asked["account"], asked["input"],
                           {**self.durations, "operation": {"name": self.name, "resume": asked["token"]}})
        attempt.over.add_done_callback(log_release)
        _shared(_Attempts).add(attempt)
        if not self.turn and not self.client._in_memory:  # A close since the poll has not seen this attempt.
            attempt.over.set_result(None)
            return None
        try:
            return None if self.take(attempt, 0) else attempt
        except OncedError as error:
            if error.code not in ("stale_token", "operation_pending"):
                self.client.log.warning("the operation %r cannot be resumed now: %s", self.name, error)
            return None


def _named_options(given: dict[str, Any]) -> dict[str, Any]:
    """Returns the options of a named operation with their defaults, or raises an error."""
    if unknown := sorted(given.keys() - _NAMED_DEFAULTS.keys()):
        raise TypeError(f"a named operation has no option {unknown[0]}; expected {', '.join(sorted(_NAMED_DEFAULTS))}")
    options = _in_seconds({**_NAMED_DEFAULTS, **{name: value for name, value in given.items() if value is not None}})
    if options["timeout"] is None:
        raise ValueError("a named operation requires timeout; set it to the longest time that one step can take")
    for name, least in ("lease", 0.001), ("retention", 0.001), ("tombstone", 0), ("wait", 0):
        if (value := options[name]) is not None and (type(value) not in (int, float) or not least <= value < math.inf):
            raise ValueError(f"{name} is {value!r}; expected a positive number of seconds, or a duration such as '30s'")
    if not isinstance(options["scope"], str):
        raise ValueError(f"scope is {options['scope']!r}; expected a string")
    if options["resumes"] is not None and not isinstance(options["resumes"], bool):
        raise ValueError(f"resumes is {options['resumes']!r}; expected True or False")
    _check_options(options["timeout"], None, True, None, options["on_unknown"])
    _check_declined(options["declined"])
    _check_pays(options["pays"], is_named=True)
    if options["pays"]:
        _check_input_function("the order in pays", options["pays"].order)
    if options["labels"] is not None:
        _check_input_function("labels", options["labels"])
    return options


def _check_input_function(what: str, function: Any) -> None:
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise ValueError(f"{what} is {function!r:.80}; expected a synchronous function of the input")


def _resume_in_thread(attempt: _Attempt) -> None:
    try:
        attempt.run()
    finally:
        _close_django_connections()


async def _resume_in_loop(attempt: _Attempt) -> None:
    async with _own_django_thread():
        await asyncio.wait([await attempt.run_async()])


def _start_resumes() -> None:
    for poller in list(_pollers):
        if isinstance(poller, _Registration):
            poller.start()


def _drain_resumes() -> None:
    """Starts no more resumes, and waits for those that are running. The watchdog limits that."""
    for poller in list(_pollers):
        if isinstance(poller, _Registration):
            poller.stop()
    for attempt in _shared(_Attempts).running():
        if attempt.token and "resume" in attempt.options["operation"]:
            if attempt.loop and not attempt.loop.is_running():
                attempt.interrupt(SystemExit())
            attempt.over.result()


@functools.cache
def _drain_at_exit() -> None:
    atexit.register(_drain_resumes)


# ----------------------------------------------------------------------------------------------------------------
# Decides when a call or a try gives up before its deadline (section 3.8 of the specification). Probes in the background
# find out which nodes are down, because a try would wait long for a silent one.
#
# A node without a leader may be cut off while the others work, so its refusal ends a call only when each node has refused
# it or is down.
#
# A try with a wait outlasts its usual time limit unless its node is down and another one is not. Without another node, it
# would gain nothing, and a repetition could arrive too late to trust the lease of the abandoned try.
#
# If all nodes have been down for longer than a reserve would wait for them, it tries each one once, and skips the silent
# ones. These tries find a node that is back, even if a proxy does not pass the probes. Only the first probe of a node is
# short. The later ones have as much time as a try, so that slow connections cannot keep a working node down.

# These times are in seconds.
_WATCH_PAUSE = 0.3
_WATCH_TIME = 600  # after which a watch ends if nobody has needed it
_CHECK_PAUSE = 1  # between the probes for a try that waits
# This is the time for a restart. Without it, a job with a short timeout would lose all its calls in that time.
_MIN_OUTAGE = 8
# A call can give up one pause before its deadline. This margin makes sure that the next call is refused at once.
_OUTAGE_SLACK = 1.5


class _NodeWatch(threading.Thread):
    """Probes a node until it responds. In a forked process, it is not alive."""

    is_down = False
    is_silent = False  # The last probe has timed out.
    has_responded = False  # The node has decided a call, which overrules a running probe.

    def __init__(self, binding: _Binding, node: _Node) -> None:
        super().__init__(daemon=True)
        self.binding, self.node = binding, node
        self.began = self.needed_at = time.monotonic()
        self.known = threading.Event()  # is set after the first probe
        try:
            self.start()
        except RuntimeError:  # The process has too many threads, so the call tries the node itself.
            self.known.set()

    def run(self) -> None:
        _run_in_thread(self.probe)

    def probe(self) -> None:
        while self.binding.client() and time.monotonic() < self.needed_at + _WATCH_TIME:
            seen: list[Any] = []
            sent = time.monotonic()
            is_mute = self.binding.look(self.node, seen, _TRY_TIMEOUT if self.is_down else _PROBE_TIMEOUT)
            self.is_down = not (is_mute or seen or self.has_responded)
            self.is_silent = time.monotonic() - sent > _CHECK_PAUSE
            self.known.set()
            is_refused = self.is_down and not self.is_silent  # Calls still try such a node, so it needs fewer probes.
            time.sleep(_CHECK_PAUSE if is_refused else _WATCH_PAUSE)
            if not self.is_down:
                return


class _CheckedSocket:
    """Replaces the socket of a try that waits, until its response begins. It uses no second thread to end the try,
    because a socket of gevent or eventlet belongs to one thread."""

    def __init__(self, binding: _Binding, node: _Node, connection: Any, usual_end: float) -> None:
        self.binding, self.node, self.connection = binding, node, connection
        self.sock = connection.sock
        self.usual_end = usual_end  # of a try without a wait

    def __getattr__(self, name: str) -> Any:
        return getattr(self.sock, name)

    def recv(self, size: int) -> Any:
        if self.connection.sock is not self:
            return self.sock.recv(size)
        self.connection.sock = self.sock
        timeout = self.sock.gettimeout()
        deadline = time.monotonic() + timeout
        while (left := deadline - time.monotonic()) > 0:
            usual_left = self.usual_end - time.monotonic()
            self.sock.settimeout(min(left, _CHECK_PAUSE, usual_left if usual_left > 0 else left))
            try:
                data = self.sock.recv(size)
            except socket.timeout:
                _watch_nodes(self.binding, [self.node])
                if _is_down(self.node):
                    _watch_nodes(self.binding, self.binding.nodes)
                    if time.monotonic() >= self.usual_end and not all(map(_is_down, self.binding.nodes)):
                        raise
            else:
                self.sock.settimeout(timeout)
                return data
        raise socket.timeout("timed out")


def _is_down(node: _Node) -> bool:
    return bool(node.watch and node.watch.is_alive() and node.watch.is_down)


def _is_silent(node: _Node) -> bool:
    return _is_down(node) and node.watch.is_silent


def _watch_nodes(binding: _Binding, nodes: list[_Node]) -> None:
    for node in nodes:
        if not node.watch or not node.watch.is_alive():
            node.watch = _NodeWatch(binding, node)
        node.watch.needed_at = time.monotonic()


def _note_wait(binding: _Binding, node: _Node) -> None:
    """Probes a node that has left calls with a wait without any response, so that later ones can avoid it."""
    node.asked_at = node.asked_at or time.monotonic()
    if time.monotonic() - node.asked_at > _PROBE_TIMEOUT:
        _watch_nodes(binding, [node])


def _hurries(binding: _Binding, wait: float, timeout: float) -> bool:
    """Reports whether a reserve gets only one round of tries."""
    if not all(map(_is_down, binding.nodes)) or _is_nested():
        return False
    _watch_nodes(binding, binding.nodes)
    since: float = max(node.watch.began for node in binding.nodes)
    return time.monotonic() - since > max(wait, timeout - _OUTAGE_SLACK, _MIN_OUTAGE)


def _is_total_outage(binding: _Binding, nodes: list[_Node], refusals: list[int], deadline: float) -> bool:
    """Reports whether a call ends. refusals has the index of a node for each no_leader."""
    if len(nodes) == 1:  # A load balancer can pick another node.
        return len(refusals) >= _SAMPLES
    others = [node for index, node in enumerate(nodes) if index not in refusals]
    _watch_nodes(binding, others)
    for node in others:
        _await_green(node.watch.known.wait, deadline - time.monotonic())
    return all(map(_is_down, others))


_refusal_logged_at = [0]  # in seconds


def _should_log(error: OncedError) -> bool:
    """Keys that are turned away get one line per second."""
    if not error._refused:
        return True
    last, _refusal_logged_at[0] = _refusal_logged_at[0], int(time.monotonic())
    return last != _refusal_logged_at[0]


# ----------------------------------------------------------------------------------------------------------------
# Lists the routes of an application. Whatever cannot be listed counts as a route that can match anything.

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


# ----------------------------------------------------------------------------------------------------------------
# The labels, guards, and orders of a middleware's routes.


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


# ----------------------------------------------------------------------------------------------------------------
# The names under which unmatched requests are logged and counted.

_MAX_SUBJECT = 256  # bytes of a name in a report
_MAX_UNMATCHED = 50  # names of requests
_MAX_SIBLINGS = 8  # different segments after the same prefix; more are probably names, such as those of customers
_MAX_NAME_DEPTH = 12  # segments
_UNMATCHED_MEMORY = 24 * 3600  # seconds after which new names have room again, and each is logged again
_NOT_AN_ID = re.compile(r"|v\d[a-z\d.]{0,8}|[a-z]{2,12}\d|[A-Za-z$._:-]{1,32}")


class _RequestNames:
    """Groups requests by their path without IDs, as the gateway does, so that a missing pattern results in few names."""

    def __init__(self) -> None:
        self.lock, self.since = threading.Lock(), time.monotonic()
        self.names: set[str] = set()
        self.children: dict[str, list[str]] = {}  # the segments that follow a prefix

    def name(self, method: str, path: str) -> tuple[str, bool]:
        """Returns the name of a request, such as "POST /orders/{id}/pay", and whether it is new."""
        segments = path.removeprefix("/").split("/", _MAX_NAME_DEPTH)
        with self.lock:
            if time.monotonic() - self.since >= _UNMATCHED_MEMORY:
                self.since, self.names, self.children = time.monotonic(), set(), {}
            name = f"{method[:20]} "
            for index, segment in enumerate(segments):
                name += "/" + (self.generalize(name, segment) if index < _MAX_NAME_DEPTH else "*")
            name = _shorten(name, _MAX_SUBJECT)
            if name not in self.names and len(self.names) >= _MAX_UNMATCHED:
                name = "other"
            is_new = name not in self.names
            self.names.add(name)
        return name, is_new

    def generalize(self, prefix: str, segment: str) -> str:
        """Returns the segment after a prefix, or {id} in its place."""
        known = self.children.get(prefix, [])
        if segment in known:
            return segment
        if len(known) == _MAX_SIBLINGS:
            return "{id}"
        if not _NOT_AN_ID.fullmatch(segment):
            _, colon, verb = segment.partition(":")
            if not colon or not _NOT_AN_ID.fullmatch(verb):
                return "{id}"
            segment = f"{{id}}:{verb}"
        if (segment not in known and len(self.names) < _MAX_UNMATCHED and len(prefix) < _MAX_SUBJECT
                and len(self.children) < _MAX_UNMATCHED * _MAX_NAME_DEPTH):
            self.children[prefix] = [*known, segment]
        return segment


# ----------------------------------------------------------------------------------------------------------------
# Warnings about missing protection. They reach the log, and through the cluster, onced status.

_REPORT_INTERVAL = 10
_REPORT_TIMEOUT = 2
_MAX_ENTRIES = 100  # of one report


class _Reports:
    """What this process reports to one cluster. A thread sends news at once, and repeats the warnings, because a node
    forgets those that are not repeated."""

    def __init__(self, client: Client) -> None:
        self.client, self.lock, self.news = client, threading.Lock(), threading.Event()
        self.warnings: dict[tuple[str, str], bool] = {}  # whether each logged kind and subject still applies
        self.unmatched: collections.Counter[str] = collections.Counter()  # not reported yet
        self.names, self.started = _RequestNames(), False

    def warn(self, log: logging.Logger, kind: str, subject: str, message: str, *details: Any) -> None:
        """Logs and reports a warning, unless it is known. The first placeholder of the message is for the subject."""
        warning = kind, _shorten(subject, _MAX_SUBJECT)
        with self.lock:
            if warning in self.warnings or len(self.warnings) >= _MAX_ENTRIES:
                return
            self.warnings[warning] = True
        log.warning(message, subject, *details)
        self.send_soon()

    def withdraw(self, kind: str, subject: str) -> None:
        warning = kind, _shorten(subject, _MAX_SUBJECT)
        with self.lock:
            if warning in self.warnings:
                self.warnings[warning] = False

    def count_unmatched(self, method: str, path: str) -> str | None:
        """Counts a request. Returns its name if that is new."""
        name, is_new = self.names.name(method, path)
        with self.lock:
            self.unmatched[name] += 1
        if not is_new:
            return None
        self.send_soon()
        return name

    def send_soon(self) -> None:
        self.news.set()
        with self.lock, contextlib.suppress(RuntimeError):  # The process is ending, or has too many threads.
            if not self.started and not self.client._in_memory:
                threading.Thread(target=self.run, name="onced-warnings", daemon=True).start()
                self.started = True

    def run(self) -> None:
        while True:
            self.news.clear()
            self.report()
            self.news.wait(_REPORT_INTERVAL)

    def report(self) -> None:
        """Sends the warnings, and then the counts. It keeps counts that no node has confirmed."""
        with self.lock:
            warnings = [{"kind": kind, "subject": subject} for (kind, subject), applies in self.warnings.items() if applies]
            counts = dict(self.unmatched.most_common(_MAX_ENTRIES))
        self.send("warnings", warnings)
        if self.send("unmatched", [{"request": name, "count": count} for name, count in counts.items()]):
            with self.lock:
                self.unmatched -= collections.Counter(counts)

    def send(self, field: str, entries: list[Any]) -> bool:
        """Reports whether a node has accepted the entries."""
        with contextlib.suppress(Exception):
            if entries:
                self.client._call("POST", "/v1/reports", {field: entries}, "", timeout=_REPORT_TIMEOUT, quiet=True)
                return True
        return False


def _reports_by_cluster() -> dict[Hashable, _Reports]:
    return {}


def _reports_of(client: Client) -> _Reports:
    """Returns the reports of a client. Those with the same options share them, because a program can create many."""
    known: dict[Hashable, _Reports] = _shared(_reports_by_cluster)
    cluster = client if client._in_memory else (client.token, *(node.url for node in client.nodes))
    return known.get(cluster) or known.setdefault(cluster, _Reports(client))


# ----------------------------------------------------------------------------------------------------------------
# Notices a pattern with a guard that matches no route of the application.
#
# The routes of the framework decide. If they leave a doubt, the evidence is an unprotected request whose path differs from
# the pattern only by a prefix. A successful request for the pattern ends both the doubt and the warning.

_NO_ROUTE = ("the pattern %r has a guard, but matches no route of the application, so the guard protects nothing; correct "
             "its method and its path, which must have every prefix of the route")


class _Patterns:
    """The guarded patterns of a middleware."""

    def __init__(self, app: Any, routes: list[_Route], client: Client, log: logging.Logger) -> None:
        self.app, self.client, self.log = app, client, log
        self.unproven = {route for route in routes if route.is_guarded()}
        self.checked = not self.unproven

    def check(self, request: Request | None) -> None:
        """Compares the patterns with the routes. Without a request, the root of the application is not known yet."""
        if self.checked:
            return
        try:
            endpoints = _endpoints_of(self.app, request and request.context)
        except Exception:  # The framework is not as it was tested, or the routes cannot be imported.
            endpoints = [_ANY_ENDPOINT]
        if endpoints is None:
            return
        self.checked = request is not None
        for route in sorted(self.unproven.copy(), key=lambda route: route.text):
            roots = {0, len(_segments(request.root)), len(_segments(_mount_of(request)))} if request else {0}
            found = [endpoint for endpoint in endpoints for root in roots if endpoint.overlaps(route, root)]
            if any(not endpoint.is_open for endpoint in found):
                self.unproven.discard(route)
            elif not found and not any(_may_have_root(route, endpoint, request) for endpoint in endpoints):
                self.warn(route)

    def compare(self, request: Request) -> None:
        """Takes a request that has a key and was not protected as evidence."""
        path = _segments(request.root + request.path)
        for route in self.unproven.copy():
            if request.method.upper() in route.methods and _differs_by_prefix(route, path):
                self.warn(route)

    def confirm(self, route: _Route) -> None:
        """Notes that the application has a route for a pattern, for example one that it has added late."""
        if route in self.unproven:
            self.unproven.discard(route)
            _reports_of(self.client).withdraw("pattern", route.text)

    def warn(self, route: _Route) -> None:
        _reports_of(self.client).warn(self.log, "pattern", route.text, _NO_ROUTE)


def _is_success(status: int) -> bool:
    """Reports whether a status shows that the request has a route."""
    return status < 300 or status == 303


def _literal_prefixes(route: _Route) -> list[int]:
    """Returns the length of each literal prefix of a pattern that another literal segment follows."""
    return [length for length in range(1, len(route.segments)) if None not in route.segments[:length + 1]]


def _may_have_root(route: _Route, endpoint: _Endpoint, request: Request | None) -> bool:
    """Reports whether a pattern would match a route below a root, such as one that only the requests of a proxy have."""
    if request is None:
        return any(endpoint.overlaps(route, length) for length in range(1, len(route.segments) + 1))
    return any(endpoint.segments[:1] == [route.segments[length]] and endpoint.overlaps(route, length)
               for length in _literal_prefixes(route))


def _differs_by_prefix(route: _Route, path: tuple[str, ...]) -> bool:
    if any(route.segments) and any(route.matches(path[length:]) for length in range(1, len(path))):
        return True
    return any(route.matches((*route.segments[:length], *path)) for length in _literal_prefixes(route))


# ----------------------------------------------------------------------------------------------------------------
# Requests that have a key, but match no pattern.
#
# Whether such a request is unprotected is known only after the application has handled it, because an inner middleware
# or a call of once can still protect it.

_SAFE_METHODS = "GET", "HEAD", "OPTIONS", "TRACE", "CONNECT"
# The request has no route, or other middleware can have refused it before it reached what protects it.
_TURNED_AWAY = 401, 403, 404, 405, 429
_UNMATCHED = ("a request has an Idempotency-Key, but matches no pattern of the middleware, so its retries run again; add a "
              "pattern for %s to protect")

_passage: contextvars.ContextVar[_Passage | None] = contextvars.ContextVar("onced_passage", default=None)


class _Passage:
    """The way of an unmatched request through the application."""

    def __init__(self, patterns: _Patterns, request: Request) -> None:
        self.passed = [(patterns, request)]  # for each middleware
        self.is_protected = False
        self.status = 0  # of the response, once it has started

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Surrounds code of the application. The passage ends with the code that responds or fails."""
        token = _passage.set(self)
        try:
            yield
        except BaseException:
            self.status = self.status or 500
            raise
        finally:
            _passage.reset(token)
            if self.status and self.status not in _TURNED_AWAY and not self.is_protected:
                self.report()

    def report(self) -> None:
        patterns, request = self.passed[0]
        path = "/".join(filter(None, (request.root + request.path).split("/")))  # Patterns have no empty segments.
        path = quote(f"/{path}", safe="/$&+,:;=@!'()*[]", errors="replace")
        if name := _reports_of(patterns.client).count_unmatched(request.method, path):
            patterns.log.warning(_UNMATCHED, _pattern_for(name))
        if _is_success(self.status):
            for patterns, request in self.passed:
                patterns.compare(request)


def _pattern_for(name: str) -> str:
    """Returns a valid pattern for the requests with a name, which can have a segment such as {id}:cancel."""
    if name == "other":
        return "other requests"
    method, *parts = name.split("/")
    return "/".join([method, *("{id}" if part != "*" and _NOT_LITERAL.search(part) else part for part in parts)])


def _passage_of(patterns: _Patterns, request: Request) -> _Passage | None:
    """Returns the passage of a request that matches no pattern, or None if this middleware has nothing to report."""
    if not request.header("Idempotency-Key") or request.method.upper() in _SAFE_METHODS:
        return None
    if _current.get() or request.header("Onced-Token"):  # An outer middleware or a gateway protects it.
        return None
    if (outer := _passage.get()) and not outer.status:  # A server can leak the context of an earlier request.
        outer.passed.append((patterns, request))
        return None
    return _Passage(patterns, request)


def _note_protection() -> None:
    """Notes that the current request is protected, although it has passed a middleware without a pattern for it."""
    if passage := _passage.get():
        passage.is_protected = True


# ----------------------------------------------------------------------------------------------------------------
# The clients of the HTTP API, for operations that do not start with an HTTP request.


class Client:
    """Calls the HTTP API of a cluster. Threads can share a Client.

        cluster = onced.Client(["http://onced-1:8480", "http://onced-2:8480", "http://onced-3:8480"])
        charge = cluster.once("invoice-7", lambda: pay(invoice), request={"amount": 1299})

    Each of the other methods is one call of the API, and returns its JSON. They also accept scope, account, and
    timeout. A call is repeated on one node after the other until its result is known, for up to timeout seconds
    (default: 30). A duration can also be a text such as "30s". All errors are OncedErrors.

    A Client never mixes two clusters. It starts with the one that most of the nodes belong to, and follows a restore or
    a recovery. With cluster_id, whose default is ONCED_CLUSTER_ID, it uses only that cluster.

    on_unknown is the default of that option for once, and for a middleware that uses this client.
    """

    _in_memory = False
    _pollers: list[_Polling]  # only of a client in memory

    def __init__(self, nodes=None, token=None, *, log=None, cluster_id=None, on_unknown=None):
        _check_on_unknown(on_unknown)
        self._on_unknown, self._order_lookups = on_unknown, _Callbacks()
        nodes = nodes or os.environ.get("ONCED_NODES") or "http://127.0.0.1:8480"
        self.nodes = [_Node(url) for url in (nodes.split(",") if isinstance(nodes, str) else nodes)]
        self.token = (os.environ.get("ONCED_TOKEN", "") if token is None else token).strip()
        self.log = log or logging.getLogger("onced")
        self._current = 0  # the index of the node that gets the next call
        self._next_search = 0.0  # for the leader
        self._down_until = 0.0  # 0 if a node processed the last call
        self._lanes = collections.defaultdict(_Lane)
        self._binding = _Binding(self, cluster_id or os.environ.get("ONCED_CLUSTER_ID", "").strip())

    @property
    def cluster_id(self) -> str | None:
        """The ID of the cluster in use. The first call chooses it."""
        return self._binding.cluster or None

    def once(self, key, function, request=None, *, scope="", account=..., wait=0, **options):
        """Runs function once for a key, and returns its result. A repeated call returns the same.

        The result can contain JSON's types, Decimal, datetime, date, time, timedelta, UUID, bytes, and sets. Even in
        the first call, tuples become lists, enums their values, and dataclasses and objects with model_dump or to_dict
        become dictionaries. Any other result is only returned by the first call. A repeated one raises the error
        response_not_kept. If it is an HTTP response, its Onced-Outcome applies, and a 5xx without that header is unknown.

        request describes the operation, with the same types. The same key with another request is an error. After an
        exception, the operation may have happened, so it does not run again until someone has settled the key. If
        nothing happened, the function raises NotExecuted. The options are those of reserve, and these:

        account: the ID of the customer whose key it is. It must not be empty. Omit it if the work belongs to nobody.
        timeout: the longest time until the operation has taken effect. AsyncClient then cancels the function.
        lookup: a function of a Question that returns the result of an operation whose outcome is unknown, or NOT_FOUND.
            It requires timeout. To have it asked in the background too, pass the result of the method lookup.
        lookup_by_account: says that the lookup never finds the operation of another account.
        steps: passes the Operation to the function, which has effects only in Operation.step or Operation.astep.
        on_unknown: a function that receives an UnknownOutcome.
        pays: a Pays with the order that the operation pays. It requires timeout. If the order is paid, or may be, the
            code of the error starts with guard_.
        labels: a dictionary that says what the operation is about, such as {"order": order.id}. Operators search for it.
        once_per: a Guard with a name. It refuses the call while another key with the same value of its label is running,
            is unknown, or may have succeeded. The code of the error starts with guard_, and the key stays unused.
        one_at_a_time: is like once_per, but refuses only while another key is running or unknown. wait applies to both.
        declined: a function that returns True if a result of function or lookup had no effect, such as a declined card. The
            result is still replayed, but pays and once_per let another key run.
        """
        if inspect.iscoroutinefunction(function):
            raise TypeError("Client.once cannot run an asynchronous function; use AsyncClient")
        _refuse_transaction("once", _atomic_database())
        with _NotingError():
            return _run(self._begin(key, function, request, scope, account, wait, options), function)

    def lookup(self, name: str, function: Callable[[Question], Any], *, scope: str = "",
               declined: Callable[[Any], Any] | None = None) -> Lookup:
        """Returns a lookup for once that also runs in the background, until it is closed. Call it when the process starts.

        All instances of the service share the name, and nothing else in the cluster may use it. declined is that of
        once, and is also the default for the calls that use this lookup.
        """
        return Lookup(_Poller(self, name, scope or "", function, declined=declined))

    def look_up_orders(self, *, lookup_name: str, **pays: Any) -> Callable[[], None]:
        """Settles interrupted payments in the background. Call it when the process starts. The result stops it.

        It is responsible for the calls of once whose Pays has the same lookup_name and name. Its arguments are those of
        Pays, without order.
        """
        return _OrderPoller(self, Pays(None, lookup_name=lookup_name, **pays)).close

    def operation(self, name: str, function: Callable[[Operation, Any], Any], **options: Any) -> NamedOperation:
        """Registers an operation that this process also resumes in the background. Call it when the process starts.

        function receives the Operation and the input of a call, and has effects only in steps. All instances of the
        service share the name. timeout is required, and limits each step. lease and wait are 10 seconds by default.
        scope, retention, tombstone, pays, labels, once_per, one_at_a_time, declined, and on_unknown are those of once,
        but labels and the order in pays are functions of the input. Lookups find the account in current_operation.

        With resumes=False, the process only calls the operation. Use that where it can be frozen between requests.
        On a serverless platform, resumes is required.
        A reload of the module that has registered the operation replaces its function and options for new attempts.
        """
        return NamedOperation(_Registration(self, name, function, options, is_async=False))

    def reserve(self, key, fingerprint="", *, lease=30, wait=0, scope="", account=None, timeout=30, _tag="",
                _limit=None, _ahead=None, **options):
        """Requests the right to run an operation. If "replayed" is true in the result, the operation is done.
        Otherwise, run it, and then call complete with the token. Section 5.3 of the specification lists the options."""
        if isinstance(options.get("pays"), Pays):
            raise ValueError("reserve does not call the lookup of an order; pass pays to once instead")
        _note_protection()
        lease = _seconds("lease", lease)
        fields = _ahead.fields if _ahead else self._reserve_fields(lease, _tag, _limit, fingerprint=fingerprint, **options)
        sent = _ahead.began if _ahead else time.monotonic()
        target = {"scope": scope, "account": account}
        try:
            reserved = self._post(key, "reserve", fields, "replayed", wait=wait, timeout=timeout, _ahead=_ahead, **target)
            if "question" in reserved:
                raise _Asked(reserved["question"])
            if not reserved.get("repeated") or time.monotonic() - sent <= lease / 2:
                return reserved
            error = OncedError("unavailable", "the lease may have expired before the reservation arrived")
            error.uncertain = True
        except OncedError as refused:
            error = _explain_old_node(refused)
        if error.uncertain and "owner" not in options:
            # A reservation that nobody knows about must not block the key.
            deadline = time.monotonic() + CANCEL_TIMEOUT
            _shared(_Cancels).add(lambda: self._cancel(key, fields["owner"], target, deadline))
        raise error

    def complete(self, key, token, response=None, *, unknown="", **target):
        """Stores the response of an operation: a dictionary with status, headers, and body. If it is not known whether
        the operation happened, set unknown to the reason instead."""
        fields = {"response": response} if response else {"outcome": "unknown", "reason": _shorten(unknown, 1024)}
        return self._post_as_holder(key, token, "complete", fields, "state", **target)

    def release(self, key, token, **target):
        """Makes the key unused again, because nothing happened."""
        return self._post_as_holder(key, token, "release", {}, "key", **target)

    def renew(self, key, token, *, lease=None, **target):
        """Starts a new lease."""
        return self._post_as_holder(key, token, "renew", {"lease": lease}, "lease_expires_at", **target)

    def get(self, key, *, scope="", **target):
        """Returns the record of a key."""
        return self._call("GET", _path(key, "", scope), None, "state", **target)

    def _shares_cluster(self, other: Client) -> bool:
        """Reports whether two clients have the same records, as far as their options tell."""
        if self._in_memory or other._in_memory:
            return self is other
        return not {node.url for node in self.nodes}.isdisjoint(node.url for node in other.nodes)

    def _reserve_timeout(self) -> float:
        """Returns how long a request can wait for its reservation. In an outage, only one request in ten seconds waits
        long. The others must not occupy the threads of the server, which also has other work."""
        now = time.monotonic()
        if now < self._down_until:
            return 1
        if self._down_until:
            self._down_until = now + CALL_TIMEOUT
        return CALL_TIMEOUT

    def _begin(self, key, function, request, scope, account, wait, options, is_async=False) -> Operation | dict:
        """Performs the first steps of once. Returns the operation if it must run now, else the replay."""
        _check_function("once", function)
        wait, options = _seconds("wait", wait), _in_seconds(_with_label_fields(options, self.log))
        policy = _once_policy(self, scope, options, is_async)
        digest = fingerprint("", "", "", [("content-type", "application/json")], _request_json(request, self.log).encode())
        account = None if account is ... else _given_account(account, self.log)
        operation = policy.operation(self, key, scope, account, {"fingerprint": digest, **options})
        return self._take(operation, wait) or operation

    def _take(self, operation: Operation, wait: float) -> dict | None:
        """Returns the replay of an operation, or None if it must run now."""
        watch = (_current.get() or operation).watch  # of the handler that makes this call, if there is one
        watch.refusal = None
        try:
            stored = operation.reserve(wait)
        except OncedError as error:
            watch.refusal = error if _is_guard_refusal(error) else None
            raise
        if not stored:
            operation.confirm()
        return stored

    def _cancel(self, key, owner, target, deadline):
        try:
            self._post(key, "release", {"owner": owner}, "key", timeout=deadline - time.monotonic(), **target)
        except OncedError as error:
            self.log.warning("canceling a failed reserve: %s; the key can stay reserved until its lease expires", error)

    def _post(self, key, call, fields, member, *, scope="", _ahead=None, **options) -> dict:
        _text_for("scope", scope, str, self.log)
        first = _ahead or _Member(self, key, call, fields, scope, **options)
        try:
            if not _ahead:
                first.wait()
            if result := first.decide(member):
                return result
            # If an answer were sent twice, the node would not pause before the next lookup.
            is_answer = "answer" in (fields.get("pays") or ())
            return self._call("POST", _path(key, call, scope), fields, member, **options, began=first.began,
                              uncertain=first.uncertain, begins=call == "reserve" and not fields.get("step"),
                              may_withhold_wait=not is_answer and (first.result or {}).get("status") != 409)
        finally:
            first.has_left = True

    def _answer_about_order(self, asked: dict[str, Any], answer: dict[str, Any]) -> None:
        self._call("POST", _path(asked["key"], "answer", asked["scope"]), {"token": asked["token"], **answer}, "state",
                   tenant=asked["tenant"], timeout=CALL_TIMEOUT)

    def _reserve_fields(self, lease: Any, _tag: str, _limit: Any = None, **options: Any) -> dict:
        return {"owner": secrets.token_hex(16) + _tag, "lease": lease, "timeout": _limit,
                **_with_label_fields(options, self.log)}

    def _post_as_holder(self, key: str, token: int, call: str, fields: dict, member: str, **options: Any) -> dict:
        return self._post(key, call, {"token": token, **fields}, member, **options)

    def _call(self, method, path, fields, member, *, account=None, wait=0, timeout=30, quiet=False,
              began=None, uncertain=False, begins=False, may_withhold_wait=False, tenant=None) -> dict:
        """Sends a request to one node after the other until its result is known. Every result has the given member.
        A quiet call leaves its failures to the caller. uncertain
        says that an earlier try may have taken effect. A long outage refuses a call that begins an operation at once.
        With may_withhold_wait, a load balancer gets the wait only after a node has said that the key is busy, because a
        probe can reach another node than the try."""
        headers = self._headers()
        if account is not None:
            tenant = tenant_of(_account_name(account, self.log))
        if tenant:
            headers["Onced-Tenant"] = tenant
        wait, timeout = _seconds("wait", wait), _seconds("timeout", timeout)
        wait_until = (began or time.monotonic()) + wait
        deadline = wait_until + timeout
        count, problems, pause_until = len(self.nodes), {}, {}  # of the nodes that have failed
        foreign = {}  # refusals by other clusters or for a low feature level, which say more than later failures
        refusals = []  # the nodes that have said no_leader
        binding = self._binding
        undecided = binding.bind(deadline)  # why no cluster can be chosen
        first = self._current
        if wait:
            _note_wait(binding, self.nodes[first])
        if _is_down(self.nodes[first]):
            self._switch_from(first)
        is_hurried = begins and _hurries(binding, wait, timeout)
        for attempt in itertools.count():
            now, first = time.monotonic(), self._current
            candidates = [(first + i) % count for i in range(count)]
            if is_hurried:
                candidates = [i for i in candidates if i not in problems and not _is_silent(self.nodes[i])]
            if not candidates:
                break
            index = min(candidates, key=lambda i: max(pause_until.get(i, 0), now))
            pause = pause_until.get(index, 0) - now
            if undecided or now + max(pause, 0) >= deadline:
                break
            if pause > 0:
                time.sleep(pause)
            node, waiting = self.nodes[index], max(wait_until - time.monotonic(), 0)
            left = deadline - time.monotonic() - waiting
            if len(problems) < count - 1:
                left /= 2  # for the nodes that have not been tried
            withholds_wait = may_withhold_wait and waiting and count == 1 and binding.members > 1
            if withholds_wait:
                waiting = 0
            sent = False
            named = headers["Onced-Cluster"] = binding.name()
            try:
                body = fields and _encode_fields({**fields, "wait": waiting})
                limit = min(max(left, 0.05), _TRY_TIMEOUT)
                binding.verify(node, named, limit)
                connection = node.connect()
                if waiting:
                    # The first try can have begun in a batch.
                    since = began if began and attempt == 0 else time.monotonic()
                    connection.sock = _CheckedSocket(binding, node, connection, since + limit)
                sent = True
                response = node.send(connection, method, path, headers, body, limit + waiting)
                node.asked_at = 0.0
                if node.watch and response[0] < 500:
                    node.watch.has_responded, node.watch.is_down = True, False
                return self._accept(node, named, *response, member)
            except _OtherCluster as refusal:
                error, sent, undecided = refusal, refusal.sent, binding.rebind(node, refusal, deadline)
            except OncedError as reply:
                error = reply
            except ssl.SSLCertVerificationError as cause:
                error = OncedError("unavailable", f"{cause}; set ONCED_CA to the authority of the node's certificate")
            except (OSError, http.client.HTTPException) as cause:
                error = OncedError("unavailable", str(cause) or type(cause).__name__)
            if withholds_wait and error.status == 409 and error.retry == "same_key":
                may_withhold_wait = False
                continue
            if error._refused == "no_leader" and not _is_nested():
                refusals.append(index)
                error.final = _is_total_outage(binding, self.nodes, refusals, deadline)
                if count == 1 and not error.final:
                    continue  # The other nodes behind a load balancer need no pause.
                if _is_down(self.nodes[self._current]):  # Another call has switched to it before that was known.
                    self._current = index
                # The nodes that are down come after the next try of this one.
                pause_until.update({i: time.monotonic() + 2 for i in range(count) if _is_down(self.nodes[i])})
            if error.final:
                self._down_until = 0.0
                error.uncertain = uncertain
                raise error
            sent = sent and not error._refused
            uncertain, node.trusted_until = uncertain or sent, 0.0
            if isinstance(error, _OtherCluster) and named != binding.name():
                problems, pause_until, foreign = {}, {}, {}  # The earlier tries were meant for another cluster.
                continue
            pause = min(0.05 * 2 ** (attempt // count), 1) * random.uniform(0.5, 1)
            pause_until[index] = time.monotonic() + max(pause, error.retry_after or 0)
            problems[index] = f"{node.url}: {error.detail}"
            if error.retry == "stop" or isinstance(error, _OtherCluster) and binding.cluster and error.identity.cluster:
                foreign[index] = problems[index]
            # Several nodes may be down. A node that refuses the cluster's ID is up, so it needs no probe.
            # Behind a load balancer, probes could use up the turns of the right cluster.
            if attempt > 0 and not isinstance(error, _OtherCluster):
                _watch_nodes(binding, self.nodes)
            if self._current == index and count > 1:
                self._switch_from(index)
                if not quiet and not is_hurried and _should_log(error):
                    self.log.warning("a node failed; continuing with the next one: %s", problems[index])
            elif attempt == 0 and not self._down_until and not quiet and _should_log(error):
                self.log.warning("a node failed; trying again: %s", problems[index])
        if (problems or undecided) and not quiet:
            self._down_until = time.monotonic() + CALL_TIMEOUT
        summary = "all nodes are down" if is_hurried else "no node processed the call in time"
        detail = undecided or "; ".join([summary, *{**problems, **foreign}.values()])
        error = OncedError("unavailable", detail, retry_after=1)
        if is_hurried:
            error._refused = "no_leader"
        error.uncertain = uncertain
        raise error

    def _switch_from(self, index: int) -> None:
        """Makes later calls start with the next node that is not down."""
        others = *range(index + 1, len(self.nodes)), *range(index)
        self._current = next((i for i in others if not _is_down(self.nodes[i])), index)

    def _headers(self) -> dict[str, str]:
        headers = {"Content-Type": "application/json"}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        return headers

    def _accept(self, node: _Node, named: str, status: int, headers: dict, data: bytes, member: str) -> dict:
        """Returns the result in a response, or raises its error."""
        self._binding.check(node, named, status, headers, data)
        result = _decode_result(status, headers, data, member)
        self._down_until = 0.0
        if headers.get("onced-role") == "follower" and time.monotonic() > self._next_search:
            self._next_search = time.monotonic() + 10
            _in_background(self._find_leader, daemon=True)
        return result

    def _find_leader(self):
        """Makes later calls start with the leader, because a follower has to forward them."""
        for index, node in enumerate(self.nodes):
            named = self._binding.name()
            try:
                self._binding.verify(node, named, 1)
                status, headers, data = node.send(node.connect(), "GET", "/readyz", {}, None, 1)
                self._binding.check(node, named, status, headers, data)
            except (OSError, http.client.HTTPException, _OtherCluster):
                continue
            if headers.get("onced-role") == "leader":
                self._current = index


class AsyncClient:
    """The same as Client for asyncio. All methods are asynchronous, and once awaits the result of its function."""

    def __init__(self, nodes=None, token=None, *, log=None, cluster_id=None, on_unknown=None):
        self._client = Client(nodes, token, log=log, cluster_id=cluster_id, on_unknown=on_unknown)

    @property
    def cluster_id(self) -> str | None:
        """The ID of the cluster in use. The first call chooses it."""
        return self._client.cluster_id

    def __getattr__(self, name):
        return functools.partial(_in_thread, getattr(self._client, name))

    async def reserve(self, key, fingerprint="", *, scope="", account=None, **options):
        target = {"scope": scope, "account": account}

        def release(reserved):
            if not reserved["replayed"]:
                self._client.release(key, reserved["token"], **target)

        return await _in_thread(self._client.reserve, key, fingerprint, **target, **options, if_canceled=release)

    async def once(self, key, function, request=None, *, scope="", account=..., wait=0, **options):
        _loop.set(asyncio.get_running_loop())
        if isinstance(options.get("lookup"), Lookup):
            options["lookup"]._poller.use()
        _refuse_transaction("once", await _atomic_database_async(patience=1))
        begin = functools.partial(self._client._begin, is_async=True)
        with _NotingError():
            operation = await _in_thread(begin, key, function, request, scope, account, wait, options, if_canceled=_abandon)
            return await _run_async(operation, function)

    def lookup(self, name: str, function: Callable[[Question], Any], *, scope: str = "",
               declined: Callable[[Any], Any] | None = None) -> Lookup:
        """Is like Client.lookup, and not asynchronous. Call it in the event loop that the function needs."""
        return self._client.lookup(name, function, scope=scope, declined=declined)

    def look_up_orders(self, *, lookup_name: str, **pays: Any) -> Callable[[], None]:
        """Is like Client.look_up_orders. Call it in the event loop that the lookup needs."""
        return self._client.look_up_orders(lookup_name=lookup_name, **pays)

    def operation(self, name: str, function: Callable[[Operation, Any], Any], **options: Any) -> NamedOperation:
        """Is like Client.operation, and not asynchronous. Call it in the event loop in which the resumes must run."""
        return NamedOperation(_Registration(self._client, name, function, options, is_async=True))


# ----------------------------------------------------------------------------------------------------------------
# Requests without a valid order, which their first attempt may have removed from the session.

_RECORD_POLL_INTERVAL = 0.2  # seconds


def _find_without_order(operation: Operation, wait: float, no_order: OncedError) -> dict[str, Any]:
    """Returns the finished record of such a request, or raises its refusal. It only reads, because a reserve could start an
    attempt that holds no order."""
    client, deadline = operation.client, time.monotonic() + wait
    while True:
        try:
            record: dict[str, Any] = client.get(operation.key, **operation.target, timeout=client._reserve_timeout())
        except OncedError as error:
            raise (no_order if error.code == "key_not_found" else error) from None
        if record["state"] == "expired":
            raise OncedError("key_expired", "the key was already used, and its response is no longer kept")
        if record.get("fingerprint") not in operation.fingerprints and not operation.same_request(record):
            if redirect := operation.find_redirect():
                return redirect
            raise OncedError("idempotency_conflict", "the key was first used for a different request")
        if record.get("order_status") == "paid":  # Its response is a placeholder.
            raise _order_is_paid()
        if record["state"] == "completed":
            return record
        if record["state"] != "in_progress":
            raise OncedError("outcome_unknown", "This operation may have happened. Do not repeat it until it has been checked.",
                             retry="stop")
        if time.monotonic() >= deadline:
            raise OncedError("request_in_progress", "the first request with this key is still running", retry_after=1)
        time.sleep(_RECORD_POLL_INTERVAL)


# ----------------------------------------------------------------------------------------------------------------
# The response of a handler, and the reply to its client.


def _status_line(status) -> str:
    return f"{status} {http.client.responses.get(status, 'Status')}"


class _Reply:
    """A response to a client, or the rest of one that is streamed."""

    def __init__(self, status, headers, body, streamed=False):
        self.status, self.headers, self.body, self.streamed = status, headers, body, streamed

    def all_headers(self) -> list:
        return self.headers + ([] if self.status in (204, 304) else [("content-length", str(len(self.body)))])

    def start_wsgi(self, start_response) -> bytes:
        if not self.streamed:
            start_response(_status_line(self.status), self.all_headers())
        return self.body


class _Recorder:
    """The response of a handler. It stays in memory until it is stored.

    A response that exceeds the limit is streamed. Only its last byte has to wait until the outcome is recorded. An
    event stream is sent at once, and only its end has to wait. It is stored too, unless it exceeds the limit.
    """

    def __init__(self, limit, operation):
        self.limit, self.operation = limit, operation
        self.status, self.headers = 0, []
        self.body, self.size = bytearray(), 0  # the part that is not sent yet, and the size of the whole body
        self.sent = bytearray()  # the part of an event stream that is sent
        self.streaming = self.omitted = self.cut_short = False
        self.earlier_errors = 0  # the number of exceptions before the response began

    def start(self, status, headers):
        if self.size:
            raise RuntimeError("the handler started a second response after it had sent a part of the first one")
        self.status, self.headers = status, list(headers)
        self.earlier_errors = len(self.operation.watch.errors)

    def has_events(self) -> bool:
        return "".join(_values(self.headers, "content-type")).partition(";")[0].strip().lower() == "text/event-stream"

    def kept(self) -> bytes | None:
        """Returns the whole body, or None if it is not stored."""
        return None if self.omitted else bytes(self.sent + self.body)

    def write(self, data) -> bytes:
        """Adds a part of the body. Returns what can be sent now."""
        self.body += data
        self.size += len(data)
        events = self.has_events()
        if not data or self.size <= self.limit and not events:
            return b""
        self.omitted = self.omitted or self.size > self.limit
        if self.operation.stopped or _misleads(self.status, self.outcome(complete=False)[0],
                                               self.operation.follows_another()):
            self.body.clear()  # The client gets an error instead.
            self.omitted = True
            return b""
        self.streaming = True
        end = len(self.body) if events and not _values(self.headers, "content-length") else len(self.body) - 1
        data = bytes(self.body[:end])
        del self.body[:end]
        if not self.omitted:
            self.sent += data
        return data

    def write_all(self, data):
        """Adds the whole body, which is sent after the outcome is recorded."""
        self.body, self.size, self.omitted = data, len(data), len(data) > self.limit

    def copy(self, data: bytes) -> None:
        """Adds a part of a body that is sent without the recorder."""
        self.size += len(data)
        self.omitted = self.size > self.limit
        if not self.omitted:
            self.body += data

    def head(self, request: Request) -> list:
        """Returns the headers of a response that is streamed."""
        length = [("content-length", value) for value in _values(self.headers, "content-length")]
        return _end_to_end(self.headers) + length + _markers(False) + _passed_marks(request, self.status, self.headers)

    def reply(self, request: Request) -> _Reply:
        """Returns the response for the first client, or the rest of it."""
        headers = _end_to_end(self.headers) + _markers(False, self.operation.expires)
        headers += _passed_marks(request, self.status, self.headers)
        return _Reply(self.status, headers, bytes(self.body), streamed=self.streaming)

    def may_follow_effect(self) -> bool:
        """Reports whether the response looks like that of a login check or a rate limiter, but can be the handler's."""
        return (self.status in (401, 429) and not _values(self.headers, "onced-outcome")
                and self.operation.watch.started is not False)

    def outcome(self, complete=True) -> tuple:
        """Returns how the operation ended, and the reason for operators if this is unknown."""
        if self.operation.stopped:
            return "unknown", self.operation.stopped.detail
        length = "".join(_values(self.headers, "content-length"))
        if complete and length.isdigit() and self.size < int(length) and self.status not in (204, 304):
            return "unknown", f"the handler wrote {self.size} of {length} bytes"
        if self.cut_short:
            return "unknown", "the handler did not end its response"
        if self.has_events() and len(self.operation.watch.errors) > self.earlier_errors:
            return "unknown", f"the event stream broke off after the exception {self.operation.watch.errors[-1][0]}"
        reported, reason = _values(self.headers, "onced-outcome"), f"the handler responded with status {self.status}"
        watch = self.operation.watch
        passes_on_inner = not reported and self.status in watch.statuses
        if reported != ["executed"] and (watch.raised_inner or passes_on_inner):
            return "unknown", f"{reason} after the error of an inner call"
        if reported == ["declined"]:  # It has run, and its response is the result.
            return "executed", ""
        if reported in (["executed"], ["not-executed"]):
            return reported[0], ""
        if reported:
            return "unknown", f"{reason} and Onced-Outcome: {', '.join(reported)}"
        releases = self.status in (307, 308, 401, 421, 425, 429)
        opens_guard = 400 <= self.status < 500 and not self.operation.has_steps and self.operation.has_once_per()
        frees = releases or opens_guard and self.status != 402
        if frees and (framework := self.operation.watch.unwatched()):
            return "unknown", f"{reason}, and {framework} may have handled an exception that the middleware did not see"
        if after_refusal := _outcome_after_refusal(self.operation, self.status):
            return after_refusal
        if frees and watch.last_error and not self.operation.has_steps:
            return "unknown", f"{reason} after the error of an inner call"
        raised = self.operation.watch.doubt(self.status, releases)
        if raised:
            return "unknown", f"{reason} after the exception {raised}"
        if self.status == 429 and watch.may_miss_error() and not self.operation.has_lookup:
            return "unknown", f"{reason}, perhaps after an exception; if nothing has happened, set Onced-Outcome: not-executed"
        if releases:
            return "not-executed", ""
        if opens_guard and (raised := self.operation.watch.surprise(self.status)):  # It can be a bug after the charge.
            return "unknown", f"{reason} after the exception {raised}; if nothing has happened, set Onced-Outcome: declined"
        return "executed" if 200 <= self.status < 500 and self.status != 408 else "unknown", reason


def _misleads(status, outcome, follows_another) -> bool:
    """Reports whether a client would take a response for the final result, although the operation may have happened."""
    rejected = 400 <= status < 500 and outcome == "not-executed"
    return status < 500 and outcome == "unknown" or rejected and follows_another


# ----------------------------------------------------------------------------------------------------------------
# Observing.
#
# With mode="observe", every request reaches its handler, and every response its client, as without the middleware.
# Steps 2 and 4 run in threads beside the handler. The results are counted, and reported to the cluster.
#
# mode="emergency" has one difference: a request with pays runs only if the lookup of its order allows it.

_MAX_OBSERVE_DELAY = 0.25  # seconds before the handler, and before the end of its response
_OBSERVED_LOOKUP_TIME = 1  # seconds for which the lookup of its order can delay a request
_MAX_STALLED = 100  # reserves that are in flight while the cluster is slow
_MAX_FOLLOWERS = 1000  # duplicates that wait for the end of the first attempt
_FOLLOW_WAIT = 1  # seconds of one reserve of such a duplicate

# What would have happened to a protected request after a refusal. After any other error, its key is not recorded.
_OBSERVED_RESULTS = {"request_in_progress": "running", "outcome_unknown": "unknown", "idempotency_conflict": "refused",
                     "key_expired": "refused", "guard_already_done": "guarded"}

# After these errors, the order of a request can still be determined.
_NO_IDENTITY = "idempotency_key_required", "idempotency_key_invalid", "unauthenticated"


class _Observer:
    """The state of a middleware that only observes, in one process."""

    def __init__(self, middleware: _Middleware) -> None:
        self.tally = _Tally(middleware.client, [route.text for route in middleware.routes])
        self.stalled = False  # The last call was slow, so requests do not wait for the cluster.
        self.failing = False  # The last key could not be recorded.
        self.reserving: set[_Observation] = set()
        self.followers: set[_Observation] = set()

    def wait(self, event: threading.Event) -> None:
        """Waits briefly, unless the cluster is known to be slow."""
        if not self.stalled and not _await_green(event.wait, _MAX_OBSERVE_DELAY):
            self.stalled = True


class _Observation:
    """Counts a request. If it gets the reservation, it stores the outcome."""

    stopped, has_steps, has_lookup = None, False, False  # as in Operation

    def __init__(self, middleware: _Middleware, route: _Route, request: Request) -> None:
        self.middleware, self.route, self.request = middleware, route, request
        self.observer: _Observer = _shared(middleware.observer)
        self.outer = _current.get()  # The hooks report to only one middleware.
        self.watch: _Watch = self.outer.watch if self.outer else _Watch()
        if not self.outer:
            self.watch.leads_to_hooks = middleware._leads_to_hooks
        self.recorder = _Recorder(middleware.max_response, self)
        self.is_admitted = False  # The functions of step 1 have succeeded.
        self.operation: Operation | None = None  # None if the request is not recorded
        self.checks_order = middleware.mode == "emergency" and bool(route.labeler and route.labeler.pays)
        self.lock = threading.Lock()
        self.ended_at = 0.0
        self.settled = False  # The request has the reservation, or no longer tries to get it.
        self.may_release = True
        self.counted, self.done = threading.Event(), threading.Event()

    @contextlib.contextmanager
    def identifying(self) -> Iterator[None]:
        """Surrounds step 1, whose errors reach the client only if they keep its order from being checked."""
        try:
            yield
        except _Unprotected:  # An outer middleware that has the key can lack pays, so the order is still checked.
            pass
        except Exception as error:
            if self.checks_order and getattr(error, "code", None) not in _NO_IDENTITY:
                raise
            if not isinstance(error, OncedError):
                self.middleware.log.exception("an observed request is not recorded")
            self.count("refused")

    def check_key(self) -> None:
        """Raises an error if the request cannot have a valid key, so that its body is not read ahead."""
        if not self.request._key_function and not self.checks_order:
            parse_key(_values(self.request.headers, "idempotency-key"))

    def check_order(self) -> str:
        """Returns the status of the order, or raises the refusal of the request. It needs no cluster."""
        if not self.request._order:  # The request has no key or no account, or an outer middleware protects it.
            self.middleware.find_order(self.request)
        status = self.request._order.status(self.middleware.client, _lookup_time(self.middleware.timeout))
        if status in ("unpaid", "failed"):
            return status
        self.count("guarded")
        if status == "paid":
            raise _order_is_paid()
        raise OncedError("guard_in_progress", "The order may be paid. Send the request again with the same key.", retry_after=1)

    def admit(self, account: Any) -> None:
        self.account, self.is_admitted = account, True

    def begin(self) -> None:
        """Checks the order in an emergency, and starts to reserve the key if step 1 has succeeded."""
        status = self.checks_order and self.check_order()
        self.checks_order = False
        if self.is_admitted:
            with self.identifying():
                self.start(self.middleware.prepare(self.route, self.request, self.account), status)

    def start(self, operation: Operation, status: str | bool) -> None:
        observer = self.observer
        if isinstance(self.outer, _Observation) and self.outer.has_key_of(operation):
            return  # The middleware is used twice.
        if observer.stalled and len(observer.reserving) >= _MAX_STALLED:
            return self.count("unrecorded")
        if order := self.request._order:  # After the start of the handler, the lookup could find its payment.
            operation.options["pays"] = order.field(status=status or order.status(operation.client, _OBSERVED_LOOKUP_TIME))
            operation.start()
        self.watch.hooked = _install_hooks()
        with self.lock:
            if self.ended_at:  # The request was canceled.
                return
            self.operation = operation
        observer.reserving.add(self)
        _in_background(self.reserve)
        observer.wait(self.counted)

    def count(self, result: str) -> None:
        self.observer.tally.add(self.route.text, result)

    def has_once_per(self) -> bool:
        return bool(self.operation and self.operation.has_once_per())

    def has_key_of(self, other: Operation) -> bool:
        return bool(self.operation and (self.operation.key, self.operation.target) == (other.key, other.target))

    def step_aside(self, other: Operation) -> None:
        """Leaves the key to an inner middleware that protects the request."""
        if self.has_key_of(other):
            self.end("not-executed")
            _await_green(self.done.wait, CALL_TIMEOUT)
        self.may_release = False  # Only the inner one sees the exceptions.

    def reserve(self) -> None:
        observer, began = self.observer, time.monotonic()
        result, running, error = self.claim(0)
        observer.reserving.discard(self)
        observer.stalled = time.monotonic() - began >= _MAX_OBSERVE_DELAY
        self.count(result)
        if result == "unrecorded" and not observer.failing:
            self.middleware.log.warning("observed requests pass, but their keys are not recorded: %s", error)
        observer.failing = result == "unrecorded"
        self.counted.set()
        if running:
            self.follow()
        with self.lock:
            self.settled, ended = True, self.ended_at
        if ended or not self.operation.token:
            self.record()

    def claim(self, wait: float) -> tuple[str, bool, Exception | None]:
        """Returns what would have happened to a protected request, and whether another attempt can still release the
        key. The age of a reservation does not matter, because the handler runs in any case."""
        try:
            if self.operation.reserve(wait):
                return "replayed", False, None
            return "guarded" if self.operation.would_refuse else "first", False, None
        except OncedError as error:
            running = error.code == "request_in_progress" or error.record.get("state") == "in_progress"
            return _OBSERVED_RESULTS.get(error.code, "unrecorded"), running, error

    def follow(self) -> None:
        """Waits for the end of the first attempt. If that attempt releases the key, this request takes it, because the
        key must not be unused after a duplicate has run the operation."""
        followers = self.observer.followers
        followers.add(self)
        allowed = len(followers) <= _MAX_FOLLOWERS
        while self.operation.outcome != "not-executed":
            now = time.monotonic()
            if not allowed or self.ended_at and now - self.ended_at > RECORD_TIMEOUT:
                self.count("unrecorded")
                break
            result, running, _ = self.claim(_FOLLOW_WAIT)
            if not running and result != "unrecorded":
                break
            time.sleep(max(now + _FOLLOW_WAIT / 4 - time.monotonic(), 0))  # A node does not wait after a conflict.
        followers.discard(self)

    def record(self) -> None:
        if self.operation.token and not self.operation.record(RECORD_TIMEOUT):
            self.middleware.log.error("the outcome of an operation could not be stored")
        self.done.set()

    def end(self, outcome: str, response: dict | None = None, reason: str = "") -> None:
        """Sets how the operation ended. Only the first call counts."""
        with self.lock:
            if self.ended_at:
                return
            operation, now = self.operation, time.monotonic()
            if operation and outcome == "not-executed" and (not self.may_release or now > operation.deadline):
                outcome, response, reason = "unknown", None, "the operation or a duplicate may have run"
            if operation:
                operation.end(outcome, response, reason)
            self.ended_at, settled = now, self.settled
        if settled and operation.token:
            _in_background(self.record)

    def finish(self) -> None:
        """Ends the operation with its response, and waits briefly, so that an immediate retry finds the outcome."""
        if self.operation and not self.ended_at:
            try:
                self.end(*self.middleware.ending(self.recorder, self.request))
            except ValueError as error:  # The server decides what to do with an invalid header.
                self.fail(error)
            if self.operation.token:
                self.observer.wait(self.done)

    def fail(self, error: BaseException) -> None:
        self.end(*_ending_after(RuntimeError(error) if self.watch.is_inner(error) else error))

    def interrupt(self) -> None:
        self.end("unknown", reason="the response was interrupted")

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Surrounds code of the application."""
        before = _current.get()
        _current.set(self.outer or self)
        try:
            yield
        except BaseException as error:
            self.fail(error)
            raise
        finally:
            _current.set(before)

    def tap(self, parts: Iterable[bytes]) -> Generator[bytes, None, None]:
        """Passes the parts of a body on, and keeps a copy."""
        recorder, iterator = self.recorder, None
        while True:
            with self.running():
                iterator = iterator or iter(parts)
                data = next(iterator, None)
            if data is None:
                return self.finish()
            recorder.copy(data)
            if _values(recorder.headers, "content-length") == [str(recorder.size)]:
                self.finish()
            yield data

    async def tap_async(self, parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        try:
            async for data in parts:
                self.recorder.copy(data)
                yield data
            await _in_thread(self.finish)
        finally:
            self.interrupt()


class _Tally:
    """Counts observed requests, and reports them in the background from the first one on."""

    def __init__(self, client: Client, routes: list[str]) -> None:
        self.client, self.process = client, os.getpid()
        self.routes = [(_shorten(route, 256), "first", 0) for route in routes]
        self.counts: collections.Counter = collections.Counter()  # by route and result; not reported yet
        self.lock, self.sending, self.started = threading.Lock(), threading.Lock(), False

    def add(self, route: str, result: str) -> None:
        with self.lock:
            self.counts[_shorten(route, 256), result] += 1
            if not self.started:
                with contextlib.suppress(RuntimeError):  # The process has too many threads. The next request retries.
                    threading.Thread(target=self.run, name="onced-reports", daemon=True).start()
                    self.started = True
                    atexit.register(self.close)

    def run(self) -> None:
        while True:
            self.report()
            time.sleep(_REPORT_INTERVAL)

    def close(self) -> None:
        if self.counts and self.process == os.getpid():
            self.report()

    def report(self) -> None:
        """Announces the routes, and then reports the counts. It keeps those that no node has confirmed. The
        announcement comes first because a node that hangs can process a report later, and would count it twice."""
        with self.sending, contextlib.suppress(OncedError):
            list(self.send(self.routes))
            with self.lock:
                entries = [(*name, count) for name, count in self.counts.items()]
            for part in self.send(entries):
                with self.lock:
                    self.counts -= collections.Counter({(route, result): count for route, result, count in part})

    def send(self, entries: list[tuple[str, str, int]]) -> Iterator[list[tuple[str, str, int]]]:
        """Sends entries in parts that fit into a report. Yields each part that a node has accepted."""
        for start in range(0, len(entries), _MAX_ENTRIES):
            part = entries[start:start + _MAX_ENTRIES]
            observed = [{"route": route, "result": result, "count": count} for route, result, count in part]
            self.client._call("POST", "/v1/reports", {"observed": observed}, "", timeout=_REPORT_TIMEOUT)
            yield part


# ----------------------------------------------------------------------------------------------------------------
# Pages for browsers.
#
# The Go package errorpage is the reference. An earlier request with the same key may have run, so no page says that
# nothing happened.

_RELOAD = "Wait a moment, then reload this page. If your browser asks to send a form again, allow it. Do not start over."
_CHECK_FIRST = "If you have tried this before, check whether it went through before you start over."
_CONTACT = "Do not start over until you have checked your account or contacted us."

# (code, advice, or both, title, what has happened, next step). The first match applies, and the last row matches all.
_PAGE_TEXTS = [
    ("idempotency_conflict", "This form was already sent",
     "It was first sent with different details, and that request may have gone through. Your changes were not applied.",
     _CONTACT),
    ("key_expired", "This form was already sent",
     "That request may have gone through, but its result is no longer available.", _CONTACT),
    ("response_not_kept", "This request was already sent",
     "Your request was processed, but we cannot show its result again.", _CONTACT),
    ("guard_already_done", "This has already been done",
     "An earlier request for the same thing was processed, so we did not process it again.", _CONTACT),
    ("guard_in_progress same_key", "We are still working on an earlier request",
     "It is for the same thing, so this one has to wait.", _RELOAD),
    ("guard_outcome_unknown same_key", "We could not confirm an earlier request yet",
     "It was for the same thing, and may have gone through.", _RELOAD),
    ("guard_outcome_unknown", "We could not confirm an earlier request",
     "It was for the same thing, and may have gone through.", _CONTACT),
    ("stop", "We could not confirm your request", "It may have gone through.", _CONTACT),
    ("outcome_unknown", "We could not confirm your request yet", "It may have gone through.", _RELOAD),
    ("request_in_progress", "We are still working on your request", "It is taking longer than usual.", _RELOAD),
    ("same_key", "Please try again in a moment", "We cannot complete your request right now.", _RELOAD),
    ("unauthenticated", "Please sign in", "You are not signed in, or your session has ended.", _CHECK_FIRST),
    ("request_too_large", "This form is too large",
     "Go back, and choose smaller files or enter less text.", _CHECK_FIRST),
    ("", "We could not accept this request", "The page that sent it may be out of date.", _CHECK_FIRST),
]

_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>%s</title>
<style>
body { font: 1.125rem/1.5 system-ui, sans-serif; max-width: 34rem; margin: 12vh auto; padding: 0 1.25rem; overflow-wrap: anywhere }
h1 { font-size: 1.625rem; line-height: 1.25 }
footer { margin-top: 2.5rem; border-top: 1px solid #8886; font-size: .8125rem; opacity: .7 }
</style>
<main>
<h1>%s</h1>
<p>%s</p>
<p>%s</p>
<p><a href="%s">Back to the website</a></p>
</main>
<footer>
<p>Details for support: <code>%s</code>: %s</p>
<p></p>
</footer>
</html>
"""


def _is_navigation(request: Request) -> bool:
    """Reports whether a browser shows the response to a request as a page."""
    mode = request.header("Sec-Fetch-Mode")  # Browsers send it only over HTTPS and to localhost.
    return mode == "navigate" if mode else (request.header("Accept") or "").startswith("text/html,application/xhtml+xml")


def _back_link(request: Request) -> str:
    """Returns the page that sent a request, or "/". It never leads to another host."""
    found = re.fullmatch(r"https?://([^/]+)(/[\w%?~-][!-~]*)", request.header("Referer") or "", re.ASCII)
    return found[2] if found and found[1] == request.header("Host") else "/"


def _page(error: OncedError, request: Request) -> bytes:
    names = error.code, error.retry, f"{error.code} {error.retry}", ""
    _, title, what, step = next(row for row in _PAGE_TEXTS if row[0] in names)
    entities = str.maketrans({"<": "&lt;", ">": "&gt;", "&": "&amp;", "'": "&#39;", '"': "&#34;"})
    link, code, detail = (str(text).translate(entities) for text in (_back_link(request), error.code, error.detail))
    return (_PAGE % (title, title, what, step, link, code, detail)).encode(errors="replace")


# ----------------------------------------------------------------------------------------------------------------
# Errors as HTTP responses.


def error_response(error: BaseException) -> tuple[bytes, int, dict[str, str]]:
    """Returns the body, the status, and the headers that tell a client about an OncedError. It raises any other error.

    It hides problems between this service and its cluster, and logs them instead.
    """
    if not isinstance(error, OncedError):
        raise error
    if error.code == "unavailable" or error.final and error.code in ("unauthenticated", "forbidden"):
        if _should_log(error):
            logging.getLogger("onced").error("a request failed, because a call to the cluster did: %s", error)
        error = OncedError("unavailable", "the request cannot be processed now; send it again with the same key",
                           retry_after=error.retry_after or 1)
    headers, body = _problem_response(error)
    handler = _current.get()
    if isinstance(handler, Operation) and not handler.has_steps:  # It can have had an effect before the inner call.
        headers = [line for line in headers if line[0] != "onced-outcome"]
        handler.watch.statuses.add(error.status)
        handler.watch.last_error = error
    return body, error.status, dict(headers)


def _problem_response(error: OncedError, markers: Sequence[tuple[str, str]] = ()) -> tuple[list[tuple[str, str]], bytes]:
    """Returns an error as application/problem+json (RFC 9457). The first header is the content type."""
    problem = {"type": f"/problems/{error.code}", "title": error.title, "status": error.status,
               "detail": error.detail, "code": error.code, "retry": error.retry}
    headers = [("content-type", "application/problem+json"), ("cache-control", "no-store"), *markers]
    if error.retry_after:
        problem["retry_after"] = error.retry_after
        headers.append(("retry-after", str(error.retry_after)))
    if error.code == "unauthenticated":
        headers.append(("www-authenticate", "Bearer"))
    if error.code in ("request_in_progress", "outcome_unknown", "operation_pending") and not markers:
        headers.append(("onced-outcome", "unknown"))  # A gateway in front of this service must not store the error.
    if _is_guard_refusal(error) or isinstance(error, _GuardInside):
        headers.append(("onced-outcome", "not-executed"))  # The key must stay unused at such a gateway too.
    return headers, json.dumps(problem).encode()


# ----------------------------------------------------------------------------------------------------------------
# What the middleware does in all frameworks.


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


# ----------------------------------------------------------------------------------------------------------------
# Lets the requests of an event loop share a thread, because switching between threads would be their largest cost.
#
# The loop prepares the first try of a call, and puts it into a batch. The usual blocking code runs afterward, and finds
# that try in Operation._ahead. After a success, it has nothing to wait for, so it runs in the thread of the batch. The loop
# itself never calls the cluster, so a lease is renewed even if a handler blocks the loop during the reserve.

_MAX_LOOP_BYTES = 16 << 10  # A larger body would occupy the loop for too long.


def _suits_loop(middleware: _Middleware, size: int) -> bool:
    """The end of an operation waits for its steps, and a subclass of Client can change the calls."""
    return size <= _MAX_LOOP_BYTES and not middleware.policy.steps and type(middleware.client) is Client


async def _begin_async(middleware: _Middleware, route: _Route, request: Request, account: Any) -> Any:
    """Is like _Middleware.begin."""
    operation = first = None
    is_plain = account is None or type(account) in (str, int, UUID)  # The text of another one can need a query.
    if is_plain and _suits_loop(middleware, len(request.body)) and not request._no_order and not _current.get():
        with contextlib.suppress(OncedError):  # begin refuses the request.
            operation = middleware.prepare(route, request, account)
    # In an outage, a reserve has no time for a batch.
    if operation and not operation.client._down_until:
        fields = operation.client._reserve_fields(_tag=operation.tag, **operation.options)
        first = operation._ahead = _Member(operation.client, operation.key, "reserve", fields, **operation.target,
                                           wait=middleware._wait_of(request))
    return await _in_thread(middleware.begin, route, request, account, operation, if_canceled=_abandon, _after=first)


async def _end_async(middleware: _Middleware, operation: Operation, recorder: _Recorder, request: Request) -> Any:
    """Is like _Middleware.end."""
    ending = first = None
    if _suits_loop(middleware, recorder.size) and not operation.ended:
        ending = outcome, response, _ = middleware.ending(recorder, request)
        if outcome == "executed":
            operation.end(*ending)
            fields = {"token": operation.token, "response": response}
            first = operation._ahead = _Member(operation.client, operation.key, "complete", fields, **operation.target)
    return await _in_thread(middleware.end, operation, recorder, request, ending, _after=first)


# ----------------------------------------------------------------------------------------------------------------
# Renews the reservations that have become too old while their requests waited for the event loop.
#
# They take turns. If thousands were renewed at once, each would be too old again when the loop returns to it.

_MAX_CONFIRMING = 32
_turns = weakref.WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore]()


def _is_stale(operation: Any) -> bool:
    return isinstance(operation, Operation) and not operation.is_fresh()


async def _confirm_in_turn(middleware: _Middleware, operation: Any, request: Request) -> Any:
    """Is like _Middleware.confirm."""
    deadline = time.monotonic() + CALL_TIMEOUT
    turns = _turns.setdefault(asyncio.get_running_loop(), asyncio.Semaphore(_MAX_CONFIRMING))
    try:
        await turns.acquire()
    except asyncio.CancelledError:
        _in_background(_abandon, operation)
        raise
    try:
        while True:  # Even after a renewal in the background, confirm must restart the timeout.
            operation = await _in_thread(middleware.confirm, operation, request, deadline, if_canceled=_abandon)
            if not _is_stale(operation):
                return operation
    finally:
        turns.release()


# ----------------------------------------------------------------------------------------------------------------
# The middleware for ASGI, such as FastAPI and Starlette.


class ASGIMiddleware(_Middleware):
    __doc__ = _Middleware.__doc__

    def __init__(self, app, protect, **options):
        creator = sys._getframe(1)
        while creator.f_code.co_name == "__init__" and creator.f_locals.get("self") is self:  # of a subclass
            creator = creator.f_back
        # Starlette creates its middleware during the first event. A server takes an exception there to mean that the
        # application has no lifespan, and starts anyway.
        self.in_starlette = creator.f_code.co_name == "build_middleware_stack"
        self.invalid = None  # what is wrong with the options
        try:
            super().__init__(app, protect, **options)
        except ValueError as error:
            if not self.in_starlette:
                raise
            self.invalid = str(error)
            return
        self.running = set()  # the tasks of protected requests
        self._account_blocks = self.account and not inspect.iscoroutinefunction(self.account)

    async def __call__(self, scope, receive, send):
        if self.invalid:
            if scope["type"] == "lifespan":
                await send({"type": "lifespan.startup.failed", "message": self.invalid})
            raise ValueError(self.invalid)
        if scope["type"] == "lifespan":
            return await self.lifespan(scope, receive, send)
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        headers = [(name.decode("latin-1").lower(), value.decode("latin-1")) for name, value in scope["headers"]]
        raw_path = (scope.get("raw_path") or b"").decode("latin-1").partition("?")[0]
        root, path = scope.get("root_path", ""), scope["path"]
        path = path[len(root):] if path.startswith(root) else path  # Releases of servers and frameworks differ.
        query = scope.get("query_string", b"").decode("latin-1")
        request = Request(scope, headers, scope["method"], root, path, raw_path, query)
        route = self.route(request)
        if route is None:
            passage = _passage_of(self._patterns, request)
            return await (_pass_asgi(self.app, passage, scope, receive, send) if passage else self.app(scope, receive, send))
        if self.observes:
            return await _observe_asgi(self, _Observation(self, route, request), receive, send)

        body, more = bytearray(), True
        while more and len(body) <= self.max_request:
            message = await receive()
            if message["type"] == "http.disconnect":
                return
            body += message.get("body", b"")
            more = message.get("more_body", False)
        request.body = bytes(body)
        try:
            admitted = await self.admit_async(request)
        except OncedError as error:
            admitted = self.refuse(error, request=request)
        except _Unprotected:
            admitted = _Unprotected
        if admitted is _Unprotected:
            ahead = [{"type": "http.request", "body": request.body, "more_body": False}]
            return await self.app(scope, lambda: _awaited(ahead.pop() if ahead else receive()), send)
        # Other middleware can cancel this task if the client disconnects, so the operation has a task of its own.
        channel = _Channel()
        task = asyncio.ensure_future(self.protect(route, request, channel, admitted))
        self.running.add(task)
        task.add_done_callback(self.running.discard)
        task.add_done_callback(lambda _: channel.queue.put_nowait(None))
        try:
            await channel.forward(send)
        except (Exception, asyncio.CancelledError):
            await _outlast(task)  # A server that shuts down waits only for its own tasks.
            raise
        await task

    async def protect(self, route, request, channel, admitted=None):
        """Handles a protected request, and sends the response to the channel. admitted is its account, or a refusal."""
        threads = []
        if not self.policy.is_plain():
            _loop.set(asyncio.get_running_loop())
        _threads.set(threads)
        try:
            operation = admitted
            if not isinstance(admitted, _Reply):
                operation = await _begin_async(self, route, request, admitted)
            if _is_stale(operation):
                operation = await _confirm_in_turn(self, operation, request)
            if isinstance(operation, _Reply):
                await channel.send_reply(operation)
            else:
                await self.run(operation, request, channel)
        finally:
            if channel.replied:  # After its last request, uvicorn ends the process without waiting for threads.
                await _join(threads)

    async def admit_async(self, request: Request) -> Any:
        """Is like admit. Synchronous functions run in a thread."""
        if request._key_function and self.optional:
            await self.find_key_async(request)
        account = await _awaited(await _in_thread(self.identify, request) if self._account_blocks else self.identify(request))
        if request._key_function:
            name = self.check_account(account) if self.account else None
            if not self.optional:
                await self.find_key_async(request)
            self.pass_if_inside(request, name)
        if labeler := self.labeler_of(request, account):
            found = {}
            with labeler.calling():
                found = labeler.check(labeler.function and await _awaited(await _in_thread(labeler.function, request)))
            request.label_fields = labeler.fields(request, found)
            if labeler.pays:
                _loop.set(asyncio.get_running_loop())
                with labeler.finding_order():
                    order = await _awaited(await _in_thread(labeler.order_function, request))
                self._use_order(request, order)
        return account

    async def find_key_async(self, request: Request) -> None:
        with self.finding_key(request):
            self.use_key(request, await _awaited(await _in_thread(self.key, request)))

    async def run(self, operation, request, channel) -> None:
        """Performs steps 3 to 5, and waits for what the application does after its response."""
        recorder, ended = _Recorder(self.max_response, operation), asyncio.Event()
        finishing = None  # the task of steps 4 and 5, if they start before the application returns
        complete = False  # The application has ended its response.
        is_sent = False  # The client has the response, although it is not stored yet.
        messages = [{"type": "http.request", "body": request.body, "more_body": False}]

        async def receive():
            if messages:
                return messages.pop()
            await ended.wait()  # The handler does not learn that its client has disconnected, so that it continues.
            return {"type": "http.disconnect"}

        async def finish() -> None:
            await channel.send_reply(await _end_async(self, operation, recorder, request))

        async def finish_if_final() -> None:
            nonlocal finishing, is_sent
            if finishing or is_sent or not complete:
                return
            if operation.watch.is_final(recorder.status, recorder.headers):
                finishing = asyncio.ensure_future(finish())
                await asyncio.wait([finishing])
            elif operation.watch.in_background and recorder.outcome()[0] == "executed":
                # FastAPI commits only after the background tasks. The record waits for that, but the client does not.
                is_sent = operation.outlasts_timeout = True
                await channel.send_reply(recorder.reply(request))
                channel.disconnect()

        async def send(message):
            nonlocal complete
            if finishing:
                return
            if message["type"] == "http.response.start":
                recorder.start(message["status"], _decode_headers(message.get("headers", ())))
            elif message["type"] == "http.response.body":
                started = recorder.streaming
                data = recorder.write(message.get("body", b""))
                if recorder.streaming and not started:
                    await channel.put(_start_message(recorder.status, recorder.head(request)))
                if data:
                    await channel.put({"type": "http.response.body", "body": data, "more_body": True})
                if not message.get("more_body") and not complete:
                    complete = True
                    await finish_if_final()
                    ended.set()

        scope = request.context
        # A retry may not accept a compressed response.
        removed = b"idempotency-key", b"accept-encoding"
        scope["headers"] = [header for header in scope["headers"] if header[0].lower() not in removed]
        scope["headers"].append((b"idempotency-key", operation.key.encode()))
        # Some extensions send responses in ways that the recorder does not know.
        scope["extensions"] = {name: value for name, value in (scope.get("extensions") or {}).items()
                               if not name.startswith("http.response.")}
        _current.set(operation)
        operation.watch.before_background = finish_if_final
        _watch_route(scope, operation.watch, self.in_starlette)
        handler = asyncio.ensure_future(self.app(scope, receive, send))
        try:
            await asyncio.wait([handler], timeout=self.timeout)
            await asyncio.wait_for(handler, None if finishing or is_sent else 0)  # The timeout ends with the response.
        except BaseException as error:  # A server that shuts down can cancel the task.
            handler.cancel()
            ended.set()
            own = _own_error(operation, error)
            failure = RuntimeError(own) if is_sent else own  # The NotExecuted of a task must not release the key.
            await (finishing or _in_thread(operation.fail, failure))
            reply = None if finishing else self.refuse_stopped(recorder, request, error)
            if not reply:
                if own is error:
                    raise
                raise own from error
            return await channel.send_reply(reply)
        recorder.cut_short = not ended.is_set()
        await (finishing or finish())

    async def lifespan(self, scope, receive, send):
        """Passes the events of the server on. The server shuts down after the outcomes of all operations are recorded.

        If the application does not support these events, the middleware responds to them.
        """
        supported = False
        for poller in self.pollers:
            poller.open()  # A test can start an application again.
            poller.use()

        async def receive_event():
            nonlocal supported
            supported = True
            message = await receive()
            if message["type"] == "lifespan.shutdown":
                await self.shut_down()
            return message

        async def send_event(message):
            if message["type"] == "lifespan.startup.complete":  # The application can add routes until now.
                self._patterns.check(None)
            await send(message)

        try:
            await self.app(scope, receive_event, send_event)
        except Exception:
            if supported:
                raise
        if not supported:
            for event in "startup", "shutdown":
                await receive_event()
                await send({"type": f"lifespan.{event}.complete"})

    async def shut_down(self) -> None:
        """Ends the operations that are still running after the grace period of the server."""
        self.close()
        if self.running:
            await asyncio.wait(self.running, timeout=CALL_TIMEOUT)
        for task in self.running:
            task.cancel()
        threads = [thread for thread in threading.enumerate() if thread.name == "onced-background"]
        joining = asyncio.ensure_future(_join(threads))
        await asyncio.wait([joining, *self.running], timeout=CALL_TIMEOUT)
        joining.cancel()
        if self.observes:
            await _in_thread(_shared(self.observer).tally.close)


class _Channel:
    """Passes the response of an operation to the task of its client, as long as the client is connected."""

    def __init__(self):
        self.queue, self.sent = asyncio.Queue(), asyncio.Event()
        self.connected, self.replied = True, False

    async def put(self, message):
        if self.connected:
            self.sent.clear()
            self.queue.put_nowait(message)
            await self.sent.wait()

    async def forward(self, send: Callable) -> None:
        """Sends the messages to the client, until the queue contains None."""
        try:
            while (message := await self.queue.get()) is not None:
                await send(message)
                self.sent.set()
        finally:
            self.disconnect()

    def disconnect(self) -> None:
        self.connected = False
        self.sent.set()

    async def send_reply(self, reply: _Reply) -> None:
        for message in _messages_of(reply):
            await self.put(message)
        self.replied = True


def _start_message(status: int, headers: list) -> dict:
    encoded = [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers]
    return {"type": "http.response.start", "status": status, "headers": encoded}


def _messages_of(reply: _Reply) -> list[dict]:
    start = [] if reply.streamed else [_start_message(reply.status, reply.all_headers())]
    return [*start, {"type": "http.response.body", "body": reply.body, "more_body": False}]


async def _pass_asgi(app: Callable, passage: _Passage, scope: dict, receive: Callable, send: Callable) -> None:
    async def send_and_note(message: dict) -> None:
        passage.status = message.get("status", passage.status)
        await send(message)

    with passage.running():
        await app(scope, receive, send_and_note)


async def _observe_asgi(middleware: ASGIMiddleware, observation: _Observation, receive: Callable,
                        send: Callable) -> None:
    request, recorder, watch = observation.request, observation.recorder, observation.watch
    ahead: collections.deque = collections.deque()  # the messages that were read ahead, or the error instead
    gone = complete = has_parts = False

    async def read_body() -> bytes:
        body = bytearray()
        while len(body) <= middleware.max_request and (not ahead or ahead[-1].get("more_body")):
            try:
                ahead.append(await receive())
            except Exception as error:
                ahead.append(error)
                raise _incomplete_body() from error
            if ahead[-1]["type"] == "http.disconnect":
                raise _incomplete_body()
            body += ahead[-1].get("body", b"")
        return bytes(body)

    async def receive_again() -> dict:
        nonlocal gone
        message = ahead.popleft() if ahead else await receive()
        if isinstance(message, Exception):
            raise message
        gone = gone or message["type"] == "http.disconnect"
        return message

    async def finish_if_final() -> None:
        if complete and watch.is_final(recorder.status, recorder.headers):
            await _in_thread(observation.finish)

    async def tap(message: dict) -> None:
        nonlocal complete, has_parts
        if message["type"] == "http.response.start":
            message = {**message, "headers": list(message.get("headers", ()))}
            recorder.start(message["status"], _decode_headers(message["headers"]))
        elif message["type"] == "http.response.body" and not complete:
            recorder.copy(message.get("body", b""))
            complete = not message.get("more_body")
            has_parts = has_parts or not complete
            if complete and gone and (has_parts or recorder.status >= 400):  # The handler may have given up.
                observation.interrupt()
            await finish_if_final()
        await send(message)

    try:
        with observation.identifying():
            observation.check_key()
            length = request.header("Content-Length") or ""
            if length.isdecimal() and int(length) > middleware.max_request:
                raise _too_large(middleware.max_request)
            request.body = await read_body()
            observation.admit(await middleware.admit_async(request))
        if observation.checks_order:
            _loop.set(asyncio.get_running_loop())
        await _in_thread(observation.begin)
    except OncedError as error:
        for message in _messages_of(middleware.refuse(error, request=request)):
            await send(message)
        return
    except BaseException:
        observation.end("not-executed")
        raise
    if not observation.operation:
        return await middleware.app(request.context, receive_again, send)
    watch.before_background = watch.before_background or finish_if_final
    _watch_route(request.context, watch, middleware.in_starlette)
    with observation.running():
        await middleware.app(request.context, receive_again, tap)
    recorder.cut_short = not complete
    await _in_thread(observation.finish)


def _decode_headers(headers: Iterable) -> list[tuple[str, str]]:
    return [(bytes(name).decode("latin-1"), bytes(value).decode("latin-1")) for name, value in headers]


# ----------------------------------------------------------------------------------------------------------------
# Callers of a protected service.


def new_key() -> str:
    """Returns a new idempotency key. Create it before the first attempt, and store it with the order. If the order has
    an ID, use that instead."""
    return secrets.token_hex(16)


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self):
        return json.loads(self.body)


def send_once(request: urllib.request.Request, key: str, timeout: float | str = 40) -> Response:
    """Sends a request, and repeats it with the same key until its result is known.

        order = urllib.request.Request("https://shop.example/charge", json.dumps(data).encode(),
                                       {"Content-Type": "application/json"})
        response = onced.send_once(order, key="order-42")

    The response can be a rejection by the service, such as 402. If there is no final response, the function raises an
    OncedError, whose retry says what to do. timeout limits one attempt, and must be longer than the operation can take.
    """
    if request.get_method() in ("GET", "HEAD") or not isinstance(request.data, (bytes, type(None))):
        raise ValueError("send_once requires a method such as POST, and a body of type bytes")
    timeout = _seconds("timeout", timeout)
    request.add_header("Idempotency-Key", key)
    opener = urllib.request.build_opener(_Redirects)
    give_up_at = time.monotonic() + 2 * timeout + 60
    for attempt in itertools.count():
        response, cause, advice = None, None, Advice("same_key", repeat=True)
        try:
            try:
                reply = opener.open(request, timeout=timeout)
            except urllib.error.HTTPError as error:  # any status except 2xx
                reply = error
            with reply:
                response = Response(reply.status, reply.headers, reply.read())
            advice = advise(response.status, response.headers, response.body)
        except (OSError, http.client.HTTPException) as error:
            cause = error
        if advice.advice == "done":
            return response
        pause = advice.retry_after or min(2 ** attempt, 10) * random.uniform(0.5, 1)
        if not advice.repeat or time.monotonic() + pause > give_up_at:
            last = f"the last response had status {response.status}" if response else f"the last error was: {cause}"
            detail = f"the result is not known yet; try again later with the same key ({last})"
            raise OncedError(advice.code or "outcome_unknown", advice.detail or detail, retry=advice.advice) from cause
        time.sleep(pause)


@dataclass
class Advice:
    """What a caller does after a response."""

    advice: str  # "done", or a value of OncedError.retry
    repeat: bool = False  # whether to send the request again without asking anyone
    retry_after: int | None = None  # seconds to wait before that, if the response says it
    code: str | None = None
    detail: str | None = None


def advise(status: int, headers, body: bytes) -> Advice:
    """Returns what to do after a response. send_once uses it, and you can use it with other HTTP libraries."""
    retry_after = headers.get("Retry-After") or ""
    retry_after = int(retry_after) if re.fullmatch("[0-9]{1,9}", retry_after) else None  # It can be a date.
    problem = _json_object(body) if status >= 400 else {}
    for found in problem, problem.get("error"):  # In the contract "stripe", the error is a member.
        if isinstance(found, dict) and found.get("retry") in ("same_key", "stop", "fix"):
            return Advice(found["retry"], found["retry"] == "same_key", retry_after or found.get("retry_after"),
                          found.get("code"), found.get("detail") or found.get("message"))
    replayed = headers.get("Idempotency-Replayed") or headers.get("Idempotent-Replayed")
    if replayed == "true" or replayed and status < 500:
        return Advice("done")
    # Without the header, the response is not from onced. If it is not a temporary error of a proxy, it can be a login
    # page, or the route is not protected. Then every repetition would run the operation again.
    return Advice("same_key", status >= 500 or status == 429, retry_after)


class _Redirects(urllib.request.HTTPRedirectHandler):
    """Follows only redirects that ask for the same request at another URL of the same host."""

    http_error_308 = urllib.request.HTTPRedirectHandler.http_error_302

    def redirect_request(self, request, _body, status, _reason, _headers, url):
        old, new = urlsplit(request.full_url), urlsplit(url)
        if status in (307, 308) and old.hostname == new.hostname and new.scheme in (old.scheme, "https"):
            return urllib.request.Request(url, request.data, request.headers, method=request.get_method())
        return None


# ----------------------------------------------------------------------------------------------------------------
# The middleware for WSGI, such as Flask.


class WSGIMiddleware(_Middleware):
    __doc__ = _Middleware.__doc__

    def __call__(self, environ, start_response):
        root, path = (environ.get(name, "").encode("latin-1").decode("utf-8", "replace")
                      for name in ("SCRIPT_NAME", "PATH_INFO"))
        request = _request_of_environ(environ, environ, root, path)
        route = self.route(request)
        if route is None:
            passage = _passage_of(self._patterns, request)
            return _pass_wsgi(self.app, passage, environ, start_response) if passage else self.app(environ, start_response)
        if self.observes:
            return _observe_wsgi(self, _Observation(self, route, request), start_response)
        source = environ.get("wsgi.input")
        try:
            request.body = self.read_body(environ)
            account = self.admit(request)
        except OncedError as error:
            return [self.refuse(error, request=request).start_wsgi(start_response)]
        except _Unprotected:
            environ["wsgi.input"] = io.BytesIO(request.body) if request.body else source
        else:
            cleanup = contextlib.ExitStack()
            return _WSGIResponse(self.protect(route, request, start_response, cleanup, account), cleanup)
        return self.app(environ, start_response)

    def protect(self, route, request, start_response, cleanup, account=None):
        """Handles a protected request. This is a generator, so that it can send a large response in parts."""
        environ = request.context
        operation = self.begin(route, request, account)
        if isinstance(operation, _Reply):
            yield operation.start_wsgi(start_response)
            return

        environ.update({"wsgi.input": io.BytesIO(request.body), "CONTENT_LENGTH": str(len(request.body)),
                        "HTTP_IDEMPOTENCY_KEY": operation.key})
        for name in "HTTP_TRANSFER_ENCODING", "HTTP_ACCEPT_ENCODING":  # A retry may not accept a compressed response.
            environ.pop(name, None)
        recorder = _Recorder(self.max_response, operation)

        def start(status, headers, exc_info=None):
            if exc_info:
                operation.watch.note(exc_info[1])
            recorder.start(int(status[:3]), headers)

        connected = True
        try:
            with _running(operation):
                result = self.app(environ, start)
                if hasattr(result, "close"):
                    cleanup.callback(self.close_response, operation, result)
                for data in itertools.chain(result, [b""]):
                    streaming = recorder.streaming
                    data = recorder.write(data)
                    if recorder.streaming and not streaming:
                        start_response(_status_line(recorder.status), recorder.head(request))
                    if data and connected:
                        try:
                            yield data
                        except GeneratorExit:  # The client has disconnected, but the handler continues.
                            connected = False
                reply = self.end(operation, recorder, request)
        except Exception as error:
            reply = self.refuse_stopped(recorder, request, error)
            if not reply:
                raise
        if connected:
            yield reply.start_wsgi(start_response)

    def find_account(self, request: Request) -> Any:
        return self.call_with_body(self.identify, request)

    def call_with_body(self, function: Callable, request: Request) -> Any:
        request.context["wsgi.input"] = io.BytesIO(request.body)
        result = function(request)
        return asyncio.run(_awaited(result)) if inspect.isawaitable(result) else result

    def _run_lookup(self, call: Callable[[], Any], limit: float) -> Any:
        with _app_context(self.app):
            return super()._run_lookup(call, limit)

    def close_response(self, operation: Operation, result: Any) -> None:
        """Closes the application's response. After an exception, some servers would cut off the client's connection."""
        try:
            with _running(operation):
                result.close()
        except Exception:
            self.log.exception("closing a response failed; the outcome of its operation does not change")

    def read_body(self, environ) -> bytes:
        length = environ.get("CONTENT_LENGTH")
        if not length and not environ.get("wsgi.input_terminated"):
            return b""
        left = min(int(length or self.max_request + 1), self.max_request + 1)
        parts = []
        try:
            while left > 0:
                parts.append(environ["wsgi.input"].read(left))
                left -= len(parts[-1])
                if not parts[-1]:
                    break
        except Exception as error:  # Servers have their own types.
            raise _incomplete_body() from error
        if length and left > 0:
            raise _incomplete_body()
        return b"".join(parts)


def _app_context(app: Any) -> Any:
    """Returns a new context of the Flask application inside app, which can be other middleware, or one without an effect."""
    for _ in range(20):  # An object can refer to itself.
        app = getattr(app, "__self__", app)
        if hasattr(app, "app_context"):
            return app.app_context()
        app = next((getattr(app, name) for name in ("app", "wsgi_app", "application", "__wrapped__") if hasattr(app, name)), None)
    return contextlib.nullcontext()


class _WSGIResponse:
    """The parts of a response, and what has to run after the server has sent them."""

    def __init__(self, parts: Generator[bytes, None, None], cleanup: contextlib.ExitStack) -> None:
        self.parts, self.cleanup = parts, cleanup

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return next(self.parts)

    def close(self) -> None:
        with self.cleanup:
            self.parts.close()


def _request_of_environ(context, environ, root, path) -> Request:
    headers = [(name[5:].replace("_", "-").lower(), value)
               for name, value in environ.items() if name.startswith("HTTP_")]
    repeated: tuple = ()
    if environ.get("CONTENT_TYPE"):
        if "HTTP_CONTENT_TYPE" in environ:  # nginx sets both for uWSGI.
            repeated = (("content-type", environ["CONTENT_TYPE"]),)
        else:
            headers.append(("content-type", environ["CONTENT_TYPE"]))
    raw_path = (environ.get("RAW_URI") or environ.get("REQUEST_URI") or "").partition("?")[0]
    return Request(context, headers, environ["REQUEST_METHOD"], root, path, raw_path, environ.get("QUERY_STRING", ""),
                   repeated=repeated)


class _Rewindable(io.RawIOBase):
    """Reads a stream. After rewind, it returns the same data again, and then the same error or the rest."""

    def __init__(self, stream: Any) -> None:
        self.stream, self.head, self.rewound = stream, io.BytesIO(), False
        self.error: Exception | None = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self.head.read(len(buffer))
        if not data and self.error:
            raise self.error
        if not data:
            try:
                data = self.stream.read(len(buffer))
            except Exception as error:
                self.error = error
                raise
            if not self.rewound:
                self.head.write(data)
        buffer[:len(data)] = data
        return len(data)

    def rewind(self) -> Any:
        """Returns a stream that starts at the beginning."""
        if not self.head.tell() and not self.error:
            return self.stream
        self.head.seek(0)
        self.rewound = True
        return io.BufferedReader(self)


def _pass_wsgi(app: Callable, passage: _Passage, environ: dict, start_response: Callable) -> Iterable[bytes]:
    def start(status: str, *rest: Any, **named: Any) -> Any:
        passage.status = int(status[:3])
        return start_response(status, *rest, **named)

    def parts() -> Generator[bytes, None, None]:
        with passage.running():
            iterator = iter(result)
            first = list(itertools.islice(iterator, 1))
        yield from itertools.chain(first, iterator)

    with passage.running():
        result = app(environ, start)
    if passage.status or passage.is_protected:
        return result
    cleanup = contextlib.ExitStack()  # The application is a generator, and has not run yet.
    if hasattr(result, "close"):
        cleanup.callback(result.close)
    return _WSGIResponse(parts(), cleanup)


def _observe_wsgi(middleware: WSGIMiddleware, observation: _Observation, start_response: Callable) -> Iterable[bytes]:
    request, recorder = observation.request, observation.recorder
    environ = request.context
    source = environ["wsgi.input"] = _Rewindable(environ["wsgi.input"])
    try:
        with observation.identifying():
            observation.check_key()
            if int(environ.get("CONTENT_LENGTH") or 0) > middleware.max_request:
                raise _too_large(middleware.max_request)
            request.body = middleware.read_body(environ)
            observation.admit(middleware.admit(request))
        observation.begin()
    except OncedError as error:
        return [middleware.refuse(error, request=request).start_wsgi(start_response)]
    is_whole = 0 < len(request.body) <= middleware.max_request
    environ["wsgi.input"] = io.BytesIO(request.body) if is_whole else source.rewind()
    if not observation.operation:
        return middleware.app(environ, start_response)

    def start(status: str, headers: list, exc_info: Any = None) -> Callable[[bytes], Any]:
        if exc_info:
            observation.watch.note(exc_info[1])
        if recorder.size:
            observation.interrupt()
        else:
            recorder.start(int(status[:3]), headers)
        write = start_response(status, headers, *([exc_info] if exc_info else []))
        return lambda data: recorder.copy(data) or write(data)

    with observation.running():
        result = middleware.app(environ, start)
    if type(result) in (list, tuple):  # Servers compute the Content-Length of a list with one element.
        return type(result)(observation.tap(result))
    cleanup = contextlib.ExitStack()
    if hasattr(result, "close"):
        cleanup.callback(result.close)
    cleanup.callback(observation.interrupt)
    return _WSGIResponse(observation.tap(result), cleanup)


# ----------------------------------------------------------------------------------------------------------------
# The middleware for Django.


class DjangoMiddleware(_Middleware):
    """Makes the protected requests of a Django project happen once. Add this function to the end of MIDDLEWARE:

        def run_once(get_response):
            return onced.DjangoMiddleware(get_response, ["POST /charge"], account=lambda request: request.user.pk)

    The options are those of ASGIMiddleware, but account, key, labels, and order receive Django's request. For the last
    two, it has path_params.

    If account finds none for a view of REST framework, it is called again with the user that the view's
    authentication classes find. A streamed response is sent when it is complete, unless it is an event stream. With
    ASGI, Django 5 cancels the view if the client disconnects, and the outcome is then unknown.
    """

    _looks_up_in_thread = False  # Other middleware can have chosen a database or a schema for the thread of the request.

    def __init__(self, get_response, protect, *, account=None, **options):
        account = functools.partial(_django_account, account) if callable(account) else account
        super().__init__(get_response, protect, account=account, **options)

    def process_view(self, request, *_):
        request.onced_started = True  # Django has accepted the URL and the CSRF token, and now calls the view.

    def __call__(self, request):
        root = request.path[:len(request.path) - len(request.path_info)]
        found = _request_of_environ(request, request.META, root, request.path_info)
        route = self.route(found, *_without_format(request))
        if route is None:
            passage = _passage_of(self._patterns, found)
            return _pass_django(self.app, passage, request) if passage else self.app(request)
        if getattr(request, "resolver_match", None):  # The middleware decorates the view.
            self.process_view(request)
        if self.observes:
            return _observe_django(self, _Observation(self, route, found))
        _refuse_transaction("DjangoMiddleware", _atomic_database())
        try:
            found.body = self.read_body(request)
            operation = self.begin(route, found, self.admit(found))
        except OncedError as error:
            operation = self.refuse(error, request=found)
        except _Unprotected:
            operation = None
        if operation is None:
            return self.app(request)
        if isinstance(operation, _Reply):
            return self.respond(operation)

        if found.key:
            request.META["HTTP_IDEMPOTENCY_KEY"] = found.key
        recorder = _Recorder(self.max_response, operation)
        with _running(operation):
            response = self.call_view(request)
            self.start(recorder, request, response)
            # Django itself buffers an asynchronous iterator under WSGI, and any other under ASGI.
            can_stream = response.streaming and getattr(response, "is_async", False) == hasattr(request, "scope")
            if can_stream and recorder.has_events() and recorder.outcome(complete=False)[0] == "executed":
                return _DjangoEvents(self, recorder, found).attach(response)
            body = b"" if operation.stopped else b"".join(response)
            recorder.write_all(body)
            reply = self.end(operation, recorder, found)
        if (reply.status, reply.body) != (response.status_code, body):
            replacement = self.respond(reply)
            replacement._resource_closers += response._resource_closers
            return replacement
        if response.streaming:
            response.streaming_content = [body]
        del response["Onced-Outcome"]
        for name, value in reply.headers:
            if name.lower() != "set-cookie":  # The response has its cookies.
                response[name] = value
        return response

    def call_with_body(self, function: Callable, request: Request) -> Any:
        from asgiref.sync import async_to_sync
        if request.route.labeler:
            request.context.path_params = request.path_params
        result = function(request.context)
        result = async_to_sync(_awaited)(result) if inspect.isawaitable(result) else result
        if hasattr(request.context, "_body"):  # The function can have called read.
            request.context._stream = io.BytesIO(request.context._body)
        return result

    def _run_lookup(self, call: Callable[[], Any], limit: float) -> Any:
        from asgiref.sync import async_to_sync
        result = call()
        return async_to_sync(asyncio.wait_for)(_awaited(result), limit) if inspect.isawaitable(result) else result

    def start(self, recorder: _Recorder, request: Any, response: Any) -> None:
        cookies = [("Set-Cookie", cookie.OutputString()) for cookie in response.cookies.values()]
        recorder.start(response.status_code, [*response.items(), *cookies])
        # Django does not call process_view if a function in MIDDLEWARE wraps this object.
        watch = recorder.operation.watch
        watch.has_view = watch.has_view or hasattr(request, "onced_started")
        if 400 <= response.status_code < 500 and not watch.has_view and not watch.unwatched():
            recorder.headers.append(("onced-outcome", "not-executed"))

    def read_body(self, request: Any) -> bytes:
        from django.core.exceptions import RequestDataTooBig
        from django.http.request import RawPostDataException
        length = int(request.META.get("CONTENT_LENGTH") or 0)
        if length > self.max_request:
            raise _too_large(self.max_request)
        try:
            body = request.body
            received = len(body)
        except (RawPostDataException, RequestDataTooBig):  # Django keeps only the parsed form of such uploads.
            if request.content_type != "multipart/form-data" or not (request.POST or request.FILES):
                raise
            body, received = _django_form(request), getattr(request._stream, "_pos", length)
        if received < length:
            raise _incomplete_body()
        return body

    def call_view(self, request: Any) -> Any:
        """Hides Accept-Encoding from the view, because a retry may not accept a compressed response. Middleware that
        comes earlier in the list still compresses each response for its client."""
        accepted = request.META.pop("HTTP_ACCEPT_ENCODING", None)
        vars(request).pop("headers", None)  # a cached copy
        try:
            return self.app(request)
        finally:
            if accepted is not None:
                request.META["HTTP_ACCEPT_ENCODING"] = accepted
                vars(request).pop("headers", None)

    def respond(self, reply):
        from django.http import HttpResponse
        response = HttpResponse(reply.body, status=reply.status)
        del response["Content-Type"]
        cookies = [("Set-Cookie", value) for value in _values(reply.headers, "set-cookie")]
        for name, _ in reply.headers:
            if name.lower() != "set-cookie":
                response[name] = ", ".join(_values(reply.headers, name.lower()))
        if cookies:  # Django has one line for each header, and its cookies do not support all attributes.
            response.items = lambda: [*response.headers.items(), *cookies]
        return response


class _DjangoEvents:
    """Sends the events of a streaming response as they are produced. If the client leaves, the rest is still recorded."""

    def __init__(self, middleware: DjangoMiddleware, recorder: _Recorder, request: Request) -> None:
        self.recorder, self.operation = recorder, recorder.operation
        self.end = functools.partial(middleware.end, self.operation, recorder, request)
        self.log, self.request = middleware.log, request
        self.producer: tuple[_Channel, asyncio.Future] | None = None

    def attach(self, response: Any) -> Any:
        self.recorder.streaming = True
        self.source = response.streaming_content
        if not _passed_marks(self.request, self.recorder.status, self.recorder.headers):
            del response["Onced-Outcome"]
        response["Idempotency-Replayed"] = "false"
        if getattr(response, "is_async", False):
            from asgiref.sync import async_to_sync
            response.streaming_content, drain = self.relay_async(), async_to_sync(self.drain_async)
        else:
            response.streaming_content = parts = self.relay()
            drain = functools.partial(collections.deque, parts, 0)
        # This comes first, because a source that Django has closed ends like a complete one.
        response._resource_closers.insert(0, functools.partial(self.close, drain))
        return response

    def close(self, drain: Callable[[], Any]) -> None:
        try:
            drain()
        except Exception:
            self.log.exception("an event stream failed after its client had left")

    def relay(self) -> Iterator[bytes]:
        with _running(self.operation):
            yield from map(self.recorder.write, self.source)
            rest = self.end().body
        yield rest

    def produce(self) -> tuple[_Channel, asyncio.Future]:
        """Reads the source in a task of its own, because Django cancels that of the request after a disconnect."""
        async def run(channel: _Channel) -> None:
            _current.set(self.operation)
            try:
                async for data in self.source:
                    await channel.put(self.recorder.write(data))
                await channel.put((await _in_thread(self.end)).body)
            except BaseException as error:
                await _in_thread(self.operation.fail, _own_error(self.operation, error))
                raise
            finally:
                channel.queue.put_nowait(None)

        if not self.producer:
            channel = _Channel()
            self.producer = channel, asyncio.ensure_future(run(channel))
        return self.producer

    async def relay_async(self) -> AsyncIterator[bytes]:
        channel, task = self.produce()
        try:
            while (data := await channel.queue.get()) is not None:
                yield data
                channel.sent.set()
        finally:
            channel.disconnect()
        await asyncio.shield(task)

    async def drain_async(self) -> None:
        channel, task = self.produce()
        channel.disconnect()
        await asyncio.shield(task)


def _django_account(function: Callable, found: Request) -> Any:
    """Calls the account function for a request of Django.

    REST framework authenticates in the view, so request.user is still anonymous. Its user only counts if the function
    finds no account otherwise. A request whose account changed with an upgrade would run again.
    """
    from asgiref.sync import async_to_sync
    request = found.context

    def call(request: Any) -> Any:
        account = function(request)
        return async_to_sync(_awaited)(account) if inspect.isawaitable(account) else account

    try:
        account = call(request)
        if not _is_nobody(account):
            return account
    except AttributeError:  # The request has no user, or an anonymous one without the attribute.
        account = None
        if _rest_framework_view(request) is None:
            raise
    view = _rest_framework_view(request)
    if view is None:
        return account
    from rest_framework.exceptions import APIException
    try:
        user = view.initialize_request(view.request, *view.args, **view.kwargs).user  # sets view.request.user
    except APIException:
        return None
    return None if _is_nobody(user) else call(view.request)


def _rest_framework_view(request: Any) -> Any:
    """Returns a view of REST framework for a copy of the request, or None if the URL has no such view."""
    from django.urls import Resolver404, resolve
    try:
        function, args, kwargs = resolve(request.path_info, getattr(request, "urlconf", None))
    except Resolver404:
        return None
    if not _is_rest_framework(function):
        return None
    view = function.cls(**function.initkwargs)
    view.action_map = getattr(function, "actions", {})
    view.setup(copy.copy(request), *args, **kwargs)
    return view


def _without_format(request: Any) -> list[str]:
    """Returns ["/charge"] for /charge.json, if that is the suffix with which REST framework selects a format."""
    path, dot, suffix = request.path_info.rstrip("/").rpartition(".")
    view = _rest_framework_view(request) if dot and request.method not in ("GET", "HEAD") else None
    return [path] if view and view.get_format_suffix(**view.kwargs) == suffix else []


def _django_form(request: Any) -> bytes:
    """Returns a multipart body with the fields and files of a form that Django has parsed."""
    parts = []
    for name, values in request.POST.lists():
        parts += [f"name={json.dumps(name)}\r\n\r\n{value}".encode() for value in values]
    for name, files in request.FILES.lists():
        for file in files:
            head = f"name={json.dumps(name)}; filename={json.dumps(file.name)}\r\nContent-Type: {file.content_type}"
            position = file.tell()
            parts.append(f"{head}\r\n\r\n".encode() + b"".join(file.chunks()))
            file.seek(position)
    start = f"--{request.content_params['boundary']}".encode()
    return b"".join(b"%s\r\nContent-Disposition: form-data; %s\r\n" % (start, part) for part in parts) + start + b"--"


def _pass_django(app: Callable, passage: _Passage, request: Any) -> Any:
    with passage.running():
        response = app(request)
        passage.status = response.status_code
    return response


def _observe_django(middleware: DjangoMiddleware, observation: _Observation) -> Any:
    found = observation.request
    try:
        with observation.identifying():
            observation.check_key()
            found.body = middleware.read_body(found.context)
            observation.admit(middleware.admit(found))
        observation.begin()
    except OncedError as error:
        return middleware.respond(middleware.refuse(error, request=found))
    if not observation.operation:
        return middleware.app(found.context)
    with observation.running():
        response = middleware.app(found.context)
    middleware.start(observation.recorder, found.context, response)
    if response.streaming:
        tap = observation.tap_async if getattr(response, "is_async", False) else observation.tap
        response.streaming_content = tap(response.streaming_content)
        response._resource_closers.append(observation.interrupt)
    else:
        observation.recorder.copy(response.content)
        observation.finish()
    return response


# ----------------------------------------------------------------------------------------------------------------
# The guards of a client in memory. They follow section 3.16 of the specification.

_Record = dict[str, Any]

_GUARD_DETAILS = {  # by code; the later it comes, the less there is to wait for
    "guard_in_progress": "is still running. This one was not started. Send it again in a moment.",
    "guard_outcome_unknown": "may have taken effect. This one was not started.",
    "guard_already_done": "has already been processed. This one was not started. Do not send it again, even with a new key.",
}


def _subject_of(fields: _Record) -> _Record:
    """Returns the labels and guards of a reserve or a record."""
    return {"labels": fields["labels"], **_guards_in(fields)} if "labels" in fields else {}


def _guard_counts(record: _Record, guard: _Record, other: _Record) -> bool:
    """Reports whether another record has the same guard for the same value."""
    return any(theirs["name"] == guard["name"] and other["labels"][theirs["label"]] == record["labels"][guard["label"]]
               and (other["tenant"] == record["tenant"] or guard["across_accounts"] and theirs["across_accounts"])
               for theirs in _guards_in(other).values())


def _contradicts(record: _Record, fields: _Record) -> bool:
    """Reports whether a reserve has a guard of its record, but for another value."""
    return any(old["name"] == new["name"] and record["labels"][old["label"]] != fields["labels"][new["label"]]
               for old in _guards_in(record).values() for new in _guards_in(fields).values())


def _goes_on(record: _Record) -> bool:
    """Reports whether an operation is running, or will be resumed."""
    return bool(record["state"] == "in_progress" or "operation" in record and not record["operation"].get("stopped"))


def _blocks(record: _Record) -> bool:
    if record["state"] == "completed":
        is_success = "once_per" in record or "pays" in record and record.get("order_status") != "failed"
        return is_success and not record.get("declined")
    return bool(_guards_in(record)) or "pays" in record


def _guard_refusal(new: _Record, others: Iterable[_Record], is_idle: Callable[[_Record], bool]) -> OncedError | None:
    """Returns the error with which the guards of a new record refuse it, or None."""
    obstacles = []
    for other in others:
        for option, guard in _guards_in(new).items():
            if not _guard_counts(new, guard, other) or other.get("declined") or is_idle(other):
                continue
            if other["state"] != "completed":
                obstacles.append(("guard_outcome_unknown" if not _goes_on(other) else "guard_in_progress", guard, other))
            elif option == "once_per":
                obstacles.append(("guard_already_done", guard, other))
    if not obstacles:
        return None
    code, guard, other = max(obstacles, key=lambda obstacle: list(_GUARD_DETAILS).index(obstacle[0]))
    can_change = "operation" not in other and ("lookup" in other or other["resumable"] or other["on_lapse"] == "retry")
    stops = code == "guard_already_done" or code == "guard_outcome_unknown" and not can_change
    return _guard_error(code, guard["label"], stops)


def _guard_error(code: str, label: str, stops: bool) -> OncedError:
    return OncedError(code, f"Another request for the same {label} {_GUARD_DETAILS[code]}",
                      retry="stop" if stops else "same_key", retry_after=None if stops else 1)


# ----------------------------------------------------------------------------------------------------------------
# The orders of a client in memory. They follow section 3.19 of the specification, without its time limits.


def _order_id(record: _Record) -> tuple[str, ...]:
    """Returns the name and the parts of the order of a reserve or a record, or () if it has none."""
    return (record["pays"]["name"], *record["pays"]["order"]) if "pays" in record else ()


def _undid_steps(record: _Record) -> bool:
    """Reports whether the response of an operation frees its order, although its steps had an effect."""
    response = record["response"]
    return "canceled" in record or ("pays" in record and not record["ran_before"] and _declines(response)
                                    and bool(_marks(response["headers"]) or record["pays"]["proof"]))


def _judge_order(status: str, proof: bool, members: list[_Record]) -> tuple[list[_Record], OncedError | None]:
    """Returns the records of an order that an answer settles, and the refusal of the attempt, if any."""
    if status not in ("paid", "unpaid", "failed") or any(_goes_on(member) for member in members):
        return [], _guard_error("guard_in_progress", "order", stops=False)
    unknown = [member for member in members if member["state"] == "unknown" and not member["resumable"]]
    done = [member for member in members if member["state"] == "completed"]
    if status == "paid":
        return unknown, _guard_error("guard_already_done", "order", stops=True)
    settled = [member for member in unknown + (done if status == "failed" else []) if proof and member["pays"]["proof"]]
    if any(member not in settled for member in done):
        return settled, _guard_error("guard_already_done", "order", stops=True)
    stops = any("operation" in member for member in members)
    return settled, _guard_error("guard_outcome_unknown", "order", stops) if len(settled) < len(members) else None


# ----------------------------------------------------------------------------------------------------------------
# Clients for unit tests, which keep their records in memory.

_NEVER = "2999-01-01T00:00:00.000Z"


class MemoryClient(Client):
    """A Client for unit tests that needs no cluster. Pass it as the client of a middleware, or call once.

    It has no clock: nothing expires, a duplicate does not wait, "not found" and "unpaid" count at once, and nothing
    runs in the background. on_unknown is called before the call or the request ends.
    """

    _in_memory = True

    def __init__(self, *, log: logging.Logger | None = None,
                 on_unknown: Callable[[UnknownOutcome], Any] | None = None) -> None:
        super().__init__("http://memory.invalid", "", log=log, cluster_id=secrets.token_hex(16), on_unknown=on_unknown)
        self._table, self._pollers = _MemoryTable(), []

    def stage_unknown(self, key: str, *, account: Any = None, scope: str = "", step: str | None = None) -> None:
        """Makes the next request with a key, or one step of it, find that an earlier attempt may have happened."""
        with self._table.lock:
            self._table.staged.add((_memory_tenant(account), scope, key, step))

    def resume(self) -> None:
        """Runs each unfinished named operation once, as the background of a real client would."""
        for context, attempt in self._resumes(None):
            context.run(attempt.run)

    def _resumes(self, loop: asyncio.AbstractEventLoop | None) -> Iterator[tuple[contextvars.Context, _Attempt]]:
        named = {(poller.name, poller.scope): poller for poller in self._pollers
                 if isinstance(poller, _Registration) and poller.resumes is not False}
        for record in list(self._table.records.values()):
            call, context = record.get("operation", {}), contextvars.Context()
            registered = named.get((call.get("name"), record["scope"]))
            if registered and (attempt := context.run(registered.follow_offer, {**record, **call}, loop)):
                yield context, attempt

    def _call(self, method: str, path: str, fields: Any, member: str, *, account: Any = None, **_: Any) -> dict[str, Any]:
        url = urlsplit(path)
        query, names = dict(parse_qsl(url.query)), [unquote(name) for name in url.path.split("/")[3:]]
        tenant, scope, table = _memory_tenant(account, self.log), query.get("scope", ""), self._table
        with table.lock:
            if not names:  # a report, or the list of stored redirects
                return {"records": [{"key": key} for (*place, key), record in sorted(table.records.items())
                                    if place == [tenant, scope] and record["state"] == query.get("state")
                                    and key.startswith(query["prefix"])]}
            if not re.fullmatch("[ -~]{1,255}", names[0]):
                raise OncedError("idempotency_key_invalid", "expected a key with 1 to 255 printable ASCII characters")
            call = getattr(table, names[1] if len(names) > 1 else "get")
            result: dict[str, Any] = call((tenant, scope, names[0]), copy.deepcopy(fields))
            return copy.deepcopy(result)


class AsyncMemoryClient(AsyncClient):
    """The same as MemoryClient for asyncio."""

    def __init__(self, *, log: logging.Logger | None = None,
                 on_unknown: Callable[[UnknownOutcome], Any] | None = None) -> None:
        self._client = memory = MemoryClient(log=log, on_unknown=on_unknown)
        self.stage_unknown, self._resumes = memory.stage_unknown, memory._resumes

    async def resume(self) -> None:
        """Is like MemoryClient.resume."""
        for context, attempt in self._resumes(asyncio.get_running_loop()):
            await context.run(asyncio.ensure_future, attempt.run_async())


def _memory_tenant(account: Any, log: Any = None) -> str:
    return "default" if account is None else tenant_of(_account_name(account, log))


def _step_seed(tenant: str, scope: str, key: str, fingerprint: str) -> str:
    return hashlib.sha256(f"onced step v1\n{tenant}\n{scope}\n{key}\n{fingerprint}".encode()).hexdigest()


_ID = tuple[str, str, str]  # the tenant, the scope, and the key


class _MemoryTable:
    """The records of a MemoryClient. Each public method is a call of the API."""

    def __init__(self) -> None:
        self.lock, self.tokens = threading.Lock(), itertools.count(1)
        self.records: dict[_ID, dict[str, Any]] = {}
        self.staged: set[tuple[str, str, str, str | None]] = set()  # IDs with the name of a step
        self.questions: dict[_ID, int] = {}  # the token of the running lookup, or 0 after one that settled nothing
        self.orders: dict[tuple[str, ...], _ID] = {}  # the key for which an order is being looked up

    def reserve(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        step, resumes = fields.get("step"), bool(fields.get("steps") or fields.get("on_lapse") == "retry")
        parent = (place[0], step["scope"], step["key"]) if step else place
        if step and self._held(parent, step["token"])["state"] != "in_progress":
            raise OncedError("stale_token", "the attempt of the step's operation has ended")
        if step and step["name"] in self.records[parent]["skipped"]:
            raise OncedError("step_not_executed", "the operation has continued without the step")
        call, payment = fields.get("operation"), step and fields.pop("pays", None)
        if call and "resume" in call:
            return self._resume(place, self._held(place, call["resume"]), offered=True)
        if call:
            fields["fingerprint"] = json.dumps([call["name"], json.loads(call["input"])], sort_keys=True)
        if self._unstage(parent, step and step["name"]):
            self.records[place] = {**self._new(place, fields), "state": "unknown", "unknown_reason": "staged by a test"}
            self._add_step(parent, step)
        record, order = self.records.get(place), _order_id(fields)
        if order and "token" in fields["pays"].get("answer", ()):
            self.orders.pop(order, None)
        if record and (record["fingerprint"] != fields["fingerprint"] or _contradicts(record, fields)
                       or order and _order_id(record) not in ((), order)):
            raise self._refusal("idempotency_conflict", record)
        if record and record.get("order_status") == "paid":
            raise _guard_error("guard_already_done", "order", stops=True)
        if record and "operation" in record:
            return self._resume(place, record)
        if record and step and resumes and record.get("response", {}).get("body_omitted"):
            record.update(state="unknown", on_lapse="retry")
        if record and record["state"] == "completed":
            return {"replayed": True, "response": record["response"], "expires_at": _NEVER}
        if record and (record["state"] == "in_progress" or self.questions.get(place)):
            raise self._refusal("request_in_progress", record)
        asks_by_key = "lookup" in fields and place not in self.questions
        if order and not (record and (asks_by_key or self._may_have_had_effect(record))):
            if question := self._pass_order(place, fields):
                return {"replayed": False, "question": question}
            record = self.records.get(place)
        if record and not (record["on_lapse"] == "retry" or record["resumable"] and resumes):
            if "lookup" not in fields or self.questions.pop(place, None) == 0:
                raise self._refusal("outcome_unknown", record)
            self.questions[place] = token = next(self.tokens)
            return {"replayed": False, "question": {"scope": place[1], "key": place[2], "token": token, "within": "10s",
                                                    "attempt": record["attempt"], "request": fields.get("request", "")}}
        if step:
            # A step that may be repeated must not keep a retry from the lookup of a later one.
            has_begun = "operation" in self.records[parent] and step["name"] in self.records[parent]["steps"]
            self._check_steps(parent, ["unknown"], except_lookups=bool(record) or has_begun)
            if payment and (question := self._pass_payment(parent, place, step, payment.get("answer", {}).get("status"))):
                return {"replayed": False, "question": question}
            self.records[parent]["skipped"] += self.records[parent]["released"]
            self._add_step(parent, step)
        new = self._new(place, fields)
        if record:
            new.update(attempt=record["attempt"] + 1, steps=record["steps"], skipped=record["skipped"],
                       ran_before=record["ran_before"] or not record["resumable"])
        self._pass_guards(record, new, bool(fields.get("observe_guards")))
        self.records[place] = new
        return {**new, "replayed": False, "step_seed": _step_seed(*place, new["fingerprint"])}

    def renew(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        return self._held(place, fields["token"])

    def complete(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        record = self._held(place, fields["token"])
        if "response" in fields:
            self._check_steps(place, ["unknown", "in_progress"])
            self._finish(record, fields["response"])
        else:
            record.update(state="unknown", unknown_reason=fields.get("reason", ""))
            if "operation" in record:  # It never stops with the reason "code", which takes time.
                try:
                    self._check_steps(place, ["unknown"], except_lookups=True)
                except OncedError:
                    record["operation"]["stopped"] = "step"
        return record

    def release(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        record = self._held(place, fields["token"]) if place in self.records else None
        if record and (record["steps"] or record["on_lapse"] == "retry" and record["attempt"] > 1
                       or record.get("offered") and "replaced" not in record):
            record["state"] = "unknown"
        elif record:
            del self.records[place]
            if step := record.get("step"):
                self.records[place[0], step["scope"], step["key"]]["released"].append(step["name"])
        return {"key": place[2]}

    def answer(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        del self.questions[place]
        if fields["outcome"] == "executed":
            self._finish(self.records[place], fields["response"])
        elif fields["outcome"] == "not_executed":
            del self.records[place]
        else:
            self.questions[place] = 0
        return {}

    def get(self, place: _ID, _: None) -> dict[str, Any]:
        if place not in self.records:
            raise OncedError("key_not_found", "the key has no record")
        return {**self.records[place], "blocks": True} if _blocks(self.records[place]) else self.records[place]

    def _new(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any]:
        return {"tenant": place[0], "scope": place[1], "key": place[2], "state": "in_progress", "attempt": 1,
                "token": next(self.tokens), "lease_expires_at": _NEVER, "on_lapse": "hold", "steps": [],
                "resumable": bool(fields.get("steps")), "released": [], "skipped": [], "ran_before": False,
                **_subject_of(fields),
                **{name: fields[name] for name in ("fingerprint", "owner", "on_lapse", "lookup", "step", "pays", "would_refuse",
                                                   "operation") if name in fields}}

    def _resume(self, place: _ID, record: dict[str, Any], offered: bool = False) -> dict[str, Any]:
        if record["state"] == "in_progress" or "stopped" in record["operation"]:
            raise _pending_error("stopped" in record["operation"])
        record.update(state="in_progress", attempt=record["attempt"] + 1, token=next(self.tokens), released=[], offered=offered)
        return {**record, "replayed": False, "step_seed": _step_seed(*place, record["fingerprint"])}

    def _pass_payment(self, parent: _ID, place: _ID, step: dict[str, Any], status: str | None) -> dict[str, Any] | None:
        """Is like _pass_order, for the step that pays."""
        record = self.records[parent]
        if (first := self.records.get(record.get("payment", place))) and not first.get("declined"):
            raise OncedError("invalid_request", "another step has already paid the order", retry="stop")
        if record["attempt"] > 1:
            if status == "paid" or record.keys() & {"canceled", "replaced"}:
                record["canceled"] = True
                self._add_step(parent, step)
                raise OncedError("payment_canceled", "The order was paid or requested again. This request has charged nothing.")
            if not status:
                return {"order": True, "token": record["token"], "within": "10s"}
            if status not in ("unpaid", "failed"):
                raise _guard_error("guard_in_progress", "order", stops=False)
        record["payment"] = place
        return None

    def _pass_order(self, place: _ID, fields: dict[str, Any]) -> dict[str, Any] | None:
        """Returns a question about the order of a reserve, or applies its answer and raises the refusal, if any."""
        order, status = _order_id(fields), fields["pays"].pop("answer", {}).get("status")
        members = [other for other in self.records.values() if _order_id(other) == order and not other.get("declined")
                   and other.get("order_status") != "failed" and not self._is_idle(other)]
        settled, refusal = _judge_order(status or "unpaid", fields["pays"]["proof"], members)
        if fields.get("observe_guards"):
            fields.update({"would_refuse": refusal.code} if refusal else {})
            return None
        for member in members:
            member.update({"replaced": True} if "operation" in member else {})
        if not status:
            if order in self.orders or refusal and refusal.code == "guard_in_progress":
                raise (OncedError("request_in_progress", "the order is being looked up") if self.orders.get(order) == place
                       else _guard_error("guard_in_progress", "order", stops=False))
            self.orders[order] = place
            return {"order": True, "token": next(self.tokens), "within": "10s"}
        self.questions.pop(place, None)
        for member in settled:
            if status == "paid":
                member.update(state="completed", order_status="paid")
            elif member.get("order_status") == "paid":  # It keeps that status, because it has no response to replay.
                member["declined"] = True
            elif member["state"] == "completed":
                member["order_status"] = "failed"
            else:
                del self.records[member["tenant"], member["scope"], member["key"]]
        if refusal and refusal.code != "guard_already_done" and self.records.get(place) in members:
            raise self._refusal("outcome_unknown", self.records[place])
        if refusal:
            raise refusal
        return None

    def _pass_guards(self, old: dict[str, Any] | None, new: dict[str, Any], observes: bool) -> None:
        """Raises the refusal of a guard. An operation that may have had an effect can always continue under its guards."""
        if old and (_guards_in(old) or "labels" not in new):
            for name in _subject_of(new):
                del new[name]
            new.update(_subject_of(old))
            if self._may_have_had_effect(new):
                return
        others = (other for other in self.records.values() if other is not old) if _guards_in(new) else ()
        if refusal := _guard_refusal(new, others, self._is_idle):
            if not observes:
                raise refusal
            new["would_refuse"] = refusal.code

    def _finish(self, record: dict[str, Any], response: dict[str, Any]) -> None:
        record.update(state="completed", response={"headers": [], **response}, expires_at=_NEVER)
        record.pop("operation", None)
        if record.keys() & {"labels", "step", "pays"} and _declines(record["response"]) and not self._may_have_had_effect(record):
            record["declined"] = True
        elif _undid_steps(record):
            record["order_status"] = "failed"

    def _may_have_had_effect(self, record: dict[str, Any]) -> bool:
        """Reports whether an earlier attempt or a step of an operation may have had an effect."""
        seed = _step_seed(record["tenant"], record["scope"], record["key"], record["fingerprint"])
        steps = (self.records.get((record["tenant"], _STEP_SCOPE, _step_key(seed, name))) for name in record["steps"])
        return record["ran_before"] or any(step and not step.get("declined") for step in steps)

    def _is_idle(self, record: dict[str, Any]) -> bool:
        """Reports whether an operation with steps has stopped before it had any effect."""
        return (record["resumable"] and record["state"] == "unknown" and "operation" not in record
                and not self._may_have_had_effect(record))

    def _unstage(self, place: _ID, step: str | None) -> bool:
        """Reports whether an unknown outcome is staged, and removes it. A middleware can have extended the scope."""
        tenant, scope, key = place
        found = self.staged & {(tenant, name, key, step) for name in (scope, scope.removesuffix(_FUNCTION_SCOPE).rstrip())}
        self.staged -= found
        return bool(found)

    def _held(self, place: _ID, token: int) -> dict[str, Any]:
        record = self.records.get(place)
        if not record or record["token"] != token:
            raise OncedError("stale_token", "the token is not that of the current attempt")
        if record["state"] == "completed":
            raise self._refusal("already_completed", record)
        return record

    def _add_step(self, parent: _ID, step: dict[str, Any] | None) -> None:
        if step and step["name"] not in (names := self.records[parent]["steps"]):
            if len(names) == 64:
                raise OncedError("invalid_request", "an operation can have at most 64 steps", retry="stop")
            names.append(step["name"])

    def _check_steps(self, place: _ID, states: list[str], except_lookups: bool = False) -> None:
        """Raises an error if a step that must not run twice has one of the states."""
        seed = _step_seed(*place, self.records[place]["fingerprint"])
        for name in self.records[place]["steps"]:
            step = self.records.get((place[0], _STEP_SCOPE, _step_key(seed, name)))
            if step and step["on_lapse"] == "hold" and step["state"] in states and not (except_lookups and "lookup" in step):
                error = self._refusal("outcome_unknown" if step["state"] == "unknown" else "request_in_progress", step)
                raise OncedError(error.code, f"the step {name!r} is in the state {step['state']}", retry=error.retry)

    def _refusal(self, code: str, record: dict[str, Any]) -> OncedError:
        stays_unknown = code == "outcome_unknown" and "lookup" not in record and "pays" not in record
        return OncedError(code, f"the key has a record in the state {record['state']}", retry="stop" if stays_unknown else None,
                          record={name: copy.deepcopy(value) for name, value in record.items() if name != "response"})

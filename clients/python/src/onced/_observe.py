"""Observing.

With mode="observe", every request reaches its handler, and every response its client, as without the middleware.
Steps 2 and 4 run in threads beside the handler. The results are counted, and reported to the cluster.

mode="emergency" has one difference: a request with pays runs only if the lookup of its order allows it.
"""

from __future__ import annotations

import atexit
import collections
import contextlib
import os
import threading
import time
from collections.abc import AsyncIterator, Generator, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from ._background import _in_background, _shared
from ._client import Client
from ._errors import OncedError, _Unprotected, _order_is_paid
from ._greenlets import _await_green
from ._hooks import _Watch, _current, _install_hooks
from ._keys import parse_key
from ._limits import CALL_TIMEOUT, RECORD_TIMEOUT
from ._lookups import _lookup_time
from ._operation import Operation, _ending_after
from ._recorder import _Recorder
from ._reports import _MAX_ENTRIES, _REPORT_INTERVAL, _REPORT_TIMEOUT
from ._request import Request
from ._responses import _values
from ._routes import _Route
from ._transport import _shorten
from ._workers import _in_thread

if TYPE_CHECKING:
    from ._middleware import _Middleware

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

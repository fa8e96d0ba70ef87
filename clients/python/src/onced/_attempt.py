"""One attempt of a named operation (section 3.20 of the specification).

It ends when its function does, or when the watchdog gives it up. Whichever is first sets the outcome, and reports it.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import json
import math
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from ._background import _awaited, _in_background
from ._declines import _MARK, _declines, _mark_if_declined
from ._errors import OncedError
from ._forks import _freed_in_children
from ._greenlets import _await_future
from ._hooks import _current
from ._limits import CALL_TIMEOUT, RECORD_TIMEOUT
from ._nesting import _is_nested
from ._operation import Operation
from ._responses import _decode_response, _encode_response
from ._results import _store_result, _stored_result
from ._signal import Signal
from ._steps import _OperationWithSteps, _StepOperation, _fails_again
from ._transactions import _close_django_connections
from ._transport import _json_object, _shorten
from ._workers import _in_thread

if TYPE_CHECKING:
    from ._named import _Registration
    from ._policy import _Policy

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

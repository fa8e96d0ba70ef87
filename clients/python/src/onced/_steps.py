"""Operations with steps.

A retry runs the handler again. Each step is a record of its own, so a finished one returns its stored result. If a step
may have happened, or the cluster refuses it, the operation is stopped: no other step starts, and nothing that the
handler returns is stored or sent.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import inspect
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from uuid import UUID

from ._background import _shared
from ._callbacks import _loop, _running_loop
from ._enums import _text_for
from ._errors import NotExecuted, OncedError, _is_guard_refusal
from ._forks import _freed_in_children
from ._greenlets import _GreenCondition
from ._limits import CALL_TIMEOUT
from ._lookups import Question, _Finder, _check_name, _encode_found_step, _lookup_time
from ._nesting import _NotingError
from ._notices import _Notices
from ._once import _check_function, _run, _run_async
from ._operation import LOST, Operation, _abandon
from ._responses import _decode_response, _values
from ._results import _stored_result
from ._settling import _SettlingOperation
from ._signal import Signal
from ._transactions import _atomic_database, _atomic_database_async, _refuse_transaction
from ._workers import _in_thread

if TYPE_CHECKING:
    from ._policy import _Policy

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

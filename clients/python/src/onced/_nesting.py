"""An error speaks only for its own operation.

A NotExecuted or an OncedError that leaves an inner call says nothing about what the code around it has done before. Two
things reveal where it comes from: the context, and the time at which it has left its call. A thread or a queue can lose
the context. The time proves less for an error that is older than its call, because unrelated calls can share a constant.
"""

from __future__ import annotations

import contextvars
import os
import threading
import weakref
from typing import Any

from ._errors import NotExecuted, OncedError, _created, _is_guard_refusal, _ticks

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

"""Waits for the attempts of a named operation that is being closed.

It polls, so that the same code serves threads, event loops, and signal handlers.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import time
import weakref
from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

from ._background import _shared

if TYPE_CHECKING:
    from ._attempt import _Attempt
    from ._named import _Registration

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

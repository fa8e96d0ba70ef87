"""Runs blocking functions for an event loop, so that the calls to the cluster continue while the loop is blocked."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import contextvars
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ._background import _in_background, _shared
from ._batches import _Member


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

"""Calls to lookups and to on_unknown, which can be synchronous or asynchronous.

An asynchronous function runs in the event loop of the application, because its connections belong to that loop. If the
application has none, the function gets a loop of its own.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import Any

from ._background import _awaited
from ._greenlets import _await_future
from ._hosts import _run_in_thread
from ._transactions import _close_django_connections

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

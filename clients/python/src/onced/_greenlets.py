"""Support for gevent and eventlet, which can patch the standard library at any time, and only in part.

If they leave out threads, as grequests does, all locks are real. A greenlet that waits for one stops all others in its
thread, including the one that it waits for. So a caller that waits for other code must do so with _await_green.
"""

from __future__ import annotations

import math
import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait as wait_for_all
from typing import Any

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

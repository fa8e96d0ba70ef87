"""Long-lived threads for short work, under gevent or eventlet with real threads.

There, a thread gets an event loop as soon as it sleeps or uses a socket. The files of that loop stay open after the thread
has ended, and destroying it would break the sockets that remain in pools. So the loops are reused instead.
"""

from __future__ import annotations

import collections
import contextvars
import functools
import os
import threading
from collections.abc import Callable
from typing import Any

from ._greenlets import _locks_block_greenlets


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

"""Threads."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import contextvars
import heapq
import inspect
import itertools
import os
import sys
import threading
import time
import weakref
from typing import Any

from ._hosts import _run_in_thread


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

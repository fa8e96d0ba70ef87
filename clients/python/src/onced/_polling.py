"""Polling for lookups and resumes, which end the operations that no client retries."""

from __future__ import annotations

import contextlib
import functools
import logging
import os
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from ._background import _shared
from ._callbacks import _Callbacks, _running_loop
from ._durations import _seconds
from ._forks import _follow_forks, _is_preloading, _may_be_supervisor
from ._hosts import _run_in_thread
from ._limits import CALL_TIMEOUT
from ._lookups import Question, _Finder, _check_name
from ._reloads import _Origin

if TYPE_CHECKING:
    from ._client import Client

_FIRST_POLL = 1  # seconds in which the application can finish its start
_IMPORT_PATIENCE = 10  # seconds for that while it is importing; a program can also do all its work in an import

_SomePolling = TypeVar("_SomePolling", bound="_Polling")

_pollers: list[_Polling] = []  # those that are open; a forked process inherits them


class Lookup:
    """A lookup that also runs in the background. Client.lookup returns it, for the option lookup of once."""

    def __init__(self, poller: _Poller) -> None:
        self._poller = poller

    def close(self) -> None:
        """Stops the lookups in the background, and frees the name."""
        self._poller.close()


class _Polling:
    """A function with a name. It fetches the questions for that name from the cluster."""

    kind: str  # Each kind has its own names.
    slots: int  # questions that are answered at the same time
    max_pause: int  # seconds after repeated errors
    poll_fields: dict[str, Any] = {}
    client: Client
    function: Callable[..., Any]
    resumes: bool | None = None  # whether it polls; by default, it does unless the process is a supervisor
    successor: Any = None  # what a reload has replaced it with

    def latest(self: _SomePolling) -> _SomePolling:
        while self.successor:
            self = self.successor
        return self

    def answer(self, asked: dict[str, Any]) -> None:
        """Handles a question, in a thread that occupies a slot."""
        raise NotImplementedError

    def is_like(self, twin: Any) -> bool:
        return _same_function(twin.function, self.function)

    def register(self, name: str, scope: str, origin: _Origin) -> None:
        _check_name(f"the name of the {self.kind}", name)
        self.name, self.scope, self.origin, self.loop = name, scope, origin, _running_loop()
        self.turn: tuple[int, object] | None = None  # the process of the thread that may poll, and its ticket
        self.closed = True
        self.open()

    def open(self) -> None:
        """Claims the name, and starts to poll."""
        with _shared(_pollers_lock):
            if self.successor:
                return self.latest().open()
            if not self.closed:
                return
            for twin in self.twins():
                if not self.origin.is_reload_of(twin.origin) and not self.is_like(twin):
                    raise ValueError(f"another {self.kind} has the name {self.name!r} and the scope {self.scope!r}, and "
                                     "would get the keys of this one; choose another name, or close the first")
            for twin in self.twins():
                if twin.client.token != self.client.token:
                    continue
                if self.origin.is_reload_of(twin.origin):
                    twin.unregister()
                    twin.successor = self
                elif self.resumes is not False:  # Django creates its middleware again for each test.
                    twin.stop()
            self.closed = False
            self.registry().append(self)
        if not self.client._in_memory:
            self.start_in_workers()

    def use(self) -> None:
        """Notes that this process, and its event loop if there is one, run operations with the lookup."""
        latest = self.latest()
        latest.loop = _running_loop() or latest.loop
        latest.start()

    def start_in_workers(self) -> None:
        _restart_after_forks()
        if not self.is_preloading():
            self.start()

    def is_preloading(self) -> bool:
        return _is_preloading()

    def close(self) -> None:
        with _shared(_pollers_lock):
            if not self.latest().closed:
                self.latest().unregister()
                for twin in [twin for twin in self.twins() if twin.resumes is not False][-1:]:
                    twin.start()

    def unregister(self) -> None:
        self.closed = True
        self.stop()
        self.registry().remove(self)

    def registry(self) -> list[_Polling]:
        return self.client._pollers if self.client._in_memory else _pollers

    def twins(self) -> list[_Polling]:
        """Returns the open ones that get the same questions."""
        return [other for other in self.registry() if (other.kind, other.name, other.scope) == (self.kind, self.name, self.scope)
                and self.client._shares_cluster(other.client)]

    def start(self) -> None:
        turn = self.turn
        if self.closed or self.resumes is False or self.client._in_memory or turn and turn[0] == os.getpid():
            return
        self.turn = turn = os.getpid(), object()
        try:
            threading.Thread(target=self.run, args=(turn,), name="onced-lookups", daemon=True).start()
        except RuntimeError:  # The process has too many threads. The next operation retries.
            self.turn = None

    def stop(self) -> None:
        self.turn = None

    def run(self, turn: tuple[int, object]) -> None:
        running: list[threading.Thread] = []
        pause, failures, began = float(_FIRST_POLL), 0, time.monotonic()
        while True:
            time.sleep(pause)
            if self.turn is not turn or self.closed or turn[0] != os.getpid():  # A fork keeps greenlets.
                return
            if not self.resumes and _may_be_supervisor(time.monotonic() - began < _IMPORT_PATIENCE):
                continue
            running = [thread for thread in running if thread.is_alive()]
            try:
                pause, failures = self.poll(running) if len(running) < self.slots else 0.05, 0
            except Exception as error:
                if not failures:
                    self.client.log.warning("the %s %r cannot run in the background; trying again: %s", self.kind, self.name, error)
                pause, failures = min(2.0 ** min(failures, 10), self.max_pause), failures + 1

    def poll(self, running: list[threading.Thread]) -> float:
        """Starts a thread for each question that is due. Returns the time until the next poll."""
        fields = {"name": self.name, "scope": self.scope, "limit": self.slots - len(running), **self.poll_fields}
        result = self.client._call("POST", "/v1/lookups", fields, "poll_after", timeout=CALL_TIMEOUT, quiet=True)
        for asked in result.get("questions") or ():
            if self.closed or not self.turn:
                break
            running.append(threading.Thread(target=_run_in_thread, args=(self.answer, asked), name="onced-lookups", daemon=True))
            with contextlib.suppress(RuntimeError):  # The process has too many threads. The cluster asks again.
                running[-1].start()
        return max(float(_seconds("poll_after", result["poll_after"])), 0.01)


class _Poller(_Polling, _Finder):
    """A lookup with a name."""

    kind, slots, max_pause = "lookup", 8, 30

    def __init__(self, client: Client, name: str, scope: str, function: Callable[[Question], Any],
                 encode: Callable[[Any, logging.Logger], dict[str, Any]] | None = None,
                 declined: Callable[[Any], Any] | None = None) -> None:
        super().__init__(client, function, encode, declined)
        self.callbacks = None if client._in_memory else _Callbacks()
        # A framework can create a middleware after the module with its lookup has run.
        self.register(name, scope, _Origin(getattr(function, "__globals__", {}) if encode else {}))

    def answer(self, asked: dict[str, Any]) -> None:
        self.settle(asked, asked.get("account"), self.loop)

    def is_like(self, twin: Any) -> bool:
        return super().is_like(twin) and type(twin.encode) is type(self.encode)


def _pollers_lock() -> Any:
    return threading.RLock()


@functools.cache
def _restart_after_forks() -> None:
    def for_all(method: Callable[[_Polling], None]) -> None:
        for poller in list(_pollers):
            method(poller)

    _follow_forks(lambda: for_all(_Polling.start), lambda: for_all(_Polling.stop))


def _same_function(first: Any, second: Any) -> bool:
    """Reports whether two functions are equal, or the same lambda with the same variables."""
    return bool(first == second or getattr(first, "__code__", first) is getattr(second, "__code__", second) and all(
        getattr(first, name, None) == getattr(second, name, None)
        for name in ("__self__", "__closure__", "__defaults__", "__kwdefaults__")))

"""Named operations: their registration, their calls, and their resumes in the background."""

from __future__ import annotations

import asyncio
import atexit
import contextvars
import functools
import inspect
import json
import math
import os
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from ._attempt import _Attempt, _replayed_call
from ._background import _shared
from ._callbacks import _loop, _running_loop
from ._closing import _Attempts, _Closing, _pauses_until_idle
from ._declines import _check_declined
from ._durations import _in_seconds
from ._errors import OncedError
from ._forks import _follow_celery, _is_loading_celery
from ._hosts import _run_in_thread
from ._input import _input_text
from ._keys import _account_name, _is_nobody, _text_of_id
from ._labels import _named_guards
from ._nesting import _NotingError
from ._once import _check_function
from ._orders import _Order, _check_pays
from ._policy import _Policy, _check_options
from ._polling import _Polling, _pollers
from ._reloads import _Origin
from ._transactions import (_atomic_database, _atomic_database_async, _close_django_connections, _own_django_thread,
                            _refuse_transaction)
from ._workers import _in_thread

if TYPE_CHECKING:
    from ._client import Client

_NAMED_DEFAULTS: dict[str, Any] = {"lease": 10, "wait": 10, "scope": "", **dict.fromkeys((
    "timeout", "retention", "tombstone", "pays", "labels", "once_per", "one_at_a_time", "declined", "on_unknown", "resumes"))}

# The environment variables of platforms that can freeze a process between its requests.
_SERVERLESS = "AWS_LAMBDA_FUNCTION_NAME", "VERCEL", "NETLIFY", "K_SERVICE", "FUNCTION_TARGET", "FUNCTIONS_WORKER_RUNTIME"


class NamedOperation:
    """An operation that any process with its name can finish. The method operation of a client returns it."""

    def __init__(self, named: _Registration) -> None:
        self._first = named

    @property
    def _named(self) -> _Registration:
        return self._first.latest()

    def __call__(self, key: Any, input: Any, *, account: Any = None) -> Any:
        """Runs the operation once for a key of an account, and returns its result. With an AsyncClient, await it.

        The account is required. The input has only JSON's types, and up to 64 KiB. The error operation_pending says that
        the call is stored, and is finished without a retry, unless its advice is "stop".
        """
        return (self._named.call_async if self._named.is_async else self._named.call)(key, input, account)

    def close(self) -> Any:
        """Starts no more resumes in this process, frees the name, and waits for the running calls and resumes.

        With a Client, it blocks, and awaiting its result is optional. With an AsyncClient, it waits only if it is awaited.
        The limit is the timeout plus 30 seconds. It does not wait for the attempt in which it is called. If the steps of a
        Client need the event loop, call it in another thread.
        """
        self._named.close()
        pauses = _pauses_until_idle(self._named)
        if not self._named.is_async:
            for pause in pauses:
                time.sleep(pause)
        return _Closing(pauses)


class _Registration(_Polling):
    """The function and the options of a named operation."""

    kind, slots, max_pause, poll_fields = "operation", 16, 5, {"operations": True}

    def __init__(self, client: Client, name: str, function: Callable[[Any, Any], Any], options: dict[str, Any],
                 is_async: bool) -> None:
        _check_function("operation", function)
        if inspect.iscoroutinefunction(function) and not is_async:
            raise TypeError("Client.operation cannot run an asynchronous function; use AsyncClient")
        if is_async and not _running_loop() and not client._in_memory and options.get("resumes") is not False:
            raise RuntimeError(f"the operation {name!r} needs a running event loop for its resumes; register it in the "
                               "lifespan of the application, or in the function that asyncio.run calls")
        options = _named_options(options)
        self.client, self.function, self.is_async, self.loop_pid = client, function, is_async, os.getpid()
        self.pays, self.labels, self.wait = options["pays"], options["labels"], options["wait"]
        self.guards = _named_guards(options, None, "the operation has no route")
        if self.guards and not self.labels:
            raise ValueError(f"{next(iter(self.guards))} requires labels, a function of the input that returns its label")
        self.durations = {option: options[option] for option in ("lease", "retention", "tombstone")}
        self.policy = _Policy(options["timeout"], steps=True, on_unknown=options["on_unknown"] or client._on_unknown,
                              declined=options["declined"])
        self.warned, self.resumes = False, options["resumes"]
        if self.resumes is None and not client._in_memory and (variable := next(filter(os.getenv, _SERVERLESS), None)):
            raise ValueError(f"{variable} is set, so this process may be frozen during a resume, and charge twice; pass "
                             f"resumes=False to the operation {name!r} and run a worker that resumes it, or pass "
                             "resumes=True if the process stays awake")
        self.register(name, options["scope"], _Origin({}))

    def order_of(self, text: str) -> _Order | None:
        return _Order(self.pays, self.pays.order(json.loads(text)), in_thread=self.is_async) if self.pays else None

    def warn_of_unmarked_payment(self) -> None:
        if not self.warned:
            self.warned = True
            self.client.log.error("the operation %r has pays, but none of its steps does, so a resume could charge an order "
                                  "that was paid meanwhile; pass pays=True to the step that charges", self.name)

    def take(self, attempt: _Attempt, wait: float) -> dict[str, Any] | None:
        """Is like Client._take. An attempt that does not get the key is over."""
        try:
            return self.client._take(attempt, wait)
        finally:
            if not attempt.token:
                attempt.over.set_result(None)

    # Calls

    def call(self, key: Any, value: Any, account: Any) -> Any:
        with _NotingError():
            attempt = self.new_call(key, value, account)
            _refuse_transaction(self.name, _atomic_database())
            with _shared(_Attempts).tracking(attempt):
                if stored := self.take(attempt, self.wait):
                    return _replayed_call(stored)
                attempt.run()
                return attempt.result()

    async def call_async(self, key: Any, value: Any, account: Any) -> Any:
        with _NotingError():
            _loop.set(_running_loop())
            if not self.has_loop():
                self.loop, self.loop_pid = _running_loop(), os.getpid()
            attempt = self.new_call(key, value, account)
            _refuse_transaction(self.name, await _atomic_database_async(patience=1))
            with _shared(_Attempts).tracking(attempt):
                if stored := await _in_thread(self.take, attempt, self.wait, if_canceled=lambda stored: (
                        None if stored else attempt.interrupt(asyncio.CancelledError("the caller has left")))):
                    return _replayed_call(stored)
                await attempt.run_async()
            return attempt.result()

    def new_call(self, key: Any, value: Any, account: Any) -> _Attempt:
        if _is_nobody(account) or _account_name(account, self.client.log).strip() in ("", "None"):
            raise OncedError("unauthenticated", "nothing was started, because the call has no account")
        if key is None or key == "":
            raise OncedError("idempotency_key_required", "nothing was started, because the call has no idempotency key")
        account, text = _account_name(account), _input_text(value)
        options = {**self.durations, **self.guards, "labels": self.labels and self.labels(json.loads(text)),
                   "operation": {"name": self.name, "account": account, "input": text}}
        self.start()
        return _Attempt(self, replace(self.policy, order=self.order_of(text)), _text_of_id(key), account, text, options)

    # Resumes

    def start_in_workers(self) -> None:
        _drain_at_exit()
        _follow_celery(_start_resumes, _drain_resumes)
        super().start_in_workers()

    def is_preloading(self) -> bool:
        return super().is_preloading() or _is_loading_celery()

    def has_loop(self) -> bool:
        return bool(self.loop and self.loop.is_running() and self.loop_pid == os.getpid())

    def poll(self, running: list[threading.Thread]) -> float:
        if self.is_async and not self.has_loop():
            raise RuntimeError("the event loop in which it was registered is not running in this process")
        return super().poll(running)

    def answer(self, asked: dict[str, Any]) -> None:
        """Resumes an operation. Its function runs elsewhere, so that a hung one frees its slot."""
        context = contextvars.Context()
        attempt = context.run(self.follow_offer, asked, self.loop if self.is_async else None)
        if not attempt:
            return
        try:
            if attempt.loop:
                context.run(asyncio.run_coroutine_threadsafe, _resume_in_loop(attempt), attempt.loop)
            else:
                threading.Thread(target=_run_in_thread, args=(context.run, _resume_in_thread, attempt), name="onced-resume",
                                 daemon=True).start()
        except RuntimeError as error:  # The loop is closed, or the process has too many threads.
            attempt.interrupt(error)
        _close_django_connections()  # of the function for the order
        attempt.over.result()

    def follow_offer(self, asked: dict[str, Any], loop: asyncio.AbstractEventLoop | None) -> _Attempt | None:
        """Returns the next attempt of an operation, or None if this process does not get it."""
        def log_release(_: object) -> None:
            if attempt.outcome == "not-executed" and attempt.recorded:
                self.client.log.error("the operation %r with the key %r has failed before its first step", self.name,
                                      attempt.key, exc_info=attempt.error)

        _loop.set(loop)
        attempt = _Attempt(self, self.policy, asked["key"], asked["account"], asked["input"],
                           {**self.durations, "operation": {"name": self.name, "resume": asked["token"]}})
        attempt.over.add_done_callback(log_release)
        _shared(_Attempts).add(attempt)
        if not self.turn and not self.client._in_memory:  # A close since the poll has not seen this attempt.
            attempt.over.set_result(None)
            return None
        try:
            return None if self.take(attempt, 0) else attempt
        except OncedError as error:
            if error.code not in ("stale_token", "operation_pending"):
                self.client.log.warning("the operation %r cannot be resumed now: %s", self.name, error)
            return None


def _named_options(given: dict[str, Any]) -> dict[str, Any]:
    """Returns the options of a named operation with their defaults, or raises an error."""
    if unknown := sorted(given.keys() - _NAMED_DEFAULTS.keys()):
        raise TypeError(f"a named operation has no option {unknown[0]}; expected {', '.join(sorted(_NAMED_DEFAULTS))}")
    options = _in_seconds({**_NAMED_DEFAULTS, **{name: value for name, value in given.items() if value is not None}})
    if options["timeout"] is None:
        raise ValueError("a named operation requires timeout; set it to the longest time that one step can take")
    for name, least in ("lease", 0.001), ("retention", 0.001), ("tombstone", 0), ("wait", 0):
        if (value := options[name]) is not None and (type(value) not in (int, float) or not least <= value < math.inf):
            raise ValueError(f"{name} is {value!r}; expected a positive number of seconds, or a duration such as '30s'")
    if not isinstance(options["scope"], str):
        raise ValueError(f"scope is {options['scope']!r}; expected a string")
    if options["resumes"] is not None and not isinstance(options["resumes"], bool):
        raise ValueError(f"resumes is {options['resumes']!r}; expected True or False")
    _check_options(options["timeout"], None, True, None, options["on_unknown"])
    _check_declined(options["declined"])
    _check_pays(options["pays"], is_named=True)
    if options["pays"]:
        _check_input_function("the order in pays", options["pays"].order)
    if options["labels"] is not None:
        _check_input_function("labels", options["labels"])
    return options


def _check_input_function(what: str, function: Any) -> None:
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise ValueError(f"{what} is {function!r:.80}; expected a synchronous function of the input")


def _resume_in_thread(attempt: _Attempt) -> None:
    try:
        attempt.run()
    finally:
        _close_django_connections()


async def _resume_in_loop(attempt: _Attempt) -> None:
    async with _own_django_thread():
        await asyncio.wait([await attempt.run_async()])


def _start_resumes() -> None:
    for poller in list(_pollers):
        if isinstance(poller, _Registration):
            poller.start()


def _drain_resumes() -> None:
    """Starts no more resumes, and waits for those that are running. The watchdog limits that."""
    for poller in list(_pollers):
        if isinstance(poller, _Registration):
            poller.stop()
    for attempt in _shared(_Attempts).running():
        if attempt.token and "resume" in attempt.options["operation"]:
            if attempt.loop and not attempt.loop.is_running():
                attempt.interrupt(SystemExit())
            attempt.over.result()


@functools.cache
def _drain_at_exit() -> None:
    atexit.register(_drain_resumes)

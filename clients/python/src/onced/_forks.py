"""Keeps the client working when a server forks its workers, or when an operation's function forks.

Work in the background belongs in the workers. In their parent, it would open connections that later workers inherit
and share. For the same reason, it must not start in the processes of a pool.
"""

from __future__ import annotations

import gc
import importlib
import os
import sys
import threading
import traceback
import weakref
from collections.abc import Callable
from types import FrameType
from typing import Any

from ._background import _shared

_POOLS = "multiprocessing", "billiard", "subprocess", "socketserver"  # packages whose children only do one job

# A process that is inside one of these functions only supervises workers, even if it has imported the application.
_SUPERVISORS = {"uvicorn.supervisors.multiprocess.run", "uvicorn.supervisors.basereload.run", "hypercorn.run.run",
                "werkzeug._reloader.restart_with_reloader", "django.utils.autoreload.restart_with_reloader"}

_conditions: weakref.WeakSet[threading.Condition] = weakref.WeakSet()  # A forked child frees these.


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", ""))


def _callers() -> list[FrameType]:
    return [frame for frame, _ in traceback.walk_stack(sys._getframe())]


def _forker() -> FrameType | None:
    """Returns the function that is calling fork. gevent wraps that call."""
    return next((frame for frame in _callers() if _module_of(frame) not in (__name__, "gevent.os")), None)


def _gunicorn_worker() -> Any:
    """Returns the worker that gunicorn is forking, or None."""
    forker = _forker()
    return forker.f_locals.get("worker") if forker and _module_of(forker) == "gunicorn.arbiter" else None


def _is_preloading() -> bool:
    """Reports whether a server is loading the application before it forks its workers."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi and hasattr(uwsgi, "worker_id"):
        return bool(uwsgi.worker_id() == 0)
    callers = [_module_of(frame) for frame in _callers()]
    return "gunicorn.arbiter" in callers and not any(name.startswith("gunicorn.workers") for name in callers)


def _collector_lock() -> Any:
    return threading.Lock()


def _calls_of_main_thread() -> set[str]:
    """Returns the functions on its stack. Python 3.11 can deadlock if it collects garbage while it reads other threads."""
    with _shared(_collector_lock):
        if must_pause := gc.isenabled() and sys.version_info < (3, 12):
            gc.disable()
        try:
            top = sys._current_frames().get(threading.main_thread().ident or 0)
            return {f"{_module_of(frame)}.{frame.f_code.co_name}" for frame, _ in traceback.walk_stack(top)}
        finally:
            if must_pause:
                gc.enable()


def _may_be_supervisor(is_starting: bool) -> bool:
    """Reports whether the main thread supervises workers, or is still importing the application at its start."""
    calls = _calls_of_main_thread()
    if any(call.startswith(("hypercorn.asyncio.", "hypercorn.trio.")) for call in calls):  # It can run without workers.
        return False
    return bool(calls & _SUPERVISORS) or is_starting and "importlib._bootstrap._find_and_load" in calls


def _follow_forks(start: Callable[[], None], stop: Callable[[], None]) -> None:
    """Calls start in each new worker, and stop in the parent of gunicorn's workers."""

    def then(first: Callable[[], Any], second: Callable[[], Any]) -> Callable[[], Any]:
        return lambda: (first(), second())

    def in_parent() -> None:
        if _gunicorn_worker():
            stop()

    def in_child() -> None:
        worker = _gunicorn_worker()
        if worker:  # The worker can still replace the threads and sockets with those of gevent.
            worker.run = then(start, worker.run)
        elif (forker := _forker()) and _module_of(forker).partition(".")[0] not in _POOLS:
            start()

    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_parent=in_parent, after_in_child=in_child)
    uwsgi: Any = sys.modules.get("uwsgi")
    if uwsgi:  # It forks without Python.
        uwsgi.post_fork_hook = then(getattr(uwsgi, "post_fork_hook", int), start)


def _freed_in_children(condition: threading.Condition) -> threading.Condition:
    """Unlocks the condition in each forked child, where the thread that held it no longer exists."""
    _conditions.add(condition)
    return condition


def _free_conditions() -> None:
    for condition in list(_conditions):
        if condition.acquire(blocking=False):
            condition.release()
        else:
            threading.Condition.__init__(condition)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_free_conditions)


def _is_loading_celery() -> bool:
    """Reports whether a command of Celery is loading the application, and not yet running tasks."""
    callers = {_module_of(frame) for frame in _callers()}
    return "celery.bin.celery" in callers and callers.isdisjoint(("billiard.pool", "celery.worker.consumer.consumer"))


def _follow_celery(start: Callable[[], None], stop: Callable[[], None]) -> None:
    """Calls start in each process that runs Celery's tasks. Calls stop at its end, and in the parent before it forks."""

    def ready(sender: Any, **_: Any) -> None:
        if all(kind.__module__ != "celery.concurrency.prefork" for kind in type(sender.pool).__mro__):
            start()

    if "celery" in sys.modules:
        signals = importlib.import_module("celery.signals")
        for name, receiver in [("worker_init", lambda **_: stop()), ("worker_process_init", lambda **_: start()),
                               ("worker_ready", ready), ("worker_process_shutdown", lambda **_: stop())]:
            getattr(signals, name).connect(receiver, weak=False, dispatch_uid=__name__)

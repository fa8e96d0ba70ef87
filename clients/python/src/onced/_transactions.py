"""Django's database connections. A transaction around a step could roll back what the cluster has stored as finished."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import AsyncIterator
from typing import Any


def _django_connections() -> Any:
    """Returns Django's connections, or None if the program does not use them. It never imports Django."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return getattr(sys.modules.get("django.db"), "connections", None) if getattr(settings, "configured", False) else None


def _close_django_connections() -> None:
    """Closes the connections of this thread. Django does that only for requests."""
    with contextlib.suppress(Exception):
        sys.modules["django.db"].connections.close_all()


@contextlib.asynccontextmanager
async def _own_django_thread() -> AsyncIterator[None]:
    """Gives the queries of a task their own thread and connections, like those of a request."""
    sync: Any = _django_connections() and sys.modules.get("asgiref.sync")
    async with contextlib.AsyncExitStack() as stack:
        if sync:
            await stack.enter_async_context(sync.ThreadSensitiveContext())
            stack.push_async_callback(sync.sync_to_async(_close_django_connections))
        yield


def _is_atomic(connection: Any) -> bool:
    """Reports whether a connection is in an atomic block, other than those of Django's TestCase."""
    if not connection.in_atomic_block:
        return False
    if not hasattr(connection, "atomic_blocks"):  # Old releases do not list them. Only tests have an outbox.
        return not hasattr(sys.modules.get("django.core.mail"), "outbox")
    return not all(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)


def _atomic_database() -> str | None:
    """Returns the alias of a database in which this thread has a transaction, or None."""
    connections = _django_connections()
    return next((found.alias for found in connections.all() if _is_atomic(found)), None) if connections else None


async def _atomic_database_async() -> str | None:
    """Is like _atomic_database. Below async_to_sync, the queries run in the thread that has called it."""
    sync: Any = sys.modules.get("asgiref.sync")
    executor = getattr(sync.AsyncToSync.executors, "current", None) if sync and _django_connections() else None
    alias: str | None = None
    if executor and not getattr(executor, "_broken", False):
        with contextlib.suppress(RuntimeError):  # async_to_sync has just returned, so its thread runs no more queries.
            alias = await sync.sync_to_async(_atomic_database)()
    return alias


def _refuse_transaction(step: str, alias: str | None) -> None:
    if alias is not None:
        raise RuntimeError(
            f"the step {step!r:.80} cannot start in a transaction of the database {alias!r}, which could roll it back "
            "after it is stored as finished; use transaction.atomic inside the step, not around it, and with "
            f"ATOMIC_REQUESTS, put @transaction.non_atomic_requests(using={alias!r}) on the view")

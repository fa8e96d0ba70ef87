"""Django's database connections.

A transaction around a step or an operation could roll back what the cluster has stored as finished. So neither starts
in one.
"""

from __future__ import annotations

import asyncio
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
    for alias in connections or ():
        with contextlib.suppress(Exception):  # The settings can name a database that this process cannot load.
            if _is_atomic(connections[alias]):
                return str(alias)
    return None


def _query_executor() -> Any:
    """Returns the executor of the thread that has called async_to_sync, or None. The queries of a task run there."""
    sync: Any = sys.modules.get("asgiref.sync")
    executor = getattr(sync.AsyncToSync.executors, "current", None) if sync and _django_connections() else None
    return None if getattr(executor, "_broken", False) else executor


async def _atomic_database_async(patience: float | None = None) -> str | None:
    """Is like _atomic_database, for the queries of a task. Their thread can be waiting for this very task, so it returns
    None after patience seconds."""
    if executor := _query_executor():
        with contextlib.suppress(RuntimeError, asyncio.TimeoutError):  # async_to_sync can have just returned.
            found: asyncio.Future[str | None] = asyncio.wrap_future(executor.submit(_atomic_database))
            return await asyncio.wait_for(asyncio.shield(found), patience)
    return None


def _refuse_transaction(subject: str, alias: str | None) -> None:
    if alias is not None:
        raise RuntimeError(
            f"{subject} cannot start in a transaction of the database {alias!r}, which could roll it back after it is "
            "stored as finished; use transaction.atomic inside it, not around it, and with ATOMIC_REQUESTS, exempt the "
            f"view with non_atomic_requests(using={alias!r}), as in onced's docs/recipes.md#django-transactions")

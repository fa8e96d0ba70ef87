"""Django's database connections.

A transaction around a step or an operation could roll back what the cluster has stored as finished. A step refuses to
start in one, and an operation reports a warning.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import logging
import sys
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any

from ._reports import _reports_of

if TYPE_CHECKING:
    from ._client import Client

_NON_ATOMIC_VIEWS = "onced's docs/recipes.md#django-transactions"
_IN_TRANSACTION = ("%s runs once inside a transaction of the database %r. If that is rolled back, a retry still gets the "
                   "stored result, but the writes are gone. Use transaction.atomic inside the operation, not around it. "
                   f"With ATOMIC_REQUESTS, exempt the view with non_atomic_requests, as in {_NON_ATOMIC_VIEWS}")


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


def _query_executor() -> Any:
    """Returns the executor of the thread that has called async_to_sync, or None. The queries of a task run there."""
    sync: Any = sys.modules.get("asgiref.sync")
    executor = getattr(sync.AsyncToSync.executors, "current", None) if sync and _django_connections() else None
    return None if getattr(executor, "_broken", False) else executor


async def _atomic_database_async() -> str | None:
    """Is like _atomic_database, for the queries of a task."""
    alias: str | None = None
    if _query_executor():
        with contextlib.suppress(RuntimeError):  # async_to_sync has just returned, so its thread runs no more queries.
            alias = await sys.modules["asgiref.sync"].sync_to_async(_atomic_database)()
    return alias


def _warn_of_transaction(client: Client, log: logging.Logger, subject: str) -> None:
    """Reports a warning if this thread has a transaction."""
    with contextlib.suppress(Exception):  # The settings can name a database that this process cannot load.
        if (alias := _atomic_database()) is not None:
            _reports_of(client).warn(log, "transaction", subject, _IN_TRANSACTION, alias)


def _warn_of_transaction_async(client: Client, log: logging.Logger, subject: str) -> None:
    """Is like _warn_of_transaction, for the queries of a task. It does not wait, because their thread can be busy."""
    with contextlib.suppress(Exception):
        if executor := _query_executor():
            executor.submit(_warn_of_transaction, client, log, subject)


def _name_of(function: Any) -> str:
    """Returns the qualified name of a function, and the line of a lambda. Its repr can have personal data."""
    while isinstance(function, functools.partial):
        function = function.func
    named = function if hasattr(function, "__qualname__") else type(function)
    name = f"{getattr(named, '__module__', None) or 'builtins'}.{named.__qualname__}"
    code = name.endswith("<lambda>") and getattr(inspect.unwrap(named), "__code__", None)
    return f"{name} (line {code.co_firstlineno})" if code else name


def _refuse_transaction(step: str, alias: str | None) -> None:
    if alias is not None:
        raise RuntimeError(
            f"the step {step!r:.80} cannot start in a transaction of the database {alias!r}, which could roll it back "
            "after it is stored as finished; use transaction.atomic inside the step, not around it, and with "
            f"ATOMIC_REQUESTS, exempt the view with non_atomic_requests(using={alias!r}), as in {_NON_ATOMIC_VIEWS}")

"""Transactions of Django around a step. They could roll back what the cluster has stored as finished."""

from __future__ import annotations

import sys
from typing import Any


def _django_connections() -> Any:
    """Returns Django's connections, or None if the program does not use them. It never imports Django."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return getattr(sys.modules.get("django.db"), "connections", None) if getattr(settings, "configured", False) else None


def _is_atomic(connection: Any) -> bool:
    """Reports whether a connection is in an atomic block, other than those of Django's TestCase."""
    if not connection.in_atomic_block:
        return False
    if not hasattr(connection, "atomic_blocks"):  # Old releases do not list them. Only tests have an outbox.
        return not hasattr(sys.modules.get("django.core.mail"), "outbox")
    return not all(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)


def _refuse_transaction(step: str) -> None:
    """Raises an error if this thread is in a transaction."""
    connections = _django_connections()
    for connection in connections.all() if connections else ():
        if _is_atomic(connection):
            raise RuntimeError(
                f"the step {step!r:.80} cannot start in a transaction of the database {connection.alias!r}, which could "
                "roll it back after it is stored as finished; use transaction.atomic inside the step, not around it, and "
                f"with ATOMIC_REQUESTS, put @transaction.non_atomic_requests(using={connection.alias!r}) on the view")


async def _refuse_transaction_async(step: str) -> None:
    """Is like _refuse_transaction. Below async_to_sync, the queries run in the thread that has called it."""
    sync = sys.modules.get("asgiref.sync")
    if sync and _django_connections() and getattr(sync.AsyncToSync.executors, "current", None):
        await sync.sync_to_async(_refuse_transaction)(step)

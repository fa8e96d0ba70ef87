"""Renews the reservations that have become too old while their requests waited for the event loop.

They take turns. If thousands were renewed at once, each would be too old again when the loop returns to it.
"""

from __future__ import annotations

import asyncio
import time
import weakref
from typing import Any

from ._background import _in_background
from ._limits import CALL_TIMEOUT
from ._middleware import _Middleware
from ._operation import Operation, _abandon
from ._request import Request
from ._workers import _in_thread

_MAX_CONFIRMING = 32
_turns = weakref.WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore]()


def _is_stale(operation: Any) -> bool:
    return isinstance(operation, Operation) and not operation.is_fresh()


async def _confirm_in_turn(middleware: _Middleware, operation: Any, request: Request) -> Any:
    """Is like _Middleware.confirm."""
    deadline = time.monotonic() + CALL_TIMEOUT
    turns = _turns.setdefault(asyncio.get_running_loop(), asyncio.Semaphore(_MAX_CONFIRMING))
    try:
        await turns.acquire()
    except asyncio.CancelledError:
        _in_background(_abandon, operation)
        raise
    try:
        while True:  # Even after a renewal in the background, confirm must restart the timeout.
            operation = await _in_thread(middleware.confirm, operation, request, deadline, if_canceled=_abandon)
            if not _is_stale(operation):
                return operation
    finally:
        turns.release()

"""Lets the requests of an event loop share a thread, because switching between threads would be their largest cost.

The loop prepares the first try of a call, and puts it into a batch. The usual blocking code runs afterward, and finds
that try in Operation._ahead. After a success, it has nothing to wait for, so it runs in the thread of the batch. The loop
itself never calls the cluster, so a lease is renewed even if a handler blocks the loop during the reserve.
"""

from __future__ import annotations

import contextlib
from typing import Any
from uuid import UUID

from ._batches import _Member
from ._client import Client
from ._errors import OncedError
from ._hooks import _current
from ._middleware import _Middleware
from ._operation import Operation, _abandon
from ._recorder import _Recorder
from ._request import Request
from ._routes import _Route
from ._workers import _in_thread

_MAX_LOOP_BYTES = 16 << 10  # A larger body would occupy the loop for too long.


def _suits_loop(middleware: _Middleware, size: int) -> bool:
    """The end of an operation waits for its steps, and a subclass of Client can change the calls."""
    return size <= _MAX_LOOP_BYTES and not middleware.policy.steps and type(middleware.client) is Client


async def _begin_async(middleware: _Middleware, route: _Route, request: Request, account: Any) -> Any:
    """Is like _Middleware.begin."""
    operation = first = None
    is_plain = account is None or type(account) in (str, int, UUID)  # The text of another one can need a query.
    if is_plain and _suits_loop(middleware, len(request.body)) and not request._no_order and not _current.get():
        with contextlib.suppress(OncedError):  # begin refuses the request.
            operation = middleware.prepare(route, request, account)
    # In an outage, a reserve has no time for a batch.
    if operation and not operation.client._down_until:
        fields = operation.client._reserve_fields(_tag=operation.tag, **operation.options)
        first = operation._ahead = _Member(operation.client, operation.key, "reserve", fields, **operation.target,
                                           wait=middleware._wait_of(request))
    return await _in_thread(middleware.begin, route, request, account, operation, if_canceled=_abandon, _after=first)


async def _end_async(middleware: _Middleware, operation: Operation, recorder: _Recorder, request: Request) -> Any:
    """Is like _Middleware.end."""
    ending = first = None
    if _suits_loop(middleware, recorder.size) and not operation.ended:
        ending = outcome, response, _ = middleware.ending(recorder, request)
        if outcome == "executed":
            operation.end(*ending)
            fields = {"token": operation.token, "response": response}
            first = operation._ahead = _Member(operation.client, operation.key, "complete", fields, **operation.target,
                                               held=(operation.target["scope"] or "", operation.key, operation.token))
    return await _in_thread(middleware.end, operation, recorder, request, ending, _after=first)

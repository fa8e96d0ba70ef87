"""Calls to on_unknown, which tell a service about unknown outcomes."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import threading
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._background import _in_background, _shared
from ._callbacks import _Callbacks, _call_here

if TYPE_CHECKING:
    from ._client import Client

_MAX_NOTICED = 10_000  # attempts that a process remembers
_NOTICE_TIMEOUT = 30  # seconds for which on_unknown can delay the end of the process


@dataclass(frozen=True)
class UnknownOutcome:
    """An operation that may have happened, as on_unknown receives it."""

    key: str
    scope: str
    account: str | None
    step: str | None  # the name of the step that has stopped the operation
    attempt: int
    reason: str


class _Notices:
    """Calls on_unknown once for each attempt."""

    def __init__(self) -> None:
        self.noticed: dict[Hashable, None] = {}  # a set with an order
        self.lock, self.callbacks = threading.Lock(), _Callbacks()

    def is_new(self, attempt: Hashable) -> bool:
        with self.lock:
            if attempt in self.noticed:
                return False
            self.noticed[attempt] = None
            if len(self.noticed) > _MAX_NOTICED:
                del self.noticed[next(iter(self.noticed))]
            return True


def _notify(client: Client, on_unknown: Callable[[UnknownOutcome], Any], outcome: UnknownOutcome, token: int,
            loop: asyncio.AbstractEventLoop | None) -> None:
    """Calls on_unknown in the background, unless this process has done so for the attempt with the token."""
    notices: _Notices = _shared(_Notices)
    attempt = client.cluster_id, outcome.account, outcome.scope, outcome.key, token
    call = functools.partial(on_unknown, outcome)

    def deliver(make: Callable[..., Any]) -> None:
        try:
            make(call, _NOTICE_TIMEOUT, loop)
        except (Exception, asyncio.CancelledError):
            client.log.exception("on_unknown failed")

    if not notices.is_new(attempt):
        return
    if client._in_memory:  # A unit test can then check the call without waiting.
        deliver(_call_here)
    else:  # In the context of an ASGI request, the middleware would wait for the thread.
        contextvars.Context().run(_in_background, deliver, functools.partial(notices.callbacks.call, attempt))


def _check_on_unknown(on_unknown: Any) -> None:
    if on_unknown is not None and not callable(on_unknown):
        raise ValueError(f"on_unknown is {on_unknown!r}; expected a function of an UnknownOutcome")

"""The option pays, and the lookup of an order.

The cluster takes the order, and judges the answer (section 3.19 of the specification). A client only calls the lookup, and
repeats its reserve.
"""

from __future__ import annotations

import asyncio
import contextvars
import json
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from uuid import UUID

from ._callbacks import _call_here, _loop
from ._durations import _seconds
from ._errors import OncedError
from ._labels import _label_text
from ._lookups import _check_name
from ._polling import _Polling
from ._reloads import _Origin

if TYPE_CHECKING:
    from ._client import Client

_MAX_ORDER_PARTS = 4
_ORDER_STATUSES = "paid", "unpaid", "failed", "pending"


@dataclass(frozen=True)
class Pays:
    """The value of pays. Before every attempt, onced takes the order exclusively, and asks whether it is paid.

    order: a string, an integer, a UUID, or a list of up to four, such as a shop and a number. In a middleware, it is a
        function of the request that returns this, or the name of a placeholder, or a list of such names. In a named
        operation, it is a function of the input.
    lookup: a function of the order that returns "paid", "unpaid", "pending", or "failed", which means that no payment
        stands or is pending. It can be asynchronous. After an exception or any other value, the attempt has to wait.
    proof: says that the lookup asks the provider, or that the operation records its intent first. Only then can the
        lookup free an order after an unknown outcome, or "failed" override a stored success.
    name: an order is unique within this name, whatever the route, the scope, or the account.
    within: how long after the call of a named operation a resume may start its payment. The default is one hour.
    lookup_name: makes the lookup also settle interrupted payments in the background, without a request. All instances of
        the service share the name, and no other lookup of orders may have it. For once, also call Client.look_up_orders.

    It requires timeout, and a token with the role "gateway".
    """

    order: Any
    lookup: Callable[[Any], Any]
    proof: bool = False
    name: str = "payment"
    within: float | str | None = None
    lookup_name: str | None = None

    def __post_init__(self) -> None:
        if not callable(self.lookup):
            raise ValueError(f"the lookup in pays is {self.lookup!r}; expected a function of the order")
        if not isinstance(self.proof, bool):
            raise ValueError(f"proof is {self.proof!r}; expected True or False")
        _check_name("the name in pays", self.name)
        if self.lookup_name is not None:
            _check_name("the lookup_name in pays", self.lookup_name)
        within = _seconds("within", self.within)
        if within is not None and (type(within) not in (int, float) or not 0.001 <= within < math.inf):
            raise ValueError(f"within is {self.within!r}; expected a positive number of seconds, or a duration such as '1h'")


def _check_pays(pays: Any, is_named: bool = False) -> None:
    if pays is not None and not isinstance(pays, Pays):
        raise ValueError(f"pays is {pays!r:.80}; expected onced.Pays(order=..., lookup=...)")
    if pays and pays.within is not None and not is_named:
        raise ValueError("within in pays limits the resumes of a named operation; remove it, or use Client.operation")
    if pays and pays.lookup_name and is_named:
        raise ValueError("a named operation looks its order up when it is resumed; remove lookup_name from pays")


def _parts_of(order: Any) -> list[Any]:
    return list(order) if isinstance(order, (list, tuple)) else [order]


def _invalid_order(problem: object) -> OncedError:
    return OncedError("invalid_request", f"nothing was started, because the order is {problem}")


def _call_in_loop(call: Callable[[], Any], limit: float) -> Any:
    return _call_here(call, limit, _loop.get())


class _Order:
    """The order of one request, or of one call of once.

    run calls the lookup, and awaits its result. With in_thread, that happens in another thread, so that the caller can stop
    waiting. Otherwise, the lookup has the database connections of its caller.
    """

    def __init__(self, pays: Pays, value: Any, in_thread: bool,
                 run: Callable[[Callable[[], Any], float], Any] = _call_in_loop) -> None:
        self.pays, self.value, self.in_thread, self.run = pays, value, in_thread, run
        parts = _parts_of(value)
        if not 0 < len(parts) <= _MAX_ORDER_PARTS:
            raise _invalid_order(f"a list of {len(parts)} parts; expected 1 to {_MAX_ORDER_PARTS}")
        try:
            self.parts = [_label_text(part) for part in parts]
        except ValueError as problem:
            raise _invalid_order(f"a list with a part that is {problem}" if len(parts) > 1 else problem) from None

    def field(self, **answer: Any) -> dict[str, Any]:
        """Returns the field "pays" of a reserve."""
        field: dict[str, Any] = {"order": self.parts, "name": self.pays.name, "proof": self.pays.proof}
        if self.pays.within:
            field["within"] = f"{round(_seconds('within', self.pays.within) * 1000)}ms"
        if self.pays.lookup_name:
            field["lookup"] = {"name": self.pays.lookup_name, "input": _encode_order(self.value)}
        return {**field, "answer": answer} if answer else field

    def status(self, client: Client, limit: float) -> str:
        """Returns the result of the lookup, or "unknown" if it has none within limit seconds."""
        context, deadline = contextvars.copy_context(), time.monotonic() + limit

        def call() -> Any:
            return self.run(lambda: self.pays.lookup(self.value), limit)

        try:
            if self.in_thread and not client._in_memory:  # The subject is new, so that a hung call does not block its order.
                found = client._order_lookups.call(object(), lambda: context.run(call), limit, None)
            else:
                found = call()
            if time.monotonic() > deadline:
                raise TimeoutError(f"the lookup took more than {limit:g} seconds")
            if isinstance(found, str) and found in _ORDER_STATUSES:
                return found
            shown = f"{found!r:.40}" if found is None or isinstance(found, (str, bool)) else f"a {type(found).__name__}"
            raise TypeError(f'the lookup returned {shown}; expected "paid", "unpaid", "failed", or "pending"')
        except (Exception, asyncio.CancelledError):
            client.log.exception("the lookup of an order failed, so its status is unknown")
            return "unknown"


def _encode_order(order: Any) -> str:
    """Returns the text from which _decode_order restores an order with its types. A lookup can miss 7 if it gets "7"."""
    return json.dumps({"tuple": order} if isinstance(order, tuple) else order, default=lambda uuid: {"uuid": str(uuid)})


def _decode_order(text: str) -> Any:
    return json.loads(text, object_hook=lambda value: UUID(value["uuid"]) if "uuid" in value else tuple(value["tuple"]))


class _OrderPoller(_Polling):
    """Settles the interrupted payments that have the lookup_name and the name of pays. run is that of _Order."""

    slots, max_pause = 8, 30

    def __init__(self, client: Client, pays: Pays, run: Callable[[Callable[[], Any], float], Any] = _call_in_loop) -> None:
        self.client, self.pays, self.function, self.run_lookup = client, pays, pays.lookup, run
        self.kind, self.poll_fields = f"lookup of each {pays.name}", {"order": pays.name}
        self.register(pays.lookup_name or "", "", _Origin(getattr(pays.lookup, "__globals__", {})))

    def answer(self, asked: dict[str, Any]) -> None:
        _loop.set(self.loop)
        try:
            order = _Order(self.pays, _decode_order(asked["input"]), True, self.run_lookup)
            status = order.status(self.client, _seconds("within", asked["within"]))
            self.client._answer_about_order(asked, {"order_status": status, "proof": self.pays.proof})
        except Exception as error:  # The cluster asks again.
            if not (isinstance(error, OncedError) and error.code == "stale_token"):
                self.client.log.error("the status of an order could not be stored: %s", error)

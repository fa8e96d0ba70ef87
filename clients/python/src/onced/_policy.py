"""The options that say what happens after an operation was interrupted, and their checks."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._declines import _check_declined
from ._durations import _seconds
from ._lookups import Question, _Finder, _FoundResponses, _encode_found_step
from ._notices import UnknownOutcome, _check_on_unknown
from ._operation import Operation
from ._orders import _Order, _check_pays
from ._polling import Lookup, _Poller
from ._settling import _SettlingOperation
from ._steps import _OperationWithSteps

if TYPE_CHECKING:
    from ._client import Client


@dataclass(frozen=True)
class _Policy:
    """The options of a middleware, a call of once, or a step."""

    timeout: float | None = None
    lookup: _Finder | None = None
    by_account: bool = False
    steps: bool = False
    on_unknown: Callable[[UnknownOutcome], Any] | None = None
    for_requests: bool = False  # It belongs to a middleware.
    declined: Callable[[Any], Any] | None = None
    order: _Order | None = None

    def is_plain(self) -> bool:
        """Reports whether Operation itself has all that the policy needs."""
        return not (self.lookup or self.steps or self.on_unknown or self.declined or self.order
                    or self.timeout and not self.for_requests)

    def operation(self, client: Client, key: str, scope: str, account: str | None, options: dict[str, Any],
                  corrected: str = "", tagged: str = "") -> Operation:
        if self.is_plain():
            return Operation(client, key, scope, account, self.timeout, options, corrected, tagged)
        kind = _OperationWithSteps if self.steps else _SettlingOperation
        return kind(self, client, key, scope, account, options, corrected, tagged)

    def of_step(self, client: Client, lookup: Callable[[Question], Any] | None, on_lapse: str,
                timeout: float | str | None, declined: Callable[[Any], Any] | None) -> _Policy:
        if on_lapse not in ("hold", "retry"):
            raise ValueError(f'on_lapse is {on_lapse!r}; expected "hold" or "retry"')
        limit = self.timeout if timeout is None else _seconds("timeout", timeout)
        _check_options(limit, lookup, False, on_lapse, None)
        _check_declined(declined)
        finder = None if lookup is None else _Finder(client, lookup, _encode_found_step, declined)
        return _Policy(limit, finder, by_account=True, declined=declined)


def _once_policy(client: Client, scope: str, options: dict[str, Any], is_async: bool) -> _Policy:
    """Removes the options of once that are not those of reserve, and returns them."""
    timeout, lookup, by_account, steps, on_unknown, declined = (
        options.pop(name, None) for name in ("timeout", "lookup", "lookup_by_account", "steps", "on_unknown", "declined"))
    _check_declined(declined)
    _check_options(timeout, lookup, steps, options.get("on_lapse"), on_unknown)
    order = None
    if (pays := options.pop("pays", None)) is not None:
        _check_pays(pays)
        _check_payment_options(timeout, options.get("on_lapse"))
        if callable(pays.order):
            raise ValueError("the order in pays is a function; once expects the order itself, such as invoice.id")
        order = _Order(pays, pays.order, in_thread=is_async)
    finder: _Finder | None = None
    if isinstance(lookup, Lookup):
        finder = poller = lookup._poller
        if poller.scope != (scope or ""):
            raise ValueError(f"scope is {scope!r}, but the lookup {poller.name!r} has the scope {poller.scope!r}; pass "
                             "the same scope to both")
        if not client._shares_cluster(poller.client) or client.token != poller.client.token:
            raise ValueError(f"the lookup {poller.name!r} belongs to another client; register it with this one")
        if declined and not poller.declined:
            raise ValueError(f"the lookup {poller.name!r} runs in the background, where it would take a decline for a "
                             "success; pass declined to the method lookup too")
        declined = declined or poller.declined
        poller.start()
    elif lookup is not None:
        finder = _Finder(client, lookup, declined=declined)
    return _Policy(timeout, finder, bool(by_account), bool(steps), on_unknown or client._on_unknown, declined=declined,
                   order=order)


def _middleware_policy(client: Client, scope: str, responses: _FoundResponses, *, observes: bool, on_lapse: str,
                       timeout: float | None, lookup: Callable[[Question], Any] | None, lookup_name: str | None,
                       by_account: bool, steps: bool, on_unknown: Callable[[UnknownOutcome], Any] | None) -> _Policy:
    """Checks the options of a middleware, and starts its lookups in the background."""
    _check_options(timeout if lookup is not None or steps else None, lookup, steps, on_lapse, on_unknown)
    if lookup is None and (lookup_name is not None or by_account):
        raise ValueError("lookup_name and lookup_by_account have no effect without lookup; set lookup, or remove them")
    if lookup is not None and lookup_name is None:
        raise ValueError("lookup requires lookup_name: a name that all instances of this service share and that nothing "
                         'else in the cluster uses, such as "shop/charge"')
    if observes and steps:
        raise ValueError('steps requires mode="protect", because an observed handler has no reservation; '
                         "remove one of them")
    if observes:
        return _Policy(timeout, for_requests=True)
    poller = None if lookup is None else _Poller(client, lookup_name or "", scope, lookup, responses)
    return _Policy(timeout, poller, by_account, steps, on_unknown or client._on_unknown, for_requests=True)


def _check_payment_options(timeout: Any, on_lapse: str | None) -> None:
    if timeout is None:
        raise ValueError("pays requires timeout; set it to the longest time that a charge can take")
    if on_lapse == "retry":
        raise ValueError('pays cannot be used with on_lapse="retry", which pays again without proof; remove on_lapse')
    _check_options(timeout, None, False, on_lapse, None)


def _check_options(timeout: Any, lookup: Any, steps: Any, on_lapse: str | None, on_unknown: Any) -> None:
    _check_on_unknown(on_unknown)
    if timeout is not None and (type(timeout) not in (int, float) or not 0.001 <= timeout < math.inf):
        raise ValueError(f"timeout is {timeout!r}; expected a positive number of seconds, or a duration such as '30s'")
    if steps not in (None, False, True):
        raise ValueError(f"steps is {steps!r}; expected True or False")
    if steps and lookup is not None:
        raise ValueError("lookup cannot be used with steps; pass a lookup to each step instead")
    if on_lapse == "retry" and steps:
        raise ValueError("on_lapse cannot be used with steps, which always resume; pass it to a step instead")
    if on_lapse == "retry" and lookup is not None:
        raise ValueError('lookup cannot be used with on_lapse="retry", which runs the operation again without asking; '
                         "remove one of them")
    if lookup is not None and timeout is None:
        raise ValueError("lookup requires timeout; set it to the longest time until the operation has taken "
                         'effect, because "not found" can mean "not yet" before that')

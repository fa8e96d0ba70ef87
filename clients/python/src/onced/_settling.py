"""Operations that settle an unknown outcome with a lookup, report it to on_unknown, or pay an order."""

from __future__ import annotations

import time
from concurrent.futures import Future, wait as wait_for_all
from typing import TYPE_CHECKING, Any

from ._background import _in_background
from ._callbacks import _loop
from ._durations import _seconds
from ._errors import OncedError, _Asked
from ._limits import RECORD_TIMEOUT
from ._lookups import _lookup_time
from ._notices import UnknownOutcome, _notify
from ._operation import Operation, _ending_after
from ._threadpool import _watch_threadpool

if TYPE_CHECKING:
    from ._client import Client
    from ._policy import _Policy

_MAX_QUESTIONS = 3  # for one request


class _SettlingOperation(Operation):
    """An operation with a policy. Others do not pay for these features."""

    def __init__(self, policy: _Policy, client: Client, key: str, scope: str, account: str | None,
                 options: dict[str, Any], corrected: str = "", tagged: str = "") -> None:
        super().__init__(client, key, scope, account, policy.timeout, options, corrected, tagged)
        self.policy, self.loop, self.declined = policy, _loop.get(), policy.declined
        # While this process knows that the operation is running, a lookup must not conclude that it never happened.
        self.outlasts_timeout = not policy.for_requests or bool(policy.lookup or policy.order and not policy.steps)
        if policy.timeout and (self.outlasts_timeout or policy.steps):
            options["_limit"] = policy.timeout
        if policy.lookup:
            self.has_lookup = True
            options["lookup"] = policy.lookup.describe(account, policy.by_account)
        if policy.order:
            options["pays"] = policy.order.field()
        self.in_threads: set[Future[None]] | None = None  # the running calls of an ASGI handler
        if self.outlasts_timeout and policy.for_requests and self.loop:
            self.in_threads = set()
            _watch_threadpool()

    def reserve(self, wait: float = 0) -> dict[str, Any] | None:
        """Answers the questions of the cluster, until it grants or refuses the reservation."""
        wait_until = time.monotonic() + wait
        for _ in range(_MAX_QUESTIONS):
            try:
                return self.reserve_with_order(wait_until)
            except _Asked as asked:
                question = asked.question
            except OncedError as error:
                record = error.record  # There is none if a step must wait for another one.
                if error.code == "outcome_unknown" and self.outcome is None and "token" in record:
                    self.notice(record["token"], record["attempt"], record.get("unknown_reason") or error.detail)
                raise
            if self.policy.lookup:
                self.policy.lookup.settle(question, self.target["account"], self.loop)
        raise OncedError("outcome_unknown", "the lookup has not settled the outcome yet", retry_after=1)

    def reserve_with_order(self, wait_until: float) -> dict[str, Any] | None:
        """Reserves the key, and answers the questions about its order. It raises those about the key."""
        order, status, late = self.policy.order, "", 0
        while True:
            wait = max(wait_until - time.monotonic(), 0)
            try:
                return super().reserve(wait)
            except _Asked as asked:
                question = asked.question
                if not order or not question.get("order"):
                    raise
            finally:
                if order and status:
                    self.options["pays"] = order.field()
            late += not wait
            if late > _MAX_QUESTIONS:
                raise OncedError("request_in_progress", "the order has changed during each of its lookups", retry_after=1)
            if wait or status != "unknown":  # A lookup that has outlasted its question would only do so again.
                status = order.status(self.client, _seconds("within", question["within"]))
            self.options["pays"] = order.field(token=question["token"], status=status)

    def look_up(self) -> tuple[str, Any, str]:
        """Asks the lookup about this attempt, whose handler has responded. Returns the arguments of end."""
        assert self.policy.lookup
        asked = {**self.options, "key": self.key, "attempt": self.attempt, "within": _lookup_time(self.timeout)}
        answer, _ = self.policy.lookup.ask(asked, self.account, self.loop)
        return answer["outcome"].replace("_", "-"), answer.get("response"), answer.get("reason", "")

    def reserve_again(self) -> bool:
        self.options.pop("lookup", None)  # This process knows the outcome.
        self.options.get("pays", {}).pop("answer", None)  # of the mode "observe"
        return super().reserve_again()

    def fail(self, error: BaseException) -> None:
        calls = list(self.in_threads or ())
        if not calls or self.outcome:
            super().fail(error)
            return

        def record_later() -> None:
            wait_for_all(calls)
            self.record(RECORD_TIMEOUT)

        self.end("unknown", reason=_ending_after(error)[2])
        _in_background(record_later)

    def can_change(self) -> bool:
        return bool(self.policy.lookup or self.policy.order) or super().can_change()

    def record_once(self, timeout: float) -> None:
        super().record_once(timeout)
        if self.recorded and self.left_unknown():
            self.notice(self.token, self.attempt, self.reason or "")

    def left_unknown(self) -> bool:
        """Reports whether on_unknown must learn of the outcome that was recorded."""
        return self.outcome == "unknown" and self.options.get("on_lapse") != "retry"

    def notice(self, token: int, attempt: int, reason: str, step: str | None = None) -> None:
        if self.policy.on_unknown:
            outcome = UnknownOutcome(self.key, self.target["scope"], self.target["account"], step, attempt, reason)
            _notify(self.client, self.policy.on_unknown, outcome, token, self.loop)

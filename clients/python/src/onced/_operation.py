"""One protected operation."""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from ._background import _Renewals, _in_background, _shared
from ._declines import _only_mark
from ._errors import NotExecuted, OncedError
from ._fingerprint import _base64url
from ._hooks import _Watch
from ._labels import _guards_in
from ._limits import CALL_TIMEOUT, RECORD_TIMEOUT
from ._results import _failure_of, _stored_result
from ._signal import Signal
from ._transport import _parse_time

if TYPE_CHECKING:
    from ._batches import _Member
    from ._lookups import Question
    from ._steps import Step

LOST = "stale_token", "already_completed", "outcome_unknown"  # The caller no longer holds the reservation.


def _ending_after(error: BaseException) -> tuple[str, None, str]:
    """Returns the arguments of Operation.end for an operation that has raised an exception."""
    outcome = "not-executed" if isinstance(error, NotExecuted) else "unknown"
    return outcome, None, f"the handler failed: {type(error).__name__}: {error}"


class Operation:
    """An operation that this process has reserved. A handler can use these attributes:

    key: the idempotency key.
    account: its account as a string, or None.
    token: a number that is larger for every later reservation. Other services can use it to refuse older attempts.
    attempt: 1, unless on_lapse is "retry" and an earlier attempt may have happened.
    lost: whether the reservation is lost, so that another attempt can run at the same time.
    signal: tells when the timeout is over.

    With the option steps, it can also call step and astep. The other methods are for the rest of onced. They wait for
    the cluster.
    """

    stopped: OncedError | None = None  # what the client gets instead of the response, because a step has failed
    outlasts_timeout = False  # The lease is still renewed after the timeout.
    has_steps = False  # It has effects only in steps.
    has_lookup = False
    declined: Callable[[Any], Any] | None = None  # says whether the result of its function is a decline
    would_refuse: str | None = None  # the code of the refusal that its reserve has ignored
    _ahead: _Member | None = None  # the first try of its next call, if an event loop has already made that

    def __init__(self, client, key, scope, account, timeout, options, corrected="", tagged=""):
        self.key, self.token, self.attempt, self.lost = key, 0, 0, False
        self.client, self.options, self.watch = client, options, _Watch()
        self.corrected = corrected  # the fingerprint as other servers compute it; see same_request
        self.tag = tagged and "~" + tagged.removeprefix("f1:")[:22]
        self.fingerprints = list(dict.fromkeys(filter(None, [options.get("fingerprint"), corrected])))
        self.target = {"scope": scope, "account": account}
        self.lease = options.get("lease") or 30
        self.renewed = 0.0  # when the last successful reserve or renew was sent
        self.lease_ends = 0.0  # by the cluster's clock
        self.timeout = timeout or float("inf")
        self.deadline = time.monotonic() + self.timeout
        self.expired = False  # The lease had expired before it was renewed.
        self.outcome = self.response = self.reason = None
        self.recorded = False  # The cluster has accepted the outcome.
        self.ended = False  # The cluster has accepted the outcome, or another attempt has the key.
        self.expires = None  # when the retention of the stored response ends
        self.other = None  # the replay of another attempt, whose response counts instead

    @property
    def account(self) -> str | None:
        return self.target["account"]

    @property
    def signal(self) -> Signal:
        return Signal(self.deadline)

    def step(self, name: str, function: Callable[[Step], Any], *, lookup: Callable[[Question], Any] | None = None,
             on_lapse: str = "hold", timeout: float | str | None = None,
             declined: Callable[[Any], Any] | None = None, pays: bool = False) -> Any:
        """Calls function with a Step, and returns its result. If an earlier attempt of the operation has finished the
        step with this name, it returns the stored result instead. The types of a result are those of Client.once.

        If nothing happened, the function raises NotExecuted. After any other exception, the step may have happened, and
        the operation stops. A retry then asks lookup, which requires the timeout of the step or of the operation. With
        on_lapse="retry", the operation does not stop, and a retry runs the step again.

        declined says whether a result of function or lookup had no effect. A guard lets another key run after an
        operation only if all of its steps were declined or not executed.

        pays marks the step that charges the order of a named operation. If a resume must not charge anymore, the step
        raises the error payment_canceled instead, and the function can undo its work in further steps.
        """
        raise RuntimeError(f"the operation cannot have the step {name!r}; pass steps=True to the middleware or to once")

    def astep(self, name: str, function: Callable[[Step], Any], *, lookup: Callable[[Question], Any] | None = None,
              on_lapse: str = "hold", timeout: float | str | None = None,
              declined: Callable[[Any], Any] | None = None, pays: bool = False) -> Coroutine[Any, Any, Any]:
        """Is like step for asyncio. It awaits the result of function, and cancels it after the timeout."""
        return self.step(name, function)

    def reserve(self, wait=0) -> dict | None:
        """Returns None if this process has the reservation, or the replay of a completed operation."""
        sent, timeout = self._ahead.began if self._ahead else time.monotonic(), self.client._reserve_timeout()
        try:
            reserved = self.client.reserve(self.key, **self.options, **self.target, wait=wait, timeout=timeout,
                                           _tag=self.tag, **self._take_ahead())
        except OncedError as error:
            follows_token = self.options.get("step") or self.options.get("operation", {}).get("resume")
            if error.code == "stale_token" and not follows_token:  # See section 3.7 of the specification.
                raise OncedError("unavailable", "the reservation ended before it arrived; send the request again with the "
                                 "same key", retry_after=1) from error
            if error.code == "idempotency_conflict" and self.same_request(error.record):
                self.options["fingerprint"] = error.record["fingerprint"]
                return self.reserve(wait)
            redirect = self.find_redirect() if error.code == "idempotency_conflict" else None
            if redirect:
                return redirect
            raise
        if reserved["replayed"]:
            return reserved
        if not self.token and not self.client._in_memory:
            _shared(_Renewals).add(self, self.lease / 3)
        self.token, self.attempt = reserved["token"], reserved["attempt"]
        self.would_refuse = reserved.get("would_refuse")
        self.step_seed = reserved["step_seed"] if self.options.get("steps") else ""
        self.earlier_steps = reserved.get("steps") or []
        self.renewed, self.lease_ends = sent, _parse_time(reserved["lease_expires_at"])
        return None

    def _take_ahead(self) -> dict[str, Any]:
        """Returns the option that continues that try. No later call may find it."""
        first, self._ahead = self._ahead, None
        return {"_ahead": first} if first else {}

    def same_request(self, record: dict) -> bool:
        """Reports whether a record with another fingerprint is for the same request.

        All releases must replay each other's records, so they all send the fingerprint of the first release. Behind
        nginx and uWSGI, and for forms in another order, it differs for requests with the same meaning. The owner of a
        record therefore ends with a tag, which is the start of a fingerprint without these faults.
        """
        if not self.tag or record.get("fingerprint") in (None, self.options["fingerprint"]):
            return False
        return record.get("owner", "").endswith(self.tag) or record["fingerprint"] == self.corrected

    def is_fresh(self) -> bool:
        """Reports whether the lease was renewed less than a second ago. The operation can only start then, so that
        others know when it has started at the latest if this process fails."""
        return not self.expired and time.monotonic() - self.renewed < min(self.lease, 1)

    def confirm(self, deadline: float = 0) -> None:
        """Renews the lease until the operation can start. If the lease has expired in the meantime, others may have
        concluded that the operation never happened, so it must not start (section 3.3 of the specification)."""
        deadline = deadline or time.monotonic() + CALL_TIMEOUT
        try:
            while not self.is_fresh():
                if self.expired:
                    raise OncedError("unavailable", "the lease expired before the operation started, so it did not run")
                if time.monotonic() > deadline:
                    raise OncedError("unavailable", "this process or the cluster is overloaded; nothing was started")
                self.renew(CALL_TIMEOUT)
        except OncedError as error:
            self.end("not-executed")
            _in_background(self.record, RECORD_TIMEOUT)
            raise OncedError("unavailable", error.detail, retry_after=1) from error
        self.start()

    def renew(self, timeout):
        sent = time.monotonic()
        renewed = self.client.renew(self.key, self.token, lease=self.lease, timeout=timeout, **self.target)
        ends = _parse_time(renewed["lease_expires_at"])
        self.expired = self.expired or ends - self.lease >= self.lease_ends
        self.renewed, self.lease_ends, self.lost = sent, ends, False

    def renew_in_background(self) -> float | None:
        """Renews the lease. Returns the time until the next renewal, or None if there is nothing left to renew."""
        if self.ended or time.monotonic() > self.deadline and not self.outlasts_timeout:
            return None
        try:
            self.renew(self.lease / 3)
            return self.lease / 3
        except OncedError as error:
            if self.ended or self.outcome and error.code in LOST:  # record got there first, or finds out what happened.
                return None
            self.client.log.warning("renewing the lease of a running operation failed: %s", error)
            self.lost = error.code in LOST or time.monotonic() > self.renewed + self.lease * 5 / 6
            return None if error.code in LOST else self.lease / 12

    def follows_another(self) -> bool:
        """Reports whether an earlier attempt may have happened."""
        return self.attempt > 1 and self.options.get("on_lapse") == "retry"

    def has_once_per(self) -> bool:
        """Reports whether a success refuses other keys, and a decline does not."""
        return "once_per" in self.options or "pays" in self.options

    def can_change(self) -> bool:
        """Reports whether a retry can get past an unknown outcome without an operator."""
        return self.options.get("on_lapse") == "retry"

    def start(self) -> tuple[Any, ...]:
        """Restarts the timeout, because waiting for the key does not count. Returns the arguments for a function."""
        self.deadline = time.monotonic() + self.timeout
        return ()

    def give_up(self, error: OncedError) -> bool:
        """Reports whether the outcome has become unknown, because the cluster has refused the response."""
        return False

    def raise_if_stopped(self, error: BaseException | None) -> None:
        """Raises the error of a step in place of the result or the exception of the function of once."""

    def succeed(self, response: dict, result: Any) -> Any:
        """Stores the result of Client.once. Returns the result that counts."""
        if outcome := _failure_of(result):
            self.end(outcome, reason=f"the function returned a response with status {result.status_code}")
        else:
            self.end("executed", response)
        self.record_or_continue()
        return self.replay(self.other) if self.other else result

    def replay(self, stored: dict[str, Any]) -> Any:
        """Returns the result that another attempt has stored."""
        return _stored_result(stored)

    def log_loss(self, cause: Exception) -> None:
        if isinstance(cause, OncedError):
            self.client.log.error("the cluster rejected a response, so it cannot be replayed: %s", cause)
        else:
            self.client.log.warning("the result of an operation cannot be stored, so a repeated call gets an error: %s", cause)

    def fail(self, error: BaseException):
        """Records that the operation ended with an exception, unless it has already ended."""
        if self.outcome is None:
            self.end(*_ending_after(error))
            self.record_or_continue()

    def end(self, outcome, response=None, reason=""):
        """Sets how the operation ended. record then stores it."""
        self.outcome, self.response, self.reason = outcome, response, reason

    def record_or_continue(self):
        """Records the outcome. If this takes too long, it continues in the background."""
        if not self.record(CALL_TIMEOUT):
            self.client.log.warning("the outcome of an operation is not stored yet; trying again")
            _in_background(self.record, RECORD_TIMEOUT)

    def record(self, timeout) -> bool:
        """Repeats each call until the cluster accepts or refuses it. Returns False after the timeout."""
        deadline, pause = time.monotonic() + timeout, 0.02
        while not self.ended:
            try:
                self.record_once(max(deadline - time.monotonic(), 0.1))
                self.ended, self.response = True, None
            except OncedError as error:  # such as a refused token, which can be replaced
                self.client.log.warning("recording the outcome of an operation failed: %s", error)
                if time.monotonic() + pause > deadline:
                    return False
                time.sleep(pause)
                pause = min(2 * pause, 2)
        return True

    def record_once(self, timeout):
        target = {**self.target, "timeout": timeout}
        while self.outcome == "executed":
            try:
                record = self.client.complete(self.key, self.token, self.response, **target, **self._take_ahead())
                self.recorded, self.expires = True, record.get("expires_at")
                return
            except OncedError as error:
                if self.give_up(error):
                    break
                if error.code in LOST:
                    if self.reserve_again():
                        return
                elif error.code not in ("response_too_large", "invalid_request"):
                    raise
                else:
                    self.log_loss(error)
                    if self.response.get("body_omitted"):
                        self.end("unknown", reason="the cluster rejected the response")
                    else:
                        self.response = _only_mark(self.response)
        if self.response:
            for digest in self.fingerprints:
                self.store_redirect(digest)
            self.response = None
        try:
            if self.outcome == "not-executed":
                self.client.release(self.key, self.token, **target)
            else:
                self.report_unknown(target)
            self.recorded = True
        except OncedError as error:
            if error.code not in LOST:
                raise

    def report_unknown(self, target: dict[str, Any]) -> None:
        self.client.complete(self.key, self.token, unknown=self.reason, **target)

    def reserve_again(self) -> bool:
        """Reserves the key again, because the reservation was lost before the response was stored. Returns True if
        another attempt has the key, so that there is nothing left to do."""
        # The operation has run, so a guard must know it, and can no longer refuse it.
        if _guards_in(self.options) or "pays" in self.options:
            self.options["observe_guards"] = True
        try:
            self.other = self.reserve()
            return self.other is not None
        except OncedError as error:
            if error.code == "outcome_unknown" and error.record.get("token"):
                self.token = error.record["token"]
                return False
            if error.code not in ("request_in_progress", "idempotency_conflict", "key_expired", "outcome_unknown",
                                  "guard_already_done"):
                raise
            self.client.log.warning("the reservation was lost before the response was stored: %s", error)
            return True

    # A service can redirect a request with 307 or 308, for example to add a slash to the path. The key is released, and
    # the client repeats the request at the second URL, with another fingerprint. If a later retry starts at the first
    # URL again, it conflicts with the record of the second one. It then gets the redirect again, which is stored in the
    # scope onced:gateway.

    def redirect_key(self, digest) -> str:
        text = " ".join(json.dumps(part) for part in (self.target["scope"], self.key, digest))
        return f"redirect.{_base64url(hashlib.sha256(text.encode()).digest())}."

    def store_redirect(self, digest):
        key = self.redirect_key(digest) + f"{2 ** 53 - self.token:016d}"  # sorts the latest redirect first
        target = {"scope": "onced:gateway", "account": self.target["account"], "timeout": CALL_TIMEOUT}
        retention = min((self.options.get("retention") or 24 * 3600) + 3600, 400 * 24 * 3600)
        of = hashlib.sha256(f"{self.target['scope'] or ''}\0{self.key}".encode())
        labels = {"redirect_of": _base64url(of.digest())}  # An erasure of the key finds the redirect by this label.
        try:
            reserved = self.client.reserve(key, retention=retention, on_lapse="retry", owner="onced", labels=labels, **target)
            if not reserved["replayed"]:
                self.client.complete(key, reserved["token"], self.response, **target)
        except OncedError as error:
            if error.code not in ("response_too_large", "invalid_request", "quota_exceeded"):
                raise
            self.client.log.error("a redirect cannot be stored, so a later retry at its URL gets a conflict: %s", error)

    def find_redirect(self) -> dict | None:
        target = {"account": self.target["account"], "timeout": CALL_TIMEOUT}
        for prefix in map(self.redirect_key, self.fingerprints):
            query = urlencode({"scope": "onced:gateway", "state": "completed", "prefix": prefix, "limit": 1})
            page = self.client._call("GET", f"/v1/keys?{query}", None, "records", **target)
            if page["records"]:
                return self.client.get(page["records"][0]["key"], scope="onced:gateway", **target)
        return None


def _abandon(operation):
    """Releases the key of an operation that does not start."""
    if isinstance(operation, Operation):
        operation.end("not-executed")
        operation.record_or_continue()

"""Errors."""

from __future__ import annotations

import itertools
import weakref
from typing import Any

_ticks = itertools.count(1)  # orders the events of nested calls
_created: dict[int, int] = {}  # the tick of each NotExecuted, by its id, so that a copy does not inherit it

CODES = {  # the status, the advice, and the title of each error (section 5.12 of the specification)
    "idempotency_key_required": (400, "fix", "An idempotency key is required"),
    "idempotency_key_invalid": (400, "fix", "The idempotency key is invalid"),
    "invalid_request": (400, "fix", "The request is invalid"),
    "unauthenticated": (401, "fix", "The credentials are missing or unknown"),
    "forbidden": (403, "fix", "The credentials do not allow this request"),
    "key_not_found": (404, "fix", "The key has no record"),
    "request_in_progress": (409, "same_key", "The first request with this key is still running"),
    "idempotency_conflict": (409, "fix", "The key was used for a different request"),
    "outcome_unknown": (409, "same_key", "The operation may have happened"),
    "key_expired": (409, "stop", "The key has expired"),
    "stale_token": (409, "stop", "The caller no longer holds the reservation"),
    "already_completed": (409, "stop", "The record is already completed"),
    "response_not_kept": (409, "stop", "The operation is done, but its response was not kept"),
    "step_not_executed": (409, "stop", "The operation has continued without this step"),
    "guard_in_progress": (409, "same_key", "Another request for the same thing is still running"),
    "guard_outcome_unknown": (409, "same_key", "Another request for the same thing may have taken effect"),
    "guard_already_done": (409, "stop", "Another request for the same thing has already been processed"),
    "operation_pending": (409, "same_key", "The request is stored, but its operation has not ended yet"),
    "payment_canceled": (409, "stop", "The operation was interrupted, and will not make its payment"),
    "response_too_large": (413, "fix", "The response is too large to store"),
    "request_too_large": (413, "fix", "The request is too large"),
    "rate_limited": (429, "same_key", "Too many requests"),
    "quota_exceeded": (429, "same_key", "Too many idempotency keys are in use"),
    "upstream_unavailable": (503, "same_key", "The service behind the gateway cannot be reached"),
    "unavailable": (503, "same_key", "onced is temporarily unavailable"),
}


class OncedError(Exception):
    """An error of onced. code is the reason, such as "request_in_progress". retry says what to do next:

    same_key: Repeat the call with the same key, after retry_after seconds.
    stop: Do not repeat the operation, not even with a new key, until someone has checked whether it happened.
    fix: Correct the call.
    """

    final = False  # A node has refused the call, so it must not be repeated.
    uncertain = False  # The call may have taken effect in spite of the error.
    _refused = None  # why a node has turned a new key away

    def __init__(self, code, detail, *, retry=None, retry_after=None, record=None):
        if isinstance(detail, dict) and detail.keys() >= {"code", "detail", "retry"}:  # the args of another error
            super().__init__(code)
            vars(self).update(detail)
            return
        super().__init__(f"{code}: {detail}")
        self.status, advice, self.title = CODES.get(code, CODES["unavailable"])
        self.code, self.detail, self.retry, self.retry_after = code, detail, retry or advice, retry_after
        self.record = record or {}  # the record that caused the error, without its response

    @property
    def args(self) -> tuple[Any, ...]:
        """The message and the fields. Celery's JSON serializer keeps nothing else, and passes them to the class."""
        if type(self).__init__ is not OncedError.__init__ or len(super().args) != 1:
            return super().args
        names = "code", "detail", "retry", "retry_after", "status", "title", "record", "final", "uncertain"
        return (*super().args, {name: getattr(self, name) for name in names})

    @args.setter
    def args(self, args: tuple[Any, ...]) -> None:
        BaseException.args.__set__(self, args)

    def __reduce__(self) -> tuple[Any, ...]:
        return _new_error, (type(self), super().args), vars(self)


def _new_error(kind: type[OncedError], args: tuple[Any, ...]) -> OncedError:
    """Returns an error without calling its constructor, which can have other parameters in a subclass."""
    return kind.__new__(kind, *args)


def _is_guard_refusal(error: BaseException) -> bool:
    """Reports whether a guard has refused a key, which therefore stays unused."""
    return isinstance(error, OncedError) and str(error.code).startswith("guard_")


def _order_is_paid() -> OncedError:
    return OncedError("guard_already_done", "The order is already paid. Do not send this request again, even with a new key.")


def _too_large(limit: int) -> OncedError:
    return OncedError("request_too_large", f"the request body exceeds {limit} bytes")


def _unreadable_body() -> OncedError:
    return OncedError("idempotency_key_invalid", "the body cannot be parsed, so its key cannot be read")


def _incomplete_body() -> OncedError:
    # An earlier request with the same key may have been executed, so the client must not use a new one.
    return OncedError("invalid_request", "the request body is incomplete", retry="same_key", retry_after=1)


class _GuardInside(OncedError):
    """Says that a guard cannot work, because an outer middleware has reserved the key without it, or a gateway holds the order."""


class NotExecuted(Exception):
    """Says that an operation had no effect, so that its key can be used again."""

    def __init__(self, *args: Any, **named: Any) -> None:
        super().__init__(*args, **named)
        _created[id(self)] = next(_ticks)
        weakref.finalize(self, _created.pop, id(self), None)


class _Unprotected(Exception):
    """Says that a request passes. It has no key and needs none, or an outer middleware runs it with the same record."""


class _Asked(Exception):
    """Says that the cluster has responded to a reserve with a question for the lookup. This is not a reservation."""

    def __init__(self, question: dict[str, Any]) -> None:
        super().__init__("the cluster asks for a lookup")
        self.question = question

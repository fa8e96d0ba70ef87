"""Refusals of a guard inside another operation.

A call of once that a guard refuses has no effect, but the handler around it can have had one before. Its key is released
only if it has promised otherwise: with steps, or explicitly.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ._errors import OncedError, _is_guard_refusal

if TYPE_CHECKING:
    from ._operation import Operation


def _outcome_after_refusal(operation: Operation, status: int) -> tuple[str, str] | None:
    """Returns the outcome and the reason if a response passes on the refusal of the handler's last call of once. If it
    were stored, it would repeat the advice to wait for good."""
    refusal = operation.watch.refusal
    if not refusal or status < 400 or status < 500 and refusal.retry != "same_key":
        return None
    if operation.has_steps:
        return "not-executed", ""
    if status in (409, 423) or any(name == type(refusal).__name__ for name, *_ in operation.watch.errors):
        return "unknown", (f"the handler responded with status {status} after {refusal.code}; if nothing happens before "
                           "that call of once, set the header Onced-Outcome: not-executed")
    return None


def _own_error(operation: Operation, error: BaseException) -> BaseException:
    """Returns what once raises after its function has raised an error. Its caller would take an inner error for its
    own, which says that nothing has run."""
    if operation.watch.is_inner(error):
        own = OncedError("outcome_unknown", "an inner call has failed, and the operation may have had an effect before it",
                         retry="stop")
        if operation.can_change():
            own.retry, own.retry_after = "same_key", 1
        own.__cause__ = error
        return own
    if not isinstance(error, OncedError) or not _is_guard_refusal(error):
        return error
    if operation.has_steps and not operation.follows_another() and not operation.stopped:
        return error
    own = OncedError("outcome_unknown", f"the operation was interrupted by {error.code}, and may have had an effect "
                     "before; if it cannot, catch that error, and raise NotExecuted",
                     retry=error.retry if operation.can_change() else "stop")
    own.__cause__ = error
    return own

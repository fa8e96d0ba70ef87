"""The guards of a client in memory. They follow section 3.16 of the specification."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from ._errors import OncedError
from ._labels import _guards_in

_Record = dict[str, Any]

_GUARD_DETAILS = {  # by code; the later it comes, the less there is to wait for
    "guard_in_progress": "is still running. This one was not started. Send it again in a moment.",
    "guard_outcome_unknown": "may have taken effect. This one was not started.",
    "guard_already_done": "has already been processed. This one was not started. Do not send it again, even with a new key.",
}


def _subject_of(fields: _Record) -> _Record:
    """Returns the labels and guards of a reserve or a record."""
    return {"labels": fields["labels"], **_guards_in(fields)} if "labels" in fields else {}


def _guard_counts(record: _Record, guard: _Record, other: _Record) -> bool:
    """Reports whether another record has the same guard for the same value."""
    return any(theirs["name"] == guard["name"] and other["labels"][theirs["label"]] == record["labels"][guard["label"]]
               and (other["tenant"] == record["tenant"] or guard["across_accounts"] and theirs["across_accounts"])
               for theirs in _guards_in(other).values())


def _contradicts(record: _Record, fields: _Record) -> bool:
    """Reports whether a reserve has a guard of its record, but for another value."""
    return any(old["name"] == new["name"] and record["labels"][old["label"]] != fields["labels"][new["label"]]
               for old in _guards_in(record).values() for new in _guards_in(fields).values())


def _goes_on(record: _Record) -> bool:
    """Reports whether an operation is running, or will be resumed."""
    return bool(record["state"] == "in_progress" or "operation" in record and not record["operation"].get("stopped"))


def _blocks(record: _Record) -> bool:
    if record["state"] == "completed":
        is_success = "once_per" in record or "pays" in record and record.get("order_status") != "failed"
        return is_success and not record.get("declined")
    return bool(_guards_in(record)) or "pays" in record


def _guard_refusal(new: _Record, others: Iterable[_Record], is_idle: Callable[[_Record], bool]) -> OncedError | None:
    """Returns the error with which the guards of a new record refuse it, or None."""
    obstacles = []
    for other in others:
        for option, guard in _guards_in(new).items():
            if not _guard_counts(new, guard, other) or other.get("declined") or is_idle(other):
                continue
            if other["state"] != "completed":
                obstacles.append(("guard_outcome_unknown" if not _goes_on(other) else "guard_in_progress", guard, other))
            elif option == "once_per":
                obstacles.append(("guard_already_done", guard, other))
    if not obstacles:
        return None
    code, guard, other = max(obstacles, key=lambda obstacle: list(_GUARD_DETAILS).index(obstacle[0]))
    can_change = "operation" not in other and ("lookup" in other or other["resumable"] or other["on_lapse"] == "retry")
    stops = code == "guard_already_done" or code == "guard_outcome_unknown" and not can_change
    return _guard_error(code, guard["label"], stops)


def _guard_error(code: str, label: str, stops: bool) -> OncedError:
    return OncedError(code, f"Another request for the same {label} {_GUARD_DETAILS[code]}",
                      retry="stop" if stops else "same_key", retry_after=None if stops else 1)

"""The orders of a client in memory. They follow section 3.19 of the specification, without its time limits."""

from __future__ import annotations

from ._declines import _declines, _marks
from ._errors import OncedError
from ._memoryguards import _Record, _goes_on, _guard_error


def _order_id(record: _Record) -> tuple[str, ...]:
    """Returns the name and the parts of the order of a reserve or a record, or () if it has none."""
    return (record["pays"]["name"], *record["pays"]["order"]) if "pays" in record else ()


def _undid_steps(record: _Record) -> bool:
    """Reports whether the response of an operation frees its order, although its steps had an effect."""
    response = record["response"]
    return "canceled" in record or ("pays" in record and not record["ran_before"] and _declines(response)
                                    and bool(_marks(response["headers"]) or record["pays"]["proof"]))


def _judge_order(status: str, proof: bool, members: list[_Record]) -> tuple[list[_Record], OncedError | None]:
    """Returns the records of an order that an answer settles, and the refusal of the attempt, if any."""
    if status not in ("paid", "unpaid", "failed") or any(_goes_on(member) for member in members):
        return [], _guard_error("guard_in_progress", "order", stops=False)
    unknown = [member for member in members if member["state"] == "unknown" and not member["resumable"]]
    done = [member for member in members if member["state"] == "completed"]
    if status == "paid":
        return unknown, _guard_error("guard_already_done", "order", stops=True)
    settled = [member for member in unknown + (done if status == "failed" else []) if proof and member["pays"]["proof"]]
    if any(member not in settled for member in done):
        return settled, _guard_error("guard_already_done", "order", stops=True)
    stops = any("operation" in member for member in members)
    return settled, _guard_error("guard_outcome_unknown", "order", stops) if len(settled) < len(members) else None

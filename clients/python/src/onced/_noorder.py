"""Requests without a valid order, which their first attempt may have removed from the session."""

from __future__ import annotations

import time
from typing import Any

from ._errors import OncedError, _order_is_paid
from ._operation import Operation

_RECORD_POLL_INTERVAL = 0.2  # seconds


def _find_without_order(operation: Operation, wait: float, no_order: OncedError) -> dict[str, Any]:
    """Returns the finished record of such a request, or raises its refusal. It only reads, because a reserve could start an
    attempt that holds no order."""
    client, deadline = operation.client, time.monotonic() + wait
    while True:
        try:
            record: dict[str, Any] = client.get(operation.key, **operation.target, timeout=client._reserve_timeout())
        except OncedError as error:
            raise (no_order if error.code == "key_not_found" else error) from None
        if record["state"] == "expired":
            raise OncedError("key_expired", "the key was already used, and its response is no longer kept")
        if record.get("fingerprint") not in operation.fingerprints and not operation.same_request(record):
            if redirect := operation.find_redirect():
                return redirect
            raise OncedError("idempotency_conflict", "the key was first used for a different request")
        if record.get("order_status") == "paid":  # Its response is a placeholder.
            raise _order_is_paid()
        if record["state"] == "completed":
            return record
        if record["state"] != "in_progress":
            raise OncedError("outcome_unknown", "This operation may have happened. Do not repeat it until it has been checked.",
                             retry="stop")
        if time.monotonic() >= deadline:
            raise OncedError("request_in_progress", "the first request with this key is still running", retry_after=1)
        time.sleep(_RECORD_POLL_INTERVAL)

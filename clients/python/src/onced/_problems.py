"""Errors as HTTP responses."""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence

from ._errors import OncedError, _GuardInside, _is_guard_refusal
from ._nesting import _current
from ._operation import Operation
from ._outage import _should_log


def error_response(error: BaseException) -> tuple[bytes, int, dict[str, str]]:
    """Returns the body, the status, and the headers that tell a client about an OncedError. It raises any other error.

    It hides problems between this service and its cluster, and logs them instead.
    """
    if not isinstance(error, OncedError):
        raise error
    if error.code == "unavailable" or error.final and error.code in ("unauthenticated", "forbidden"):
        if _should_log(error):
            logging.getLogger("onced").error("a request failed, because a call to the cluster did: %s", error)
        error = OncedError("unavailable", "the request cannot be processed now; send it again with the same key",
                           retry_after=error.retry_after or 1)
    headers, body = _problem_response(error)
    handler = _current.get()
    if isinstance(handler, Operation) and not handler.has_steps:  # It can have had an effect before the inner call.
        headers = [line for line in headers if line[0] != "onced-outcome"]
        handler.watch.statuses.add(error.status)
        handler.watch.last_error = error
    return body, error.status, dict(headers)


def _problem_response(error: OncedError, markers: Sequence[tuple[str, str]] = ()) -> tuple[list[tuple[str, str]], bytes]:
    """Returns an error as application/problem+json (RFC 9457). The first header is the content type."""
    problem = {"type": f"/problems/{error.code}", "title": error.title, "status": error.status,
               "detail": error.detail, "code": error.code, "retry": error.retry}
    headers = [("content-type", "application/problem+json"), ("cache-control", "no-store"), *markers]
    if error.retry_after:
        problem["retry_after"] = error.retry_after
        headers.append(("retry-after", str(error.retry_after)))
    if error.code == "unauthenticated":
        headers.append(("www-authenticate", "Bearer"))
    if error.code in ("request_in_progress", "outcome_unknown", "operation_pending") and not markers:
        headers.append(("onced-outcome", "unknown"))  # A gateway in front of this service must not store the error.
    if _is_guard_refusal(error) or isinstance(error, _GuardInside):
        headers.append(("onced-outcome", "not-executed"))  # The key must stay unused at such a gateway too.
    return headers, json.dumps(problem).encode()

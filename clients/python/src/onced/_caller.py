"""Callers of a protected service."""

from __future__ import annotations

import http.client
import itertools
import json
import random
import re
import secrets
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from urllib.parse import urlsplit

from ._durations import _seconds
from ._errors import OncedError
from ._transport import _json_object


def new_key() -> str:
    """Returns a new idempotency key. Create it before the first attempt, and store it with the order. If the order has
    an ID, use that instead."""
    return secrets.token_hex(16)


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self):
        return json.loads(self.body)


def send_once(request: urllib.request.Request, key: str, timeout: float | str = 40) -> Response:
    """Sends a request, and repeats it with the same key until its result is known.

        order = urllib.request.Request("https://shop.example/charge", json.dumps(data).encode(),
                                       {"Content-Type": "application/json"})
        response = onced.send_once(order, key="order-42")

    The response can be a rejection by the service, such as 402. If there is no final response, the function raises an
    OncedError, whose retry says what to do. timeout limits one attempt, and must be longer than the operation can take.
    """
    if request.get_method() in ("GET", "HEAD") or not isinstance(request.data, (bytes, type(None))):
        raise ValueError("send_once requires a method such as POST, and a body of type bytes")
    timeout = _seconds("timeout", timeout)
    request.add_header("Idempotency-Key", key)
    opener = urllib.request.build_opener(_Redirects)
    give_up_at = time.monotonic() + 2 * timeout + 60
    for attempt in itertools.count():
        response, cause, advice = None, None, Advice("same_key", repeat=True)
        try:
            try:
                reply = opener.open(request, timeout=timeout)
            except urllib.error.HTTPError as error:  # any status except 2xx
                reply = error
            with reply:
                response = Response(reply.status, reply.headers, reply.read())
            advice = advise(response.status, response.headers, response.body)
        except (OSError, http.client.HTTPException) as error:
            cause = error
        if advice.advice == "done":
            return response
        pause = advice.retry_after or min(2 ** attempt, 10) * random.uniform(0.5, 1)
        if not advice.repeat or time.monotonic() + pause > give_up_at:
            last = f"the last response had status {response.status}" if response else f"the last error was: {cause}"
            detail = f"the result is not known yet; try again later with the same key ({last})"
            raise OncedError(advice.code or "outcome_unknown", advice.detail or detail, retry=advice.advice) from cause
        time.sleep(pause)


@dataclass
class Advice:
    """What a caller does after a response."""

    advice: str  # "done", or a value of OncedError.retry
    repeat: bool = False  # whether to send the request again without asking anyone
    retry_after: int | None = None  # seconds to wait before that, if the response says it
    code: str | None = None
    detail: str | None = None


def advise(status: int, headers, body: bytes) -> Advice:
    """Returns what to do after a response. send_once uses it, and you can use it with other HTTP libraries."""
    retry_after = headers.get("Retry-After") or ""
    retry_after = int(retry_after) if re.fullmatch("[0-9]{1,9}", retry_after) else None  # It can be a date.
    problem = _json_object(body) if status >= 400 else {}
    for found in problem, problem.get("error"):  # In the contract "stripe", the error is a member.
        if isinstance(found, dict) and found.get("retry") in ("same_key", "stop", "fix"):
            return Advice(found["retry"], found["retry"] == "same_key", retry_after or found.get("retry_after"),
                          found.get("code"), found.get("detail") or found.get("message"))
    replayed = headers.get("Idempotency-Replayed") or headers.get("Idempotent-Replayed")
    if replayed == "true" or replayed and status < 500:
        return Advice("done")
    # Without the header, the response is not from onced. If it is not a temporary error of a proxy, it can be a login
    # page, or the route is not protected. Then every repetition would run the operation again.
    return Advice("same_key", status >= 500 or status == 429, retry_after)


class _Redirects(urllib.request.HTTPRedirectHandler):
    """Follows only redirects that ask for the same request at another URL of the same host."""

    http_error_308 = urllib.request.HTTPRedirectHandler.http_error_302

    def redirect_request(self, request, _body, status, _reason, _headers, url):
        old, new = urlsplit(request.full_url), urlsplit(url)
        if status in (307, 308) and old.hostname == new.hostname and new.scheme in (old.scheme, "https"):
            return urllib.request.Request(url, request.data, request.headers, method=request.get_method())
        return None

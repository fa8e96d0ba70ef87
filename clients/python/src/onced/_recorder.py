"""The response of a handler, and the reply to its client."""

from __future__ import annotations

import http.client

from ._declines import _passed_marks
from ._refusals import _outcome_after_refusal
from ._request import Request
from ._responses import _end_to_end, _markers, _values


def _status_line(status) -> str:
    return f"{status} {http.client.responses.get(status, 'Status')}"


class _Reply:
    """A response to a client, or the rest of one that is streamed."""

    def __init__(self, status, headers, body, streamed=False):
        self.status, self.headers, self.body, self.streamed = status, headers, body, streamed

    def all_headers(self) -> list:
        return self.headers + ([] if self.status in (204, 304) else [("content-length", str(len(self.body)))])

    def start_wsgi(self, start_response) -> bytes:
        if not self.streamed:
            start_response(_status_line(self.status), self.all_headers())
        return self.body


class _Recorder:
    """The response of a handler. It stays in memory until it is stored.

    A response that exceeds the limit is streamed. Only its last byte has to wait until the outcome is recorded. An
    event stream is sent at once, and only its end has to wait. It is stored too, unless it exceeds the limit.
    """

    def __init__(self, limit, operation):
        self.limit, self.operation = limit, operation
        self.status, self.headers = 0, []
        self.body, self.size = bytearray(), 0  # the part that is not sent yet, and the size of the whole body
        self.sent = bytearray()  # the part of an event stream that is sent
        self.streaming = self.omitted = self.cut_short = False
        self.earlier_errors = 0  # the number of exceptions before the response began

    def start(self, status, headers):
        if self.size:
            raise RuntimeError("the handler started a second response after it had sent a part of the first one")
        self.status, self.headers = status, list(headers)
        self.earlier_errors = len(self.operation.watch.errors)

    def has_events(self) -> bool:
        return "".join(_values(self.headers, "content-type")).partition(";")[0].strip().lower() == "text/event-stream"

    def kept(self) -> bytes | None:
        """Returns the whole body, or None if it is not stored."""
        return None if self.omitted else bytes(self.sent + self.body)

    def write(self, data) -> bytes:
        """Adds a part of the body. Returns what can be sent now."""
        self.body += data
        self.size += len(data)
        events = self.has_events()
        if not data or self.size <= self.limit and not events:
            return b""
        self.omitted = self.omitted or self.size > self.limit
        if self.operation.stopped or _misleads(self.status, self.outcome(complete=False)[0],
                                               self.operation.follows_another()):
            self.body.clear()  # The client gets an error instead.
            self.omitted = True
            return b""
        self.streaming = True
        end = len(self.body) if events and not _values(self.headers, "content-length") else len(self.body) - 1
        data = bytes(self.body[:end])
        del self.body[:end]
        if not self.omitted:
            self.sent += data
        return data

    def write_all(self, data):
        """Adds the whole body, which is sent after the outcome is recorded."""
        self.body, self.size, self.omitted = data, len(data), len(data) > self.limit

    def copy(self, data: bytes) -> None:
        """Adds a part of a body that is sent without the recorder."""
        self.size += len(data)
        self.omitted = self.size > self.limit
        if not self.omitted:
            self.body += data

    def head(self, request: Request) -> list:
        """Returns the headers of a response that is streamed."""
        length = [("content-length", value) for value in _values(self.headers, "content-length")]
        return _end_to_end(self.headers) + length + _markers(False) + _passed_marks(request, self.status, self.headers)

    def reply(self, request: Request) -> _Reply:
        """Returns the response for the first client, or the rest of it."""
        headers = _end_to_end(self.headers) + _markers(False, self.operation.expires)
        headers += _passed_marks(request, self.status, self.headers)
        return _Reply(self.status, headers, bytes(self.body), streamed=self.streaming)

    def may_follow_effect(self) -> bool:
        """Reports whether the response looks like that of a login check or a rate limiter, but can be the handler's."""
        return (self.status in (401, 429) and not _values(self.headers, "onced-outcome")
                and self.operation.watch.started is not False)

    def outcome(self, complete=True) -> tuple:
        """Returns how the operation ended, and the reason for operators if this is unknown."""
        if self.operation.stopped:
            return "unknown", self.operation.stopped.detail
        length = "".join(_values(self.headers, "content-length"))
        if complete and length.isdigit() and self.size < int(length) and self.status not in (204, 304):
            return "unknown", f"the handler wrote {self.size} of {length} bytes"
        if self.cut_short:
            return "unknown", "the handler did not end its response"
        if self.has_events() and len(self.operation.watch.errors) > self.earlier_errors:
            return "unknown", f"the event stream broke off after the exception {self.operation.watch.errors[-1][0]}"
        reported, reason = _values(self.headers, "onced-outcome"), f"the handler responded with status {self.status}"
        watch = self.operation.watch
        passes_on_inner = not reported and self.status in watch.statuses
        if reported != ["executed"] and (watch.raised_inner or passes_on_inner):
            return "unknown", f"{reason} after the error of an inner call"
        if reported == ["declined"]:  # It has run, and its response is the result.
            return "executed", ""
        if reported in (["executed"], ["not-executed"]):
            return reported[0], ""
        if reported:
            return "unknown", f"{reason} and Onced-Outcome: {', '.join(reported)}"
        releases = self.status in (307, 308, 401, 421, 425, 429)
        opens_guard = 400 <= self.status < 500 and not self.operation.has_steps and self.operation.has_once_per()
        frees = releases or opens_guard and self.status != 402
        if frees and (framework := self.operation.watch.unwatched()):
            return "unknown", f"{reason}, and {framework} may have handled an exception that the middleware did not see"
        if after_refusal := _outcome_after_refusal(self.operation, self.status):
            return after_refusal
        if frees and watch.last_error and not self.operation.has_steps:
            return "unknown", f"{reason} after the error of an inner call"
        raised = self.operation.watch.doubt(self.status, releases)
        if raised:
            return "unknown", f"{reason} after the exception {raised}"
        if self.status == 429 and watch.may_miss_error() and not self.operation.has_lookup:
            return "unknown", f"{reason}, perhaps after an exception; if nothing has happened, set Onced-Outcome: not-executed"
        if releases:
            return "not-executed", ""
        if opens_guard and (raised := self.operation.watch.surprise(self.status)):  # It can be a bug after the charge.
            return "unknown", f"{reason} after the exception {raised}; if nothing has happened, set Onced-Outcome: declined"
        return "executed" if 200 <= self.status < 500 and self.status != 408 else "unknown", reason


def _misleads(status, outcome, follows_another) -> bool:
    """Reports whether a client would take a response for the final result, although the operation may have happened."""
    rejected = 400 <= status < 500 and outcome == "not-executed"
    return status < 500 and outcome == "unknown" or rejected and follows_another

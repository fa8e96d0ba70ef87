"""Combines concurrent calls into batches, which saves CPU time here and on the node.

A batch is only a shortcut for the first try of a call. What it does not decide continues alone, in Client._call. The
thread of its first member sends it, so there is no thread to restart after a fork, or to wait for at a shutdown.
"""

from __future__ import annotations

import collections
import http.client
import os
import threading
import time
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ._background import _in_background
from ._durations import _seconds
from ._errors import OncedError
from ._greenlets import _locks_block_greenlets
from ._keys import _account_name, tenant_of
from ._transport import _encode_fields, _error_of, _Node

if TYPE_CHECKING:
    from ._client import Client

_BUSY_CALLS = 3  # With fewer concurrent calls, a batch is not worth the wait.
_GATHER_PAUSES = [0.001] * 5  # seconds. A batch leaves after a pause in which nobody has joined it.
_BATCH_TIME = 0.5  # seconds for the response. A replay must not wait long for members that need a majority.
_ALONE_TIME = 5  # seconds without batches after one has failed
_MIN_TIMEOUT = 2  # seconds. A call with a shorter timeout or lease cannot afford a batch that fails.
_MAX_MEMBERS = 32  # Proxies often refuse bodies above 1 MiB.
# A large call would delay the others, and a node applies max_request_bytes only to single calls. Renewals cannot wait.
_MAX_MEMBER_BYTES = {"reserve": 1 << 10, "release": 1 << 10, "complete": 16 << 10}


class _Member:
    """A call that a batch may contain. Its options are those of Client._call."""

    body = b""
    result: dict[str, Any] | None = None
    resume: Callable[[], None] | None = None  # continues a call for which no thread waits
    uncertain = False  # It may have taken effect in a batch.
    has_left = False  # No batch may send it anymore.

    def __init__(self, client: Client, key: str, call: str, fields: dict[str, Any], scope: str, *, account: Any = None,
                 wait: Any = 0, timeout: Any = 30, quiet: bool = False) -> None:
        self.client, self.key, self.call = client, key, call
        self.fields, self.scope, self.account = fields, scope or "", account
        self.may_wait, self.timeout = bool(wait), _seconds("timeout", timeout)
        self.began = time.monotonic()

    def wait(self) -> None:
        """Takes part in a batch if it can, and waits for its end."""
        if batch := self.join():
            if batch.leader is self:
                batch.lead()
            elif batch.running.acquire(timeout=_BATCH_TIME):
                batch.running.release()  # wakes the next member
            with batch.lane.lock:
                self.has_left = True

    def then(self, resume: Callable[[], None], submit: Callable[[Callable[[], None]], None]) -> None:
        """Is like wait, but returns at once, and calls resume afterward. submit runs a function in a thread."""
        self.resume = resume
        if not (batch := self.join()):
            submit(resume)
        elif batch.leader is self:
            try:
                submit(batch.lead)
            except RuntimeError:  # The process is ending. Later calls must not wait for this batch.
                batch.lane.close(batch)
                raise

    def join(self) -> _Batch | None:
        client = self.client
        node, cluster = client.nodes[client._current], client.cluster_id
        if not cluster or not node.enforces or self.began < node.alone_until or not self.may_join():
            return None
        # Reserves never delay the calls of holders. A forked process lacks the thread that would send its parent's batch.
        lane: _Lane = client._lanes[node, cluster, self.call == "reserve", not self.resume, os.getpid()]
        if not lane.enter(self):
            return None
        tenant = None if self.account is None else tenant_of(_account_name(self.account, client.log))
        self.body = _encode_fields({**self.fields, "op": self.call, "key": self.key, "scope": self.scope, "tenant": tenant})
        return lane.add(self, node, cluster) if len(self.body) <= _MAX_MEMBER_BYTES[self.call] else None

    def may_join(self) -> bool:
        if _locks_block_greenlets():
            return False  # Its wait could stop the greenlet that sends the batch.
        if self.may_wait and "answer" in (self.fields.get("pays") or ()):
            return False  # Its repetition would skip the node's pause before the next lookup.
        if type(self.scope) is not str or not isinstance(self.key, str):
            return False  # JSON and a URL spell an enum differently, so its retry would miss the record.
        if "tenant" in self.fields:
            return False  # A batch would ignore this mistake.
        return self.call in _MAX_MEMBER_BYTES and min(self.timeout, self.fields.get("lease") or 30) >= _MIN_TIMEOUT

    def decide(self, expected: str) -> dict[str, Any] | None:
        """Returns the result from the batch, raises its refusal, or returns None if the call must continue alone."""
        if not self.result:
            return None
        result = self.result.copy()  # The thread of the batch still reads it.
        status = result.pop("status")
        if status < 300 and expected in result:
            return result
        error = _error_of(status, result)
        self.uncertain = not error.final and not error._refused
        must_wait = self.may_wait and status == 409 and error.retry == "same_key"  # A batch cannot do that.
        if error.final and not must_wait and status != 400:  # It may be invalid only because it is in a batch.
            raise error
        return None

    def is_done(self) -> bool:
        """Reports whether resume needs no further call: no retry, no lookup, and no renewal before the handler."""
        return bool(self.result and self.result["status"] in (200, 201) and time.monotonic() < self.began + _BATCH_TIME)


class _Lane:
    """The calls that can share a batch."""

    def __init__(self) -> None:
        self.lock = threading.RLock()  # A signal handler can make a call.
        self.latest: collections.deque[weakref.ref[_Member]] = collections.deque(maxlen=_BUSY_CALLS)
        self.gathering: _Batch | None = None
        self.is_busy = False  # It stays so until too few calls gather.

    def enter(self, member: _Member) -> bool:
        """Reports whether calls gather. Only the latest ones count as running, because older ones can wait for a key."""
        with self.lock:
            if not self.is_busy:
                running = [other for known in self.latest if (other := known()) and not other.has_left]
                self.is_busy = len(running) == _BUSY_CALLS
            self.latest.append(weakref.ref(member))
            return self.is_busy

    def add(self, member: _Member, node: _Node, cluster: str) -> _Batch | None:
        with self.lock:
            batch = self.gathering = self.gathering or _Batch(self, member, node, cluster)
            if batch.members.setdefault(member.key, member) is not member:
                return None  # A node runs the calls for a key one after the other, and all members would wait for that.
            if len(batch.members) == _MAX_MEMBERS:
                self.gathering = None
            return batch

    def close(self, batch: _Batch) -> None:
        with self.lock:
            if self.gathering is batch:
                self.gathering = None
            self.is_busy = len(batch.members) >= _BUSY_CALLS


class _Batch:
    """One request with several calls."""

    def __init__(self, lane: _Lane, leader: _Member, node: _Node, cluster: str) -> None:
        self.lane, self.leader, self.node, self.cluster = lane, leader, node, cluster
        self.members: dict[str, _Member] = {}
        self.running = threading.Lock()
        self.running.acquire()

    def lead(self) -> None:
        try:
            self.gather()
            if len(self.members) > 1:
                self.send()
        except (OncedError, OSError, http.client.HTTPException) as error:
            self.node.alone_until = time.monotonic() + _ALONE_TIME
            self.leader.client.log.warning("a batch failed; sending its calls one by one: %s/v1/batch: %s", self.node.url, error)
        finally:
            self.running.release()
            for member in sorted(self.members.values(), key=_Member.is_done, reverse=True):
                if member.resume and member.is_done():
                    member.resume()
                elif member.resume:
                    _in_background(member.resume)  # These come last, because this blocks if no thread can start.

    def gather(self) -> None:
        try:
            for pause in _GATHER_PAUSES:
                size = len(self.members)
                time.sleep(pause)
                if size == len(self.members):
                    break
        finally:
            self.lane.close(self)

    def send(self) -> None:
        client, node = self.leader.client, self.node
        connection = node.connect(_BATCH_TIME)
        with self.lane.lock:
            members = [member for member in self.members.values() if not member.has_left]
            for member in members:
                member.uncertain = True
        body = b'{"operations":[%b]}' % b",".join([member.body for member in members])
        headers = {**client._headers(), "Onced-Cluster": self.cluster}
        status, reply_headers, data = node.send(connection, "POST", "/v1/batch", headers, body, _BATCH_TIME)
        results = client._accept(node, self.cluster, status, reply_headers, data, "results")["results"]
        if not isinstance(results, list) or len(results) != len(members) or not all(map(_is_result_of, members, results)):
            raise OncedError("unavailable", "the results do not match the calls")
        for member, result in zip(members, results):
            member.result = result


def _is_result_of(member: _Member, result: Any) -> bool:
    return isinstance(result, dict) and isinstance(result.get("status"), int) and result.get("key", member.key) == member.key

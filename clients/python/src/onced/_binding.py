"""Choosing the cluster.

Another cluster does not know the keys, so it would run their operations again. Each call therefore names its cluster,
and the nodes of other clusters refuse it. Sightings are the identities that were seen at each address of the list.
"""

from __future__ import annotations

import http.client
import itertools
import os
import re
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import Future, as_completed
from typing import TYPE_CHECKING, Any, NamedTuple

from ._background import _in_background, _shared
from ._errors import OncedError
from ._greenlets import _await_future
from ._transport import _Node, _json_object

if TYPE_CHECKING:
    from ._client import Client

_UNKNOWN_CLUSTER = "unknown"  # Every node that reads the header refuses this name.
_PROBE_TIMEOUT = 1.2
_SAMPLES = 8  # before a cluster with one member counts, because it can be a stray node behind a load balancer
_SILENCE = 2  # seconds for which a client looks for its cluster before it switches to another one
# The pause after a client has found its cluster. Without it, the probes could take every turn of that cluster at a load
# balancer, and leave the other nodes to the calls.
_CALM_TIME = 5
_TRUST_TIME = 1  # seconds after the last response of a node that ignores the header; another one may take its address


class _Identity(NamedTuple):
    """What a node says about its cluster."""

    cluster: str  # empty if it has none yet
    members: int


class _OtherCluster(OncedError):
    """Says that a try has reached a node of another cluster. sent is false if the node has done nothing."""

    def __init__(self, named: str, identity: _Identity, pinned: bool, sent: bool) -> None:
        found = f"the node is in cluster {identity.cluster}"
        if not identity.cluster:
            detail = "the node has not found its cluster yet"
        elif named == _UNKNOWN_CLUSTER:
            detail = "the node is starting"
        elif pinned:
            detail = f"{found}, but the cluster ID is set to {named}; correct the list of nodes or the ID"
        else:
            detail = (f"{found}, but this caller uses cluster {named}; correct the node or the list of nodes, "
                      "or restart the caller if its cluster is gone for good, as after a restart of onced dev")
        super().__init__("unavailable", detail)
        self.named, self.identity, self.sent = named, identity, sent


class _Binding:
    """Ties a client to one cluster."""

    def __init__(self, client: Client, pin: str) -> None:
        if pin and not _is_cluster_id(pin):
            raise ValueError(f"the cluster ID is {pin!r}; expected the 32 hexadecimal digits that onced status shows")
        self.nodes, self.log, self.client = client.nodes, client.log, weakref.ref(client)
        self.cluster, self.pinned = pin, bool(pin)
        self.members = 0  # the largest number that the cluster or its predecessors have had
        self.mute = False  # The addresses respond, but name no cluster, like mocks.
        self.responses = 0  # that have named the cluster
        self.calm_until = 0.0
        self.heard: dict[_Node, _Identity] = {}  # the refusals since the last survey
        self.survey: tuple[int, Future] | None = None  # the running one, which all calls of its process share

    def name(self) -> str:
        """Returns the value of the header Onced-Cluster."""
        return self.cluster or _UNKNOWN_CLUSTER

    def bind(self, deadline: float) -> str | None:
        """Chooses a cluster before the first call. Returns why that is impossible, or None."""
        return None if self.cluster or self.mute else self.await_survey(_UNKNOWN_CLUSTER, {}, deadline)

    def rebind(self, node: _Node, refusal: _OtherCluster, deadline: float) -> str | None:
        """Reconsiders the choice after a node of another cluster has refused a call. The result is like bind's."""
        if self.pinned or not refusal.identity.members or time.monotonic() < self.calm_until:
            return None
        if self.cluster and not _descends(refusal.identity.cluster, self.cluster):
            return None
        return self.await_survey(refusal.named, {node: refusal.identity}, deadline)

    def await_survey(self, named: str, heard: dict[_Node, _Identity], deadline: float) -> str | None:
        """Waits for a survey. It continues after the deadline, so that short calls cannot prevent a choice."""
        with _shared(_binding_lock):
            if named != self.name():
                return None
            self.heard.update(heard)  # in case a proxy does not pass the probes
            running = self.survey[1] if self.survey and self.survey[0] == os.getpid() else None
            result = running or Future()
            if not running:
                self.survey, heard, self.heard = (os.getpid(), result), self.heard, {}

        def run() -> None:
            problem = None
            try:
                problem = (self.choose_next if self.cluster else self.choose_first)(heard)
            finally:
                self.survey = None
                result.set_result(problem)

        if not running:
            _in_background(run, daemon=True)
        if _await_future(result, max(deadline - time.monotonic(), 0)):
            return result.result()
        return None if self.cluster else "no node has named its cluster in time"

    def verify(self, node: _Node, named: str, timeout: float) -> None:
        """Raises an error if a node belongs to another cluster and would not refuse a call."""
        if named == _UNKNOWN_CLUSTER or node.enforces or time.monotonic() < node.trusted_until:
            return
        identity, _ = self.probe(node, timeout)
        if identity and identity.cluster != named:
            raise _OtherCluster(named, identity, self.pinned, sent=False)

    def check(self, node: _Node, named: str, status: int, headers: Any, data: bytes) -> None:
        """Raises an error if the response to a call comes from another cluster."""
        identity = self.observe(node, status, headers)
        refusal = _json_object(data).get("cluster") if status == 503 else None  # in case a proxy drops the headers
        if isinstance(refusal, dict) and isinstance(refusal.get("id"), str):
            identity = _Identity(refusal["id"], refusal.get("members", 0))
        if identity and identity.cluster != named:
            # With another status, a proxy has dropped the header of the request.
            raise _OtherCluster(named, identity, self.pinned, sent=status != 503)
        if not identity and status < 500 and named != _UNKNOWN_CLUSTER:
            node.trusted_until = time.monotonic() + _TRUST_TIME

    def observe(self, node: _Node, status: int, headers: Any) -> _Identity | None:
        """Returns the identity in the headers of a response. Proxies send none."""
        members = headers.get("onced-members", "")
        identity = _Identity(headers.get("onced-cluster", ""), int(members)) if members.isdecimal() else None
        if identity or status < 500:  # The error of a proxy says nothing about its nodes.
            node.enforces = bool(identity)
        return self.count(identity)

    def count(self, identity: _Identity | None) -> _Identity | None:
        if identity and identity.cluster and identity.cluster == self.cluster:
            with _shared(_binding_lock):
                self.responses += 1
                self.members = max(self.members, identity.members)
        return identity

    def probe(self, node: _Node, timeout: float) -> tuple[_Identity | None, bool]:
        """Asks an address for its cluster, and closes the connection, so that a load balancer picks a node again.
        Also reports whether the address is mute."""
        token = getattr(self.client(), "token", "")
        headers = {"Connection": "close", **({"Authorization": f"Bearer {token}"} if token else {})}
        for path in "/readyz", "/v1/cluster":  # The second works behind a proxy that drops headers.
            status, reply_headers, data = node.send(node.connect(timeout), "GET", path, headers, None, timeout)
            identity, body = self.observe(node, status, reply_headers), _json_object(data)
            if not identity and status == 200 and isinstance(body.get("cluster_id"), str):
                identity = self.count(_Identity(body["cluster_id"], len(body.get("members") or ())))
            if identity:
                return identity, False
        return None, status < 500 and status != 401 or status == 501

    def look(self, node: _Node, seen: list[_Identity], timeout: float = _PROBE_TIMEOUT) -> bool:
        """Adds the identity at an address to seen. Reports whether the address is mute."""
        try:
            identity, mute = self.probe(node, timeout)
        except (OSError, http.client.HTTPException):
            return False
        if identity and identity.cluster and identity.members and identity not in seen:
            seen.append(identity)
        return mute

    def ask_all(self, heard: dict[_Node, _Identity], ask: Callable) -> Iterator[tuple[int, list[_Identity], bool]]:
        """Calls ask for all addresses at once. Yields the index, the identities, and the result as they arrive."""
        def run(index: int, node: _Node, future: Future) -> None:
            seen, result = [heard[node]] if node in heard else [], False
            try:
                result = ask(node, seen)
            finally:
                future.set_result((index, seen, result))

        futures: list[Future] = [Future() for _ in self.nodes]
        for index, node in enumerate(self.nodes):
            _in_background(run, index, node, futures[index], daemon=True)
        return (future.result() for future in as_completed(futures))

    def sample(self, node: _Node, seen: list[_Identity]) -> bool:
        """Like look, but a cluster with several members hides those with one."""
        for _ in range(_SAMPLES):
            mute = self.look(node, seen)
            large = [identity for identity in seen if identity.members > 1]
            if large or not seen:
                seen[:] = large[:1]
                return mute and not seen
        return False

    def choose_first(self, heard: dict[_Node, _Identity]) -> str | None:
        sightings: list[list[_Identity]] = [[] for _ in self.nodes]
        mute = 0
        for index, seen, is_mute in self.ask_all(heard, self.sample):
            sightings[index], mute = seen, mute + is_mute
            if any(_has_majority(sightings, identity) for identity in seen):
                break
            if not any(sightings) and not heard and 2 * mute > len(sightings):
                break
        with _shared(_binding_lock):
            self.mute = not any(sightings) and mute > 0
            self.use(_first_cluster(sightings), sightings)
        if self.cluster or not any(sightings):
            return None
        lines = []
        for node, seen in zip(self.nodes, sightings):
            found = [f"{node.url} is in cluster {cluster} (members: {members})" for cluster, members in seen]
            lines += found or [f"{node.url} names no cluster"]
        return (f"cannot tell which cluster to use: {', '.join(lines)}; "
                "correct the list of nodes, start the missing nodes, or set the cluster ID")

    def choose_next(self, heard: dict[_Node, _Identity]) -> str | None:
        """Looks for the cluster at all addresses. If it stays silent, switches to one that may replace it."""
        current, responses, end = self.cluster, self.responses, time.monotonic() + _SILENCE

        def watch(node: _Node, seen: list[_Identity]) -> None:
            for n in itertools.count():
                if self.responses != responses or time.monotonic() > end and (n >= _SAMPLES or not seen):
                    return
                self.look(node, seen)
                if self.responses == responses:
                    time.sleep(_SILENCE / (2 * _SAMPLES))

        sightings = []
        for _, seen, _ in self.ask_all(heard, watch):
            if self.responses != responses:
                self.calm_until = time.monotonic() + _CALM_TIME
                return None
            sightings.append(seen)
        with _shared(_binding_lock):
            successor = _next_cluster(sightings, current)
            if not successor or self.responses != responses:
                return None
            self.use(successor, sightings)
        self.log.warning("the cluster %s no longer responds; switching to %s, which replaces it", current, successor)
        return None

    def use(self, cluster: str, sightings: list[list[_Identity]]) -> None:
        sizes = [identity.members for seen in sightings for identity in seen if identity.cluster == cluster]
        self.cluster, self.members, self.heard = cluster, max([self.members, *sizes]), {}


def _binding_lock() -> Any:
    return threading.RLock()  # A signal handler can make a call.


def _is_cluster_id(text: Any) -> bool:
    return isinstance(text, str) and bool(re.fullmatch("[0-9a-f]{32}", text))


def _descends(cluster: str, old: str) -> bool:
    """Reports whether a cluster comes from old. A restore or a recovery drops 8 digits of the ID, and appends others."""
    if cluster == old or not _is_cluster_id(cluster) or not _is_cluster_id(old):
        return False
    return cluster.startswith((old[8:], old[16:], old[24:]))


def _first_cluster(sightings: list[list[_Identity]]) -> str:
    """Returns the cluster that a client starts with, or "" if none or several qualify."""
    seen = list(itertools.chain(*sightings))
    return _only([one for one in seen if _has_majority(sightings, one)]
                 or [one for one in seen if one.members >= len(sightings)])


def _next_cluster(sightings: list[list[_Identity]], current: str) -> str:
    """Returns the cluster that was restored or recovered from the current one, or ""."""
    seen = [one for one in itertools.chain(*sightings) if _descends(one.cluster, current)]
    return _only(seen) or _only([one for one in seen if _has_majority(sightings, one)])


def _has_majority(sightings: list[list[_Identity]], identity: _Identity) -> bool:
    return 2 * sum(any(one.cluster == identity.cluster for one in seen) for seen in sightings) > len(sightings)


def _only(identities: list[_Identity]) -> str:
    clusters = {identity.cluster for identity in identities}
    return clusters.pop() if len(clusters) == 1 else ""

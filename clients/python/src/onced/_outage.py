"""Decides when a call or a try gives up before its deadline (section 3.8 of the specification). Probes in the background
find out which nodes are down, because a try would wait long for a silent one.

A node without a leader may be cut off while the others work, so its refusal ends a call only when each node has refused
it or is down.

A try with a wait outlasts its usual time limit unless its node is down and another one is not. Without another node, it
would gain nothing, and a repetition could arrive too late to trust the lease of the abandoned try.

If all nodes have been down for longer than a reserve would wait for them, it tries each one once, and skips the silent
ones. These tries find a node that is back, even if a proxy does not pass the probes. Only the first probe of a node is
short. The later ones have as much time as a try, so that slow connections cannot keep a working node down.
"""

from __future__ import annotations

import socket
import threading
import time
from typing import Any

from ._binding import _PROBE_TIMEOUT, _SAMPLES, _Binding
from ._errors import OncedError
from ._greenlets import _await_green
from ._hosts import _run_in_thread
from ._limits import _TRY_TIMEOUT
from ._nesting import _is_nested
from ._transport import _Node

# These times are in seconds.
_WATCH_PAUSE = 0.3
_WATCH_TIME = 600  # after which a watch ends if nobody has needed it
_CHECK_PAUSE = 1  # between the probes for a try that waits
# This is the time for a restart. Without it, a job with a short timeout would lose all its calls in that time.
_MIN_OUTAGE = 8
# A call can give up one pause before its deadline. This margin makes sure that the next call is refused at once.
_OUTAGE_SLACK = 1.5


class _NodeWatch(threading.Thread):
    """Probes a node until it responds. In a forked process, it is not alive."""

    is_down = False
    is_silent = False  # The last probe has timed out.
    has_responded = False  # The node has decided a call, which overrules a running probe.

    def __init__(self, binding: _Binding, node: _Node) -> None:
        super().__init__(daemon=True)
        self.binding, self.node = binding, node
        self.began = self.needed_at = time.monotonic()
        self.known = threading.Event()  # is set after the first probe
        try:
            self.start()
        except RuntimeError:  # The process has too many threads, so the call tries the node itself.
            self.known.set()

    def run(self) -> None:
        _run_in_thread(self.probe)

    def probe(self) -> None:
        while self.binding.client() and time.monotonic() < self.needed_at + _WATCH_TIME:
            seen: list[Any] = []
            sent = time.monotonic()
            is_mute = self.binding.look(self.node, seen, _TRY_TIMEOUT if self.is_down else _PROBE_TIMEOUT)
            self.is_down = not (is_mute or seen or self.has_responded)
            self.is_silent = time.monotonic() - sent > _CHECK_PAUSE
            self.known.set()
            is_refused = self.is_down and not self.is_silent  # Calls still try such a node, so it needs fewer probes.
            time.sleep(_CHECK_PAUSE if is_refused else _WATCH_PAUSE)
            if not self.is_down:
                return


class _CheckedSocket:
    """Replaces the socket of a try that waits, until its response begins. It uses no second thread to end the try,
    because a socket of gevent or eventlet belongs to one thread."""

    def __init__(self, binding: _Binding, node: _Node, connection: Any, usual_end: float) -> None:
        self.binding, self.node, self.connection = binding, node, connection
        self.sock = connection.sock
        self.usual_end = usual_end  # of a try without a wait

    def __getattr__(self, name: str) -> Any:
        return getattr(self.sock, name)

    def recv(self, size: int) -> Any:
        if self.connection.sock is not self:
            return self.sock.recv(size)
        self.connection.sock = self.sock
        timeout = self.sock.gettimeout()
        deadline = time.monotonic() + timeout
        while (left := deadline - time.monotonic()) > 0:
            usual_left = self.usual_end - time.monotonic()
            self.sock.settimeout(min(left, _CHECK_PAUSE, usual_left if usual_left > 0 else left))
            try:
                data = self.sock.recv(size)
            except socket.timeout:
                _watch_nodes(self.binding, [self.node])
                if _is_down(self.node):
                    _watch_nodes(self.binding, self.binding.nodes)
                    if time.monotonic() >= self.usual_end and not all(map(_is_down, self.binding.nodes)):
                        raise
            else:
                self.sock.settimeout(timeout)
                return data
        raise socket.timeout("timed out")


def _is_down(node: _Node) -> bool:
    return bool(node.watch and node.watch.is_alive() and node.watch.is_down)


def _is_silent(node: _Node) -> bool:
    return _is_down(node) and node.watch.is_silent


def _watch_nodes(binding: _Binding, nodes: list[_Node]) -> None:
    for node in nodes:
        if not node.watch or not node.watch.is_alive():
            node.watch = _NodeWatch(binding, node)
        node.watch.needed_at = time.monotonic()


def _note_wait(binding: _Binding, node: _Node) -> None:
    """Probes a node that has left calls with a wait without any response, so that later ones can avoid it."""
    node.asked_at = node.asked_at or time.monotonic()
    if time.monotonic() - node.asked_at > _PROBE_TIMEOUT:
        _watch_nodes(binding, [node])


def _hurries(binding: _Binding, wait: float, timeout: float) -> bool:
    """Reports whether a reserve gets only one round of tries."""
    if not all(map(_is_down, binding.nodes)) or _is_nested():
        return False
    _watch_nodes(binding, binding.nodes)
    since: float = max(node.watch.began for node in binding.nodes)
    return time.monotonic() - since > max(wait, timeout - _OUTAGE_SLACK, _MIN_OUTAGE)


def _is_total_outage(binding: _Binding, nodes: list[_Node], refusals: list[int], deadline: float) -> bool:
    """Reports whether a call ends. refusals has the index of a node for each no_leader."""
    if len(nodes) == 1:  # A load balancer can pick another node.
        return len(refusals) >= _SAMPLES
    others = [node for index, node in enumerate(nodes) if index not in refusals]
    _watch_nodes(binding, others)
    for node in others:
        _await_green(node.watch.known.wait, deadline - time.monotonic())
    return all(map(_is_down, others))


_refusal_logged_at = [0]  # in seconds


def _should_log(error: OncedError) -> bool:
    """Keys that are turned away get one line per second."""
    if not error._refused:
        return True
    last, _refusal_logged_at[0] = _refusal_logged_at[0], int(time.monotonic())
    return last != _refusal_logged_at[0]

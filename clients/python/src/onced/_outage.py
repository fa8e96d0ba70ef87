"""Decides when a call gives up after a node has turned its key away (section 3.8 of the specification).

A node without a leader may be cut off while the others work, so the call ends only when each node has refused it or is
down. Probes in the background find out which nodes are down, because a try would wait long for a silent one.
"""

from __future__ import annotations

import threading
import time
from typing import Any

from ._binding import _PROBE_TIMEOUT, _SAMPLES, _Binding
from ._errors import OncedError
from ._transport import _Node

_WATCH_PAUSE = 0.3  # seconds
_WATCH_PROBES = 200  # The limit ends the watch of a client that nobody uses.


class _NodeWatch(threading.Thread):
    """Probes a node until it responds. In a forked process, it is not alive."""

    is_down = False

    def __init__(self, binding: _Binding, node: _Node) -> None:
        super().__init__(daemon=True)
        self.binding, self.node = binding, node
        self.known = threading.Event()  # is set after the first probe
        try:
            self.start()
        except RuntimeError:  # The process has too many threads, so the call tries the node itself.
            self.known.set()

    def run(self) -> None:
        for _ in range(_WATCH_PROBES):
            seen: list[Any] = []
            self.is_down = not self.binding.look(self.node, seen) and not seen
            self.known.set()
            time.sleep(_WATCH_PAUSE)
            if not self.is_down:
                return


def _is_down(node: _Node) -> bool:
    return bool(node.watch and node.watch.is_alive() and node.watch.is_down)


def _watch_node(binding: _Binding, node: _Node) -> None:
    if not node.watch or not node.watch.is_alive():
        node.watch = _NodeWatch(binding, node)


def _is_silent(binding: _Binding, node: _Node) -> bool:
    """A silent node would hold up each call for its whole wait, so it is probed early."""
    node.asked_at = node.asked_at or time.monotonic()
    if time.monotonic() - node.asked_at > _PROBE_TIMEOUT:
        _watch_node(binding, node)
    return _is_down(node)


def _is_total_outage(binding: _Binding, nodes: list[_Node], refusals: list[int], deadline: float) -> bool:
    """Reports whether a call ends. refusals has the index of a node for each no_leader."""
    if len(nodes) == 1:  # A load balancer can pick another node.
        return len(refusals) >= _SAMPLES
    others = [node for index, node in enumerate(nodes) if index not in refusals]
    for node in others:
        _watch_node(binding, node)
    for node in others:
        node.watch.known.wait(deadline - time.monotonic())
    return all(map(_is_down, others))


_refusal_logged_at = [0]  # in seconds


def _should_log(error: OncedError) -> bool:
    """Keys that are turned away get one line per second."""
    if not error._refused:
        return True
    last, _refusal_logged_at[0] = _refusal_logged_at[0], int(time.monotonic())
    return last != _refusal_logged_at[0]

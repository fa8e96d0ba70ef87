"""Warnings about missing protection. They reach the log, and through the cluster, onced status."""

from __future__ import annotations

import collections
import contextlib
import logging
import threading
from collections.abc import Hashable
from typing import TYPE_CHECKING, Any

from ._background import _shared
from ._requestnames import _MAX_SUBJECT, _RequestNames
from ._transport import _shorten

if TYPE_CHECKING:
    from ._client import Client

_REPORT_INTERVAL = 10
_REPORT_TIMEOUT = 2
_MAX_ENTRIES = 100  # of one report


class _Reports:
    """What this process reports to one cluster. A thread sends news at once, and repeats the warnings, because a node
    forgets those that are not repeated."""

    def __init__(self, client: Client) -> None:
        self.client, self.lock, self.news = client, threading.Lock(), threading.Event()
        self.warnings: dict[tuple[str, str], bool] = {}  # whether each logged kind and subject still applies
        self.unmatched: collections.Counter[str] = collections.Counter()  # not reported yet
        self.names, self.started = _RequestNames(), False

    def warn(self, log: logging.Logger, kind: str, subject: str, message: str, *details: Any) -> None:
        """Logs and reports a warning, unless it is known. The first placeholder of the message is for the subject."""
        warning = kind, _shorten(subject, _MAX_SUBJECT)
        with self.lock:
            if warning in self.warnings or len(self.warnings) >= _MAX_ENTRIES:
                return
            self.warnings[warning] = True
        log.warning(message, subject, *details)
        self.send_soon()

    def withdraw(self, kind: str, subject: str) -> None:
        warning = kind, _shorten(subject, _MAX_SUBJECT)
        with self.lock:
            if warning in self.warnings:
                self.warnings[warning] = False

    def count_unmatched(self, method: str, path: str) -> str | None:
        """Counts a request. Returns its name if that is new."""
        name, is_new = self.names.name(method, path)
        with self.lock:
            self.unmatched[name] += 1
        if not is_new:
            return None
        self.send_soon()
        return name

    def send_soon(self) -> None:
        self.news.set()
        with self.lock, contextlib.suppress(RuntimeError):  # The process is ending, or has too many threads.
            if not self.started and not self.client._in_memory:
                threading.Thread(target=self.run, name="onced-warnings", daemon=True).start()
                self.started = True

    def run(self) -> None:
        while True:
            self.news.clear()
            self.report()
            self.news.wait(_REPORT_INTERVAL)

    def report(self) -> None:
        """Sends the warnings, and then the counts. It keeps counts that no node has confirmed."""
        with self.lock:
            warnings = [{"kind": kind, "subject": subject} for (kind, subject), applies in self.warnings.items() if applies]
            counts = dict(self.unmatched.most_common(_MAX_ENTRIES))
        self.send("warnings", warnings)
        if self.send("unmatched", [{"request": name, "count": count} for name, count in counts.items()]):
            with self.lock:
                self.unmatched -= collections.Counter(counts)

    def send(self, field: str, entries: list[Any]) -> bool:
        """Reports whether a node has accepted the entries."""
        with contextlib.suppress(Exception):
            if entries:
                self.client._call("POST", "/v1/reports", {field: entries}, "", timeout=_REPORT_TIMEOUT, quiet=True)
                return True
        return False


def _reports_by_cluster() -> dict[Hashable, _Reports]:
    return {}


def _reports_of(client: Client) -> _Reports:
    """Returns the reports of a client. Those with the same options share them, because a program can create many."""
    known: dict[Hashable, _Reports] = _shared(_reports_by_cluster)
    cluster = client if client._in_memory else (client.token, *(node.url for node in client.nodes))
    return known.get(cluster) or known.setdefault(cluster, _Reports(client))

"""Tells the reload of a module from a second use of a name."""

from __future__ import annotations

import os
from typing import Any

from ._forks import _callers


class _Origin:
    """The code that is making a registration: the innermost module that is running, and the functions it has called."""

    def __init__(self, also: dict[str, Any]) -> None:
        """also has the globals of another module whose reload counts, or is empty."""
        self.specs = {also.get("__file__"): also.get("__spec__")}  # Each import or reload of a file has a new spec.
        self.module: object = None
        self.run: tuple[object, ...] = ()
        for frame in _callers():
            names, code, file = frame.f_globals, frame.f_code, frame.f_globals.get("__file__")
            self.specs[file] = names.get("__spec__")
            if code.co_name == "<module>":
                # A spawned worker runs one file under two names. A reload has new code, and runpy has new globals.
                self.module = os.path.realpath(file) if file else (names.get("__name__"), code.co_filename)
                self.run = code, names
                break

    def is_reload_of(self, old: _Origin) -> bool:
        """Reports whether the same module is running again, or has called the same modules after one was reloaded."""
        return self.module == old.module and (
            any(mine is not other for mine, other in zip(self.run, old.run))
            or self.specs.keys() == old.specs.keys() and any(self.specs[file] is not old.specs[file] for file in old.specs))

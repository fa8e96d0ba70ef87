"""Durations, which are numbers of seconds or texts such as "30s"."""

from __future__ import annotations

import re
from typing import Any

_DURATIONS = "lease", "retention", "tombstone", "wait", "timeout", "probe_after"  # the names of options and fields

# The units in seconds, as in onced's settings. Months and years differ in length.
_UNITS = {unit: size for size, units in [
    (1e-9, "ns"), (1e-6, "us µs μs"), (1e-3, "ms msec millisecond milliseconds"), (1, "s sec secs second seconds"),
    (60, "m min mins minute minutes"), (3600, "h hr hrs hour hours"), (86400, "d day days"), (7 * 86400, "w week weeks"),
] for unit in units.split()}
_DURATION_PART = re.compile(r"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)\s*([^\W\d]+)\s*")


def _seconds(name: str, value: Any) -> Any:
    """Returns a text such as "1m30s", "24 h", or "30d" in seconds. Other values stay as they are."""
    if not isinstance(value, str):
        return value
    text = value.strip()
    if text == "0":
        return 0
    parts = _DURATION_PART.findall(text)
    known = all(unit.lower() in _UNITS and unit != "M" for _, unit in parts)  # M can mean minutes or months.
    if not parts or not known or _DURATION_PART.sub("", text):
        raise ValueError(f'{name} is {value!r}; expected a number of seconds, or a duration such as "30s"')
    return sum(float(number) * _UNITS[unit.lower()] for number, unit in parts)


def _in_seconds(options: dict[str, Any]) -> dict[str, Any]:
    """Returns options whose durations are in seconds."""
    return {name: _seconds(name, value) if name in _DURATIONS else value for name, value in options.items()}

"""The warning about parts of a request that its fingerprint misses. An error would break working programs."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

from ._results import _to_json

_warned_types: set[type] = set()


def _request_json(request: Any, log: logging.Logger) -> str:
    """Returns the text that the fingerprint of a request is made of, and warns of what that lacks."""
    text, _ = _to_json(request)
    _warn_of_uncompared(request, log)
    return text


def _warn_of_uncompared(request: Any, log: logging.Logger) -> None:
    """Logs the private attributes of pydantic's models, and the repeated fields of forms, once for each type."""
    pending = [request]
    seen: dict[int, Any] = {}  # It keeps the values, so that their IDs are not reused.
    while pending:
        value = pending.pop()
        if id(value) in seen:
            continue
        seen[id(value)] = value
        kind = type(value)
        lost = []
        if isinstance(value, (list, tuple)):
            pending += value
        elif isinstance(value, Mapping):
            pending += value.values()
            if hasattr(kind, "getlist"):
                lost = [name for name in value if len(kind.getlist(value, name)) > 1]
        elif hasattr(kind, "__pydantic_private__"):
            pending += [getattr(value, name, None) for name, field in kind.model_fields.items() if not field.exclude]
            lost = list(value.__pydantic_private__ or ())
        else:
            pending += [getattr(value, name, None) for name in getattr(kind, "__dataclass_fields__", ())]
        if lost and kind not in _warned_types:
            _warned_types.add(kind)
            log.warning("%.200r of the %s in request is not fully compared, so other values get the first result; "
                        "pass a dict with all values that count", lost, kind.__name__)

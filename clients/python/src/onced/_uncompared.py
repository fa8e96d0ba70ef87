"""Warnings about parts of a request that its fingerprint misses. An error would break working programs."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Mapping
from typing import Any

from ._models import _dumped_parts, _is_pydantic, _Lack
from ._results import _to_json

_warned: set[object] = set()


def _warn_once(log: logging.Logger, subject: object, message: str) -> None:
    if subject not in _warned:
        _warned.add(subject)
        log.warning("%s", message)


def _request_json(request: Any, log: logging.Logger) -> str:
    """Returns the text that the fingerprint of a request is made of, and warns of what that lacks."""
    def warn(lack: _Lack) -> None:
        _warn_once(log, lack, f"request has {lack}, so other values get the first result; pass a dict with all values that count")

    text, _ = _to_json(request, warn)
    with contextlib.suppress(Exception):  # A warning must not stop the call.
        for part, _ in _dumped_parts(request):
            if lost := _uncompared_names(part):
                _warn_once(log, type(part), f"{lost!r:.200} of the {type(part).__name__} in request is not fully compared, so "
                           "other values get the first result; pass a dict with all values that count")
    return text


def _uncompared_names(value: Any) -> list[str]:
    """Returns the private attributes of a model of pydantic, or the repeated fields of a form."""
    kind = type(value)
    if issubclass(kind, Mapping) and hasattr(kind, "getlist"):
        return [name for name in value if len(value.getlist(name)) > 1]
    return list(value.__pydantic_private__ or ()) if _is_pydantic(kind) else []

"""Warnings about parts of a request that its fingerprint misses. An error would break working programs."""

from __future__ import annotations

import contextlib
import logging
import marshal
from collections.abc import Mapping
from typing import Any

from ._models import _dumped_fields, _dumped_parts, _warn_once as _warn_once
from ._results import _to_json

_RISK = "so other values get the first result; pass a dict with all values that count"


def _request_json(request: Any, log: logging.Logger) -> str:
    """Returns the text that the fingerprint of a request is made of, and warns of what that lacks."""
    text, _ = _to_json(request, lambda lack, _: _warn_once(log, ("request", lack), f"request has {lack}, {_RISK}"))
    with contextlib.suppress(Exception):
        marshal.dumps(request)  # It refuses all but the built-in types, and is much faster than the search below.
        return text
    with contextlib.suppress(Exception):  # A warning must not stop the call.
        for part, kind, _ in _dumped_parts(request):
            if lost := _uncompared_names(part, kind):
                _warn_once(log, kind, f"{lost!r:.200} of the {kind.__name__} in request is not fully compared, {_RISK}")
    return text


def _uncompared_names(value: Any, kind: Any) -> list[str]:
    """Returns the private attributes and unset fields of a model of pydantic, or the repeated fields of a form."""
    if issubclass(kind, Mapping) and hasattr(kind, "getlist"):
        return [name for name in value if len(value.getlist(name)) > 1]
    if not hasattr(kind, "__pydantic_private__"):
        return []
    unset = () if hasattr(kind, "__mapper__") else _dumped_fields(kind).keys() - vars(value)  # A row has its own warning.
    return [*(value.__pydantic_private__ or ()), *unset]

"""The input of a named operation. It is plain JSON, so that a resume sees the same as the first attempt."""

from __future__ import annotations

import json
import math
from typing import Any

from ._errors import OncedError

_MAX_INPUT = 64 << 10  # bytes


def _input_text(value: Any) -> str:
    """Returns an input as JSON, or raises an OncedError if that would lose a part of it."""
    try:
        _check_plain(value, "input")
        text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
        size = len(text.encode())
    except RecursionError:
        raise _invalid_input("the input contains itself, or is nested too deeply") from None
    except UnicodeError:
        raise _invalid_input("the input is not valid Unicode") from None
    if size > _MAX_INPUT:
        raise OncedError("request_too_large", f"the input is {size} bytes long; the maximum is {_MAX_INPUT}, so pass an "
                         "ID instead of large content")
    return text


def _check_plain(value: Any, path: str) -> None:
    if isinstance(value, dict) and not hasattr(value, "getlist"):  # The fields of a form can have several values.
        for name, member in value.items():
            if not isinstance(name, str):
                raise _invalid_input(f"{path} has a key of type {type(name).__name__}; expected a string")
            if not isinstance(member, (str, int)):  # Making a path for each member would take most of the time.
                _check_plain(member, f"{path}[{name!r:.40}]")
    elif isinstance(value, list) or type(value) is tuple:
        for index, element in enumerate(value):
            _check_plain(element, f"{path}[{index}]")
    elif isinstance(value, float) and not math.isfinite(value):
        raise _invalid_input(f"{path} is {value}, which JSON cannot store")
    elif value is not None and not isinstance(value, (str, int, float)):
        raise _invalid_input(f"{path} has the type {type(value).__name__}; convert it to the types of JSON")


def _invalid_input(problem: str) -> OncedError:
    return OncedError("invalid_request", f"nothing was started, because {problem}")

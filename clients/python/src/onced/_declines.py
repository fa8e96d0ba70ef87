"""Marks in stored responses, which tell guards whether an operation has had an effect, whatever its status."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable, Sequence
from typing import Any

from ._request import Request
from ._responses import _values

_MARK = "Onced-Outcome"


def _marks(headers: Sequence[Sequence[str]]) -> list[list[str]]:
    """Returns the line that marks the headers of a handler or of a stored response, if they have one."""
    values = [line[1] for line in headers if line[0].lower() == "onced-outcome"]
    return [[_MARK, "declined" if values == ["declined"] else "executed"]] if values else []


def _only_mark(response: dict[str, Any]) -> dict[str, Any]:
    """Returns what must remain of a response that is not kept. Without its mark, a 4xx would count as a decline."""
    return {"status": response["status"], "headers": _marks(response["headers"]), "body_omitted": True}


def _declines(response: dict[str, Any]) -> bool:
    """Reports whether a stored response says that its attempt had no effect."""
    marks = _marks(response["headers"])
    return marks[0][1] == "declined" if marks else 400 <= response["status"] < 500 and response["status"] != 408


def _passed_marks(request: Request, status: int, headers: Sequence[Sequence[str]]) -> list[tuple[str, str]]:
    """Returns the mark that a gateway or an outer middleware must see, because its guard would misjudge the status."""
    values = _values(headers, "onced-outcome") if request.passes_mark else []
    return [(_MARK, values[0])] if values == ["declined"] or values == ["executed"] and 400 <= status < 500 else []


def _check_declined(declined: Any) -> None:
    if declined is not None and (not callable(declined) or inspect.iscoroutinefunction(declined)):
        raise ValueError(f"declined is {declined!r}; expected a synchronous function of the result")


def _mark_if_declined(response: dict[str, Any], result: Any, declined: Callable[[Any], Any] | None,
                      log: logging.Logger) -> dict[str, Any]:
    """Returns the response that stores a result, with a mark if the function says that the result is a decline."""
    if declined is None:
        return response
    try:
        verdict = declined(result)
        if verdict and verdict is not True:  # such as a status that was not compared, or a coroutine
            raise TypeError(f"declined returned a {type(verdict).__name__}; expected True or False")
        return {**response, "headers": [*response["headers"], [_MARK, "declined"]]} if verdict else response
    except Exception:
        log.exception("the function declined failed, so the result is stored as a success")
        return response

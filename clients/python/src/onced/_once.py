"""Runs the function of once, or of a step, after its key is reserved."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

from ._background import _awaited, _in_thread
from ._operation import Operation
from ._results import _store_result, _stored_result


def _check_function(what: str, function: Any) -> None:
    if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{what} requires a function that does its work when it is called, not {function!r}")


def _run(operation: Operation | dict[str, Any], function: Callable[..., Any]) -> Any:
    """Returns the result of a replay, or runs the function of an operation and records its outcome."""
    if not isinstance(operation, Operation):
        return _stored_result(operation)
    try:
        result = _store_result(function(*operation.start()), operation.client.log)
    except BaseException as error:
        operation.fail(error)
        operation.raise_if_stopped(error)
        raise
    return operation.succeed(*result)


async def _run_async(operation: Operation | dict[str, Any], function: Callable[..., Any]) -> Any:
    """Is like _run. At the time limit, it cancels the function, and waits for its end."""
    if not isinstance(operation, Operation):
        return _stored_result(operation)
    try:
        work, limit = function(*operation.start()), operation.signal.remaining()
        if limit is not None and inspect.isawaitable(work):
            work = asyncio.wait_for(_awaited(work), max(limit, 0.001))
        result = _store_result(await _awaited(work), operation.client.log)
        if operation.options.get("steps"):
            await asyncio.sleep(0)  # The function can have created tasks for steps, which must start before its end.
    except BaseException as error:
        await _in_thread(operation.fail, error)
        operation.raise_if_stopped(error)
        raise
    return await _in_thread(operation.succeed, *result)

"""Runs the function of once, or of a step, after its key is reserved."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

from ._background import _awaited
from ._declines import _mark_if_declined
from ._operation import Operation
from ._refusals import _own_error
from ._results import _store_result, _stored_result
from ._workers import _in_thread


def _check_function(what: str, function: Any) -> None:
    if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{what} requires a function that does its work when it is called, not {function!r}")


def _result_of(operation: Operation, returned: Any) -> tuple[dict[str, Any], Any]:
    """Is like _store_result. The function declined sees the result before it is converted, as with a lookup."""
    response, result = _store_result(returned, operation.client.log, operation.log_loss)
    return _mark_if_declined(response, returned, operation.declined, operation.client.log), result


def _run(operation: Operation | dict[str, Any], function: Callable[..., Any]) -> Any:
    """Returns the result of a replay, or runs the function of an operation and records its outcome."""
    if not isinstance(operation, Operation):
        return _stored_result(operation)
    try:
        with operation.watch:
            result = _result_of(operation, function(*operation.start()))
    except BaseException as error:
        own = _own_error(operation, error)
        operation.fail(own)
        operation.raise_if_stopped(own)
        if own is error:
            raise
        raise own from error
    return operation.succeed(*result)


async def _run_async(operation: Operation | dict[str, Any], function: Callable[..., Any]) -> Any:
    """Is like _run. At the time limit, it cancels the function, and waits for its end."""
    if not isinstance(operation, Operation):
        return _stored_result(operation)
    try:
        with operation.watch:
            work, limit = function(*operation.start()), operation.signal.remaining()
            if limit is not None and inspect.isawaitable(work):
                work = asyncio.wait_for(_awaited(work), max(limit, 0.001))
            result = _result_of(operation, await _awaited(work))
        if operation.options.get("steps"):
            await asyncio.sleep(0)  # The function can have created tasks for steps, which must start before its end.
    except BaseException as error:
        own = _own_error(operation, error)
        await _in_thread(operation.fail, own)
        operation.raise_if_stopped(own)
        if own is error:
            raise
        raise own from error
    return await _in_thread(operation.succeed, *result)

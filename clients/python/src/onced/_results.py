"""Results of once.

A result is stored as plain JSON, which every client can read. If it has other types, the header Onced-Types has their
shape: the name of a type, or a list with the name of a container and the shape of each element. A dictionary has two
elements for each member: the key and the value. The shape of plain JSON is null.
"""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import enum
import functools
import inspect
import json
import logging
import zlib
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Mapping
from concurrent.futures import Future
from datetime import date, datetime, timedelta
from datetime import time as time_of_day
from decimal import Decimal
from typing import Any
from uuid import UUID

from ._errors import OncedError
from ._models import _dump_model, _warn_once
from ._responses import _decode_response, _decompress, _encode_response, _values

_SCALARS: dict[str, tuple[Any, Callable, Callable]] = {  # the type, and the conversions to and from JSON
    "decimal": (Decimal, str, Decimal),
    "datetime": (datetime, datetime.isoformat, datetime.fromisoformat),  # before date, which is its base class
    "date": (date, date.isoformat, date.fromisoformat),
    "time": (time_of_day, time_of_day.isoformat, time_of_day.fromisoformat),
    "timedelta": (timedelta, timedelta.total_seconds, lambda seconds: timedelta(seconds=seconds)),
    "uuid": (UUID, str, UUID),
    "bytes": ((bytes, bytearray), lambda data: base64.b64encode(data).decode(), base64.b64decode),
}
_CONTAINERS = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}


class _NotRun(TypeError):
    """Says that a result contains work that has not run, or not ended."""

    def __str__(self) -> str:
        return (f"got a {self.args[0]} instead of a value, so its work may not have run; return the result of the "
                "work, and use AsyncClient if it is asynchronous")


def _store_result(result: Any, log: logging.Logger, not_kept: Callable[[Exception], None]) -> tuple[dict, Any]:
    """Returns the response that stores the result of a function, and what the first call of once returns."""
    if inspect.isroutine(result) or isinstance(result, functools.partial):  # such as "lambda: charge"
        raise _NotRun(type(result).__name__)
    try:
        response = _encode_result(result, log)
        return response, _stored_result({"response": response})
    except _NotRun:
        raise
    except Exception as error:  # noqa: BLE001 (The operation has happened, whatever is wrong with its result.)
        not_kept(error)
        return _encode_response(200, [], None), result


def _failure_of(result: Any) -> str | None:
    """Returns the outcome if a result is an HTTP response that does not say that the operation is done, or else None."""
    with contextlib.suppress(Exception):  # It is no response. The attributes of a row or a proxy can raise any error.
        status, reported = result.status_code, result.headers.get("Onced-Outcome")
        if reported in ("not-executed", "unknown"):
            return reported
        if status >= 500 and not reported:
            return "unknown"
    return None


def _encode_result(result: Any, log: logging.Logger) -> dict[str, Any]:
    """Returns the response that stores a result, or raises an error if that is impossible."""
    text, shape = _result_json(result, log)
    headers = [("content-type", "application/json")]
    if shape:
        types = json.dumps(shape, separators=(",", ":"))
        if len(types) > 1024:  # The shape of a long list repeats itself.
            types = base64.b64encode(zlib.compress(types.encode())).decode()
        headers.append(("Onced-Types", f"python {types}"))
    return _encode_response(200, headers, text.encode())


def _stored_result(stored: dict) -> Any:
    """Returns the result of once in a replay."""
    _, headers, body = _decode_response(stored["response"])
    if body is None and _values(headers, "onced-erased"):
        raise OncedError("response_not_kept", "the operation is done, but its result was erased")
    if body is None:
        raise OncedError("response_not_kept", "the operation is done, but its result was not kept, because it was too "
                         "large or had a type that cannot be stored, such as the response of a framework")
    language, _, types = "".join(_values(headers, "onced-types")).partition(" ")
    shape = None
    if language == "python":
        with contextlib.suppress(ValueError):
            shape = json.loads(types if types.startswith(("[", '"')) else _decompress(base64.b64decode(types)))
    return _restore(json.loads(body.decode()), shape)


def _result_json(result: Any, log: logging.Logger) -> tuple[str, Any]:
    """Is like _to_json. It refuses an emptied row, and warns of one that lacks some fields."""
    def on_lack(lack: str, is_emptied: bool) -> None:
        if is_emptied:
            raise TypeError(f"{lack} cannot be stored; call session.refresh first")
        _warn_once(log, lack, f"a result is stored with {lack}")

    return _to_json(result, on_lack)


def _to_json(value: Any, on_lack: Callable) -> tuple[str, Any]:
    """Returns a value as JSON, and its shape. It calls on_lack for each row in it whose dump lacks fields."""
    with contextlib.suppress(TypeError):
        return json.dumps(value), None
    unsupported: list = []
    plain, shape = _flatten(value, unsupported)
    for part in unsupported:
        if isinstance(part, str):
            raise TypeError(f"{part} cannot be stored as JSON")
        on_lack(*part)
    return json.dumps(plain), shape


def _flatten(value: Any, unsupported: list, hashable: bool = False) -> tuple[Any, Any]:
    """Returns a value in JSON's types, and its shape. It continues after an unsupported part, to find any _NotRun."""
    if value is None or isinstance(value, (str, int, float)):
        return value, None
    if isinstance(value, timedelta) and abs(value.days) > 90_000:  # As a float, it would lose its microseconds.
        unsupported.append("a timedelta of centuries")
    for name, (kind, encode, _) in _SCALARS.items():
        if isinstance(value, kind):
            return encode(value), name
    if isinstance(value, Mapping):
        members, shapes = {}, []
        for key, member in value.items():
            key, key_shape = _flatten(key, unsupported, True)
            key = key if isinstance(key, str) else json.dumps(key)
            if key in members:
                unsupported.append(f"the repeated key {key!r}")
            members[key], shape = _flatten(member, unsupported)
            shapes += [key_shape, shape]
        return members, ["dict", *shapes] if any(shapes) else None
    if isinstance(value, (list, tuple, set, frozenset)):
        unordered = isinstance(value, (set, frozenset))
        name = "frozenset" if isinstance(value, frozenset) else "set" if unordered else "tuple" if hashable else "list"
        pairs = [_flatten(element, unsupported, name != "list") for element in value]
        if unordered:  # The fingerprint of a request must be the same in every process.
            pairs.sort(key=json.dumps)
        shapes = [shape for _, shape in pairs]
        return [plain for plain, _ in pairs], [name, *shapes] if name != "list" or any(shapes) else None
    if isinstance(value, enum.Enum):
        return _flatten(value.value, unsupported, hashable)
    if isinstance(value, (Awaitable, Generator, AsyncGenerator, Future, map, filter)):
        raise _NotRun(type(value).__name__)
    if not hashable:
        if dataclasses.is_dataclass(type(value)):
            fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
            return _flatten(fields, unsupported)
        for method in "model_dump", "to_dict":  # of pydantic, and of Stripe and other libraries
            if hasattr(type(value), method):
                return _flatten(_dump_model(value, method, unsupported), unsupported)
    unsupported.append(f"a value of type {type(value).__name__}")
    return None, None


def _restore(plain: Any, shape: Any) -> Any:
    """Reverses _flatten. A part whose shape is unknown or does not fit stays plain JSON."""
    with contextlib.suppress(TypeError, ValueError, LookupError, ArithmeticError, AttributeError):
        if isinstance(shape, str):
            return _SCALARS[shape][2](plain)
        if shape and shape[0] == "dict" and len(shape) == 1 + 2 * len(plain):
            members = zip(plain.items(), shape[1::2], shape[2::2])
            return {_restore_key(key, key_shape): _restore(value, value_shape)
                    for (key, value), key_shape, value_shape in members}
        if shape and isinstance(plain, list) and len(shape) == 1 + len(plain):
            return _CONTAINERS[shape[0]](map(_restore, plain, shape[1:]))
    return plain


def _restore_key(key: str, shape: Any) -> Any:
    """Restores the key of a dictionary. One that is not a string in JSON has been converted to JSON text."""
    return _restore(json.loads(key) if shape == "timedelta" or isinstance(shape, list) else key, shape)

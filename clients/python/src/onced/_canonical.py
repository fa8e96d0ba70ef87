"""The canonical form of JSON, which is part of a fingerprint."""

from __future__ import annotations

import functools
import json
from collections.abc import Callable
from typing import Any


def _part(data: str | bytes) -> bytes:
    data = data.encode("latin-1") if isinstance(data, str) else data
    return _number(len(data)) + data


@functools.lru_cache(1024)
def _number(n: int) -> bytes:
    out = bytearray()
    while n >= 128:
        out.append(n & 127 | 128)
        n >>= 7
    out.append(n)
    return bytes(out)


class _Memo(dict[Any, bytes]):
    """Remembers some results of a function. A lookup is several times faster than a call through lru_cache."""

    def __init__(self, compute: Callable[[Any], bytes]) -> None:
        self.compute = compute

    def __missing__(self, key: Any) -> bytes:
        if len(self) > 1024:
            self.clear()
        return self.setdefault(key, self.compute(key))


_LENGTHS = _Memo(_number)
_CONSTANT_TAGS = {True: b"t", False: b"f", None: b"z"}


def _canonical_json(body: bytes) -> bytearray | None:
    """Returns an encoding that is the same for two texts with the same meaning. Returns None if the body is not valid
    JSON, repeats a member, or is nested too deeply."""

    def members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        if len(by_name := dict(pairs)) < len(pairs):
            raise ValueError("repeated member")
        return by_name

    def reject(constant: str) -> None:
        raise ValueError(constant)  # such as NaN

    out = bytearray()
    try:
        # Equal integers share one object, as small ones do without a hook.
        value = json.loads(body.decode(), parse_int=functools.lru_cache(2048)(str.encode), parse_float=str.encode,
                           parse_constant=reject, object_pairs_hook=members)
        _write_values(out, [value], _Memo(lambda name: _part(name.encode())), 0)
    except (ValueError, RecursionError):
        return None
    return out


def _write_values(out: bytearray, values: Any, names: _Memo, depth: int) -> None:
    """Appends the elements of a list, or the members of a dict. In them, a number is its bytes as written.
    One loop handles all types, because a call would cost more than most values."""
    if depth > 128:
        raise ValueError("nested too deeply")
    is_object = type(values) is dict
    for value in sorted(values) if is_object else values:  # Code points have the same order as their UTF-8.
        if is_object:
            out += names[value]
            value = values[value]
        kind = type(value)
        if kind is str:
            value = value.encode()
            out += b"s"
            out += _LENGTHS[len(value)]
            out += value
        elif kind is bytes:
            out += b"n"
            out += _LENGTHS[len(value)]
            out += value
        elif kind is list or kind is dict:
            out += b"[" if kind is list else b"{"
            out += _LENGTHS[len(value)]
            if value:
                _write_values(out, value, names, depth + 1)
        else:
            out += _CONSTANT_TAGS[value]

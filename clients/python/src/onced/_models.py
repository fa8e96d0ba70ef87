"""Finds what the dump of a model lacks.

pydantic dumps only the fields that are loaded, and SQLAlchemy unloads those of a row at each commit. Reading a field
would load it, which changes the fingerprint of a request, and fails after the session is closed. So this module reads
only __dict__, and calls no method of a model.
"""

from __future__ import annotations

import collections
from collections.abc import Iterator
from typing import Any, NamedTuple


class _Lack(NamedTuple):
    """The fields that are missing in a dump."""

    kind: type
    names: tuple[str, ...]
    is_row: bool  # The database has their values. Otherwise, they never had any, as after model_construct.

    def __str__(self) -> str:
        return f"a {self.kind.__name__} whose fields {list(self.names)} are not loaded"


def _dump_model(model: Any, method: str, problems: list[Any]) -> Any:
    """Returns the result of a model's method, and adds a _Lack to problems for each incomplete model in it."""
    # A computed field can load a row after its other fields were dumped, so they are noted first.
    parts = [(part, is_custom, _unloaded_fields(part)) for part, is_custom in _dumped_parts(model)]
    dump = getattr(model, method)()
    for part, is_custom, names in parts:
        row = _row_state(part)
        # Custom code loads the fields that it reads, and can omit others on purpose. Only an empty row proves a loss.
        is_still_empty = row and row.expired
        is_exact = _is_pydantic(type(part)) and not is_custom
        if names and (is_exact or is_still_empty):
            problems.append(_Lack(type(part), names, bool(row and row.key)))
    return dump


def _unloaded_fields(value: Any) -> tuple[str, ...]:
    row = _row_state(value)
    names = _dumped_fields(type(value)) or sorted(row.expired_attributes if row else ())
    return tuple(name for name in names if name not in _attributes_of(value))


def _row_state(value: Any) -> Any:
    """Returns what SQLAlchemy knows about a row, or None for any other value."""
    return _attributes_of(value).get("_sa_instance_state")


def _attributes_of(value: Any) -> Any:
    """Is like vars, without the object's own __getattribute__ or __getattr__."""
    return object.__getattribute__(value, "__dict__") if type(value).__dictoffset__ else {}


def _is_pydantic(kind: type) -> bool:
    return hasattr(kind, "__pydantic_private__")


def _dumped_fields(kind: Any) -> list[str]:
    return [name for name, field in kind.model_fields.items() if not field.exclude] if _is_pydantic(kind) else []


def _has_custom_dump(kind: Any) -> bool:
    if not _is_pydantic(kind):
        return False
    serializers = kind.__pydantic_decorators__.model_serializers
    return bool(serializers) or not kind.model_dump.__module__.startswith(("pydantic.", "sqlmodel."))


def _dumped_parts(root: Any) -> Iterator[tuple[Any, bool]]:
    """Yields a value and all values in it, and for each one, whether the application's code decides about its dump."""
    pending = [(root, False)]
    seen: dict[int, Any] = {}  # It keeps the values, so that their IDs are not reused.
    while pending:
        value, is_custom = pending.pop()
        if id(value) in seen:
            continue
        seen[id(value)] = value
        kind: Any = type(value)
        is_custom = is_custom or _has_custom_dump(kind)
        yield value, is_custom
        inner: Any = ()
        if issubclass(kind, (list, tuple, set, frozenset, collections.deque)):
            inner = value
        elif issubclass(kind, dict):
            inner = dict.values(value)
        elif _is_pydantic(kind):
            inner = map(_attributes_of(value).get, _dumped_fields(kind))
            is_custom = is_custom or bool(kind.__pydantic_decorators__.field_serializers)
        elif hasattr(kind, "__dataclass_fields__"):
            slots = getattr(kind, "__slots__", ())
            inner = [getattr(value, name, None) if name in slots else _attributes_of(value).get(name)
                     for name in kind.__dataclass_fields__]
        pending += [(part, is_custom) for part in inner]

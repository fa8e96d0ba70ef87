"""Finds what the dump of a model lacks.

pydantic dumps only the fields that are loaded, and SQLAlchemy unloads those of a row at each commit. Reading a field
would load it, which changes the fingerprint of a request, and fails after the session is closed. So this module reads
only __dict__, and calls no method of a model.
"""

from __future__ import annotations

import collections
import functools
import gc
import logging
import sys
from typing import Any, get_args

_warned: set[object] = set()


def _warn_once(log: logging.Logger, subject: object, message: str) -> None:
    if subject not in _warned:
        _warned.add(subject)
        log.warning("%s", message)


def _dump_model(model: Any, method: str, problems: list[Any]) -> Any:
    """Returns the result of a model's method, and adds what its rows lack to problems."""
    parts = _dumped_parts(model) if "sqlalchemy" in sys.modules else []
    lacks = list(_lacks(parts))
    dump = getattr(model, method)()
    # A serializer loads the fields that it reads. So does a computed field, but after the others were dumped.
    if lacks and not any(getattr(kind, "model_computed_fields", None) for _, kind, _ in parts):
        lacks = _lacks(parts)
    problems += lacks
    return dump


def _lacks(parts: Any) -> Any:
    """Yields a description of each row whose dump lacks fields, and whether a commit or a rollback has emptied it."""
    for part, kind, annotation in parts:
        if row := _attributes_of(part).get("_sa_instance_state"):
            columns = set(row.mapper.column_attrs.keys())
            expired = columns & row.expired_attributes
            # A flush also expires columns, such as one that an SQL expression has set, but never the primary key.
            lacks_key = row.mapper.get_property_by_column(row.mapper.primary_key[0]).key in expired
            has_only_key = len(expired) >= max(len(columns) - 1, 2)  # as after the refresh of a relationship
            lost = columns if lacks_key or has_only_key else set()
            # In a field whose type is a base model, pydantic dumps only the fields of the base.
            declared = (_dumped_fields(base) for base in kind.__mro__ if _mentions(annotation, base))
            dumped = next(filter(None, declared), _dumped_fields(kind) or lost)
            if names := dumped - _attributes_of(part).keys():
                yield f"a {kind.__name__} whose fields {sorted(names)} are not loaded", bool(names & lost)


def _mentions(annotation: Any, kind: type) -> bool:
    return annotation is kind or any(_mentions(inner, kind) for inner in get_args(annotation))


def _attributes_of(value: Any) -> Any:
    """Is like vars, without the object's own __getattribute__ or __getattr__."""
    return object.__getattribute__(value, "__dict__") if type(value).__dictoffset__ else {}


@functools.lru_cache
def _dumped_fields(kind: Any) -> Any:
    """Returns the annotation of each field that pydantic dumps."""
    fields = kind.model_fields if hasattr(kind, "__pydantic_private__") else {}
    return {name: field.annotation for name, field in fields.items() if not field.exclude}


def _dumped_parts(root: Any) -> Any:
    """Returns a value and all values in it except strings and numbers, each with its type and the annotation of its field."""
    pending = [(root, None)]
    parts = {}
    for value, annotation in pending:
        kind: Any = type(value)
        if kind in (str, int, float) or id(value) in parts:
            continue
        parts[id(value)] = value, kind, annotation
        if fields := _dumped_fields(kind):
            pending += [(_attributes_of(value).get(name), fields[name]) for name in fields]
        elif issubclass(kind, (list, tuple, set, frozenset, dict, collections.deque)) or hasattr(kind, "__dataclass_fields__"):
            # Unlike iter and getattr, this runs no code of the value's class.
            pending += [(part, annotation) for part in gc.get_referents(value)]
    return parts.values()

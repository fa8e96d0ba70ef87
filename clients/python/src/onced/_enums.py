"""The warning about enums whose text differs between versions of Python.

Python 3.11 has changed str for IntEnum and for flags, and format for enums that derive from str or int. A name made of
such a text changes with an upgrade, and a retry then misses its record. Using the value instead would do the same to
the records that exist, so only the application can make that change.
"""

from __future__ import annotations

import enum
import logging
from collections.abc import Callable
from typing import Any

from ._uncompared import _warn_once


def _text_for(what: str, value: Any, convert: Callable[[Any], str] = str, log: logging.Logger | None = None) -> str:
    """Returns the text of a value that identifies records, and warns if that depends on the version of Python."""
    text = convert(value)
    kind = type(value)
    if isinstance(value, enum.Enum) and _text_has_changed(kind, convert):
        _warn_once(log or logging.getLogger("onced"), (what, kind),
                   f"the {what} is a member of {kind.__name__}, whose text depends on Python's version, so retries can run "
                   f"again after an upgrade; pass its .value, or keep its existing keys with the string {text!r}")
    return text


def _text_has_changed(kind: Any, convert: Callable[[Any], str]) -> bool:
    has_changed = issubclass(kind, (enum.IntEnum, enum.Flag)) or convert is format and issubclass(kind, (str, int))
    has_default_text = kind.__str__ in (enum.Enum.__str__, enum.Flag.__str__, enum.IntEnum.__str__)
    is_of_django = hasattr(kind, "choices")  # Its text is always its value.
    return has_changed and has_default_text and not is_of_django

"""Labels, which say what an operation is about, and guards, which refuse other keys for the same thing.

The cluster decides whether a guard refuses a key (section 3.16 of the specification). A client checks the options, and
turns the values into text.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from ._errors import OncedError
from ._keys import _text_of_id

_MAX_LABELS = 8
_MAX_LABEL_VALUE = 255  # bytes
_MAX_GUARD_NAME = 512  # bytes
_GUARD_OPTIONS = "once_per", "one_at_a_time"
_LABEL_NAME = re.compile("[A-Za-z][A-Za-z0-9_.-]{0,63}")
_JOINED_PLACEHOLDER = re.compile(r"(?<![A-Za-z0-9])(?:undefined|None|\[object Object\])(?![A-Za-z0-9])")
_UNKNOWN_FIELD = re.compile('"(lookup|steps?|labels|once_per|one_at_a_time|observe_guards|pays|operation)" is unknown')
_UUID = re.compile("[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}")
_LABEL_NAME_RULE = "a letter, and then up to 63 letters, digits, dots, underscores, or hyphens"


@dataclass(frozen=True)
class Guard:
    """The value of once_per or one_at_a_time. It relates the operations with the same name and the same value of label.

    name: in a middleware, the default is the scope and the element of protect. Routes can share a guard by its name. A
        guard with a new name does not know the earlier operations.
    across_accounts: says that no two accounts use a value for different things, so that the guard spans them. The token
        needs the role "gateway".
    """

    label: str
    name: str | None = None
    across_accounts: bool = False

    def __post_init__(self) -> None:
        if not _is_label_name(self.label):
            raise ValueError(f"the label of the guard is {self.label!r}; expected {_LABEL_NAME_RULE}")
        if self.name is not None and not _is_line(self.name, _MAX_GUARD_NAME):
            raise ValueError(f"the name of the guard is {self.name!r:.80}; expected 1 to {_MAX_GUARD_NAME} bytes of text "
                             "without control characters")
        if not isinstance(self.across_accounts, bool):
            raise ValueError(f"across_accounts is {self.across_accounts!r}; expected True or False")


def _is_label_name(name: Any) -> bool:
    return isinstance(name, str) and bool(_LABEL_NAME.fullmatch(name))


def _is_line(text: Any, limit: int) -> bool:
    return isinstance(text, str) and not re.search("[\0-\x1f\x7f\ud800-\udfff]", text) and 0 < len(text.encode()) <= limit


def _guard_of(option: str, value: Any) -> Guard | None:
    """Returns the guard for the name of a label, a Guard, or a dictionary with its fields."""
    if value is None or isinstance(value, Guard):
        return value
    if isinstance(value, str):
        return Guard(value)
    if isinstance(value, Mapping) and "label" in value and set(value) <= {"label", "name", "across_accounts"}:
        return Guard(**value)
    raise ValueError(f"{option} is {value!r}; expected the name of a label, or onced.Guard(label, name=, across_accounts=)")


def _named_guards(options: Mapping[str, Any], default: str | None, why_no_default: str) -> dict[str, Guard]:
    """Returns the guards that are set in options, by option. Each has a name."""
    guards = {}
    for option in _GUARD_OPTIONS:
        if guard := _guard_of(option, options.get(option)):
            if not guard.name and not default:
                raise ValueError(f'{option} requires a name, because {why_no_default}; write onced.Guard("{guard.label}", '
                                 'name="..."), with a name such as "payment" for this kind of operation')
            guards[option] = guard if guard.name else replace(guard, name=default)
    if len(set(guards.values())) > len({guard.name for guard in guards.values()}):
        raise ValueError(f"once_per and one_at_a_time both have the name {guards['once_per'].name!r}, but they differ; "
                         "give one of them another name")
    return guards


def _label_text(value: Any) -> str:
    """Returns the text of a label's value. Raises ValueError with the end of a sentence that says why it has none."""
    if value is None or isinstance(value, str) and not value:
        raise ValueError("missing")
    try:
        text = _text_of_id(value)
    except OncedError as error:
        raise ValueError(error.detail.removeprefix("the key is ")) from None
    if not _is_line(text, _MAX_LABEL_VALUE):
        raise ValueError(f"longer than {_MAX_LABEL_VALUE} bytes, or has a control character")
    if _JOINED_PLACEHOLDER.search(text):
        raise ValueError(f"{text!r:.40}, which has a placeholder for a missing value")
    return text.lower() if _UUID.fullmatch(text) else text


def _invalid_label(name: str, problem: object) -> OncedError:
    return OncedError("invalid_request", f"nothing was started, because the value of the label {name} is {problem}")


def _label_fields(values: Mapping[Any, Any], guards: Mapping[str, Guard], log: logging.Logger) -> dict[str, Any]:
    """Returns the fields of a reserve. A guard requires its label. Any other one is left out if it cannot be stored,
    because it must not fail a payment."""
    labels: dict[str, str] = {}
    for guard in guards.values():
        try:
            labels[guard.label] = _label_text(values.get(guard.label))
        except ValueError as problem:
            raise _invalid_label(guard.label, problem) from None
    for name, value in values.items():
        if name in labels or value is None:
            continue
        if not _is_label_name(name):
            log.warning("the label %.80r is left out; expected %s", name, _LABEL_NAME_RULE)
        elif len(labels) == _MAX_LABELS:
            log.warning("the label %s is left out, because an operation can have only %d", name, _MAX_LABELS)
        else:
            try:
                labels[name] = _label_text(value)
            except ValueError as problem:
                log.info("the label %s is left out, because its value is %s", name, problem)
    return {"labels": labels, **{option: asdict(guard) for option, guard in guards.items()}} if labels else {}


def _with_label_fields(options: dict[str, Any], log: logging.Logger) -> dict[str, Any]:
    """Returns the options of once or reserve, with the labels and guards as the API expects them."""
    if options.keys().isdisjoint(("labels", *_GUARD_OPTIONS)):
        return options
    values = {} if options.get("labels") is None else options["labels"]
    if not isinstance(values, Mapping):
        raise ValueError(f'labels is {values!r:.80}; expected a dictionary, such as {{"order": order.id}}')
    for name in values:
        if not _is_label_name(name):
            raise ValueError(f"the name of the label is {name!r:.80}; expected {_LABEL_NAME_RULE}")
    if len(values) > _MAX_LABELS:
        raise ValueError(f"the operation has {len(values)} labels; the maximum is {_MAX_LABELS}")
    guards = _named_guards(options, options.get("route"), "the call has no route")
    others = {name: value for name, value in options.items() if name not in ("labels", *_GUARD_OPTIONS)}
    return {**others, **_label_fields(values, guards, log)}


def _guards_in(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the guards among the fields of a reserve or a record."""
    return {option: fields[option] for option in _GUARD_OPTIONS if option in fields}


def _explain_old_node(error: OncedError) -> OncedError:
    """Replaces the error of a node that does not know a field of a reserve, which would blame the request."""
    unknown = error.code == "invalid_request" and _UNKNOWN_FIELD.search(error.detail)
    if not unknown:
        return error
    detail = f"a node is too old ({unknown[0]}), so nothing was started; upgrade all nodes to 1.3.0 or later"
    explained = OncedError("unavailable", detail, retry_after=1)
    explained.uncertain = error.uncertain
    return explained

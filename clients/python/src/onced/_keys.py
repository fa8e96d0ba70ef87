"""Keys and accounts."""

from __future__ import annotations

import base64
import functools
import hashlib
import inspect
import logging
import re
from collections.abc import Awaitable, Iterator, Mapping
from concurrent.futures import Future
from typing import Any
from uuid import UUID

from ._enums import _text_for
from ._errors import OncedError
from ._fingerprint import _base64url


def _is_anonymous(account: Any) -> bool:
    """Reports whether a value is a framework's user for clients that are not logged in."""
    return getattr(account, "is_anonymous", None) is True or getattr(account, "is_authenticated", None) is False


def _is_nobody(account: Any) -> bool:
    """Reports whether the result of an account function, such as "is_authenticated and id", means no account. That
    includes the text of a missing ID, which all anonymous clients would share."""
    return account is False or account in (None, "", "None") or _is_anonymous(account)


def _account_name(account: Any, log: logging.Logger | None = None) -> str:
    """Returns the text of an account. Raises TypeError if different clients could share it, or if it could change."""
    name = _text_for("account", account, str, log)
    if type(account) in (str, int) and " at 0x" not in name:
        return name
    vague = re.search(" at 0x[0-9a-fA-F]+[>;]", name) or name in ("", "None", "nan") and not isinstance(account, str)
    kinds = bool, Mapping, set, frozenset, type, BaseException, Awaitable, Iterator, Future, functools.partial
    if vague or isinstance(account, kinds) or inspect.isroutine(account) or _is_anonymous(account):
        kind = account.__class__.__name__  # of the object behind a lazy proxy
        what = "text with the address of an object" if isinstance(account, str) else f"a value of type {kind}"
        raise TypeError(f"{what} cannot identify an account; expected an ID, such as a string, a number, or a UUID")
    return name


def _given_account(account: Any, log: logging.Logger) -> str:
    """Returns the text of an account that was passed to once. Guests would share an empty one."""
    name = _account_name("" if account is None else account, log)
    if _is_nobody(name.strip()):
        raise ValueError(f"account is {account!r}; pass the ID of a customer, or omit the option if all callers share the key")
    return name


def tenant_of(account: str) -> str:
    """Returns the name of an account as the API accepts it. If its characters or its length must change, a hash is added."""
    if re.fullmatch("[A-Za-z0-9._:@-]{1,128}", account) and not re.search("@[A-Za-z0-9_-]{22}$", account):
        return account
    digest = hashlib.sha256(f"onced account v1 {account}".encode()).digest()
    return re.sub("[^A-Za-z0-9._:@-]", "_", account)[:105] + "@" + base64.urlsafe_b64encode(digest[:16]).decode().rstrip("=")


def parse_key(lines: list[str]) -> str:
    """Returns the key of a request, given the values of all Idempotency-Key lines (section 4 of the specification)."""
    if not lines:
        raise OncedError("idempotency_key_required", "the request has no Idempotency-Key header")
    if len(lines) > 1:
        raise OncedError("idempotency_key_invalid", f"the request has {len(lines)} Idempotency-Key headers; send one")
    value = lines[0].strip(" \t")
    key = value
    if value.startswith('"'):
        if not re.fullmatch(r'"([^"\\]|\\["\\])*"', value):
            raise OncedError("idempotency_key_invalid", "the quoted key is invalid; expected one closing quote, and "
                             r'only the escapes \" and \\')
        key = re.sub(r"\\(.)", r"\1", value[1:-1])
    elif "," in value or " " in value:
        raise OncedError("idempotency_key_invalid", "a key that contains a comma or a space must be quoted")
    if not re.fullmatch(r"[ -~]{1,191}", key) or key != key.strip(" "):
        raise OncedError("idempotency_key_invalid", "expected a key with 1 to 191 printable ASCII characters that does "
                         "not begin or end with a space")
    return key


def _text_of_id(found: Any) -> str:
    """Returns the text of the key function's result. Raises an error if different IDs could have this text."""
    expected = "; expected a string or an integer"
    if isinstance(found, UUID):
        return str(found)
    if isinstance(found, float) and not (found.is_integer() and abs(found) < 2 ** 53):
        problem = "a fraction or an imprecise number" + expected
    elif isinstance(found, (int, float)) and not isinstance(found, bool):
        return str(int(found))
    elif not isinstance(found, str):
        problem = f"of the type {type(found).__name__}{expected}"
    elif re.search("[\ud800-\udfff\ufffd]", found):  # Parsers replace invalid bytes with U+FFFD.
        problem = "not valid Unicode"
    elif found.strip(" \t") != found:  # All clients would share a blank field of a form.
        problem = "padded with spaces"
    elif "[object Object]" in found:
        problem = "the text of an object" + expected
    elif re.match(r"(?:undefined|null|None|nil|NaN|<no value>)\Z|\{\{|\$\{|<%|<\?", found):
        problem = "a placeholder, which all operations would share"
    else:
        return found.encode().decode()  # For a member of an enum, str would return its name.
    raise OncedError("idempotency_key_invalid", f"the key is {problem}")


def _plain_key(text: str) -> str:
    """Returns an ID as its key. One that is not a valid key, or looks like an encoded one, is preceded by its length, or
    replaced by a digest. The Go package stored is the reference."""
    def is_valid(key: str) -> bool:
        return len(key) <= 191 and bool(re.fullmatch(r'(?!")[!-+\--~]+', key))

    def is_encoded(key: str) -> bool:
        head = re.match("(0|[1-9][0-9]*):", key)
        end = head.end() + int(head[1]) if head else len(key) + 1
        return end == len(key) or end < len(key) and is_encoded(key[end:])

    if is_valid(text) and not text.startswith("sha256:") and not is_encoded(text):
        return text
    joined = f"{len(text.encode())}:{text}"
    return joined if is_valid(joined) else "sha256:" + _base64url(hashlib.sha256(joined.encode()).digest())

# The types of onced.py, which has the documentation. If you copy that file, save this one beside it as onced.pyi.
#
# tests/test_stub.py and e2e/packaging compare the two files. Members that only onced itself uses are left out.

import enum
import http.client
import logging
import urllib.request
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, Protocol, TypedDict, TypeVar, overload, type_check_only
from uuid import UUID

from typing_extensions import Required, TypeAlias, Unpack

__all__ = ["ASGIMiddleware", "WSGIMiddleware", "DjangoMiddleware", "current_operation", "Client", "AsyncClient",
           "NotExecuted", "OncedError", "new_key", "send_once", "advise", "NOT_FOUND", "Question", "Lookup", "Step",
           "Signal", "UnknownOutcome", "MemoryClient", "AsyncMemoryClient", "Guard", "Route", "Pays",
           "NamedOperation", "error_response"]

_T = TypeVar("_T")

_MaybeAwaitable: TypeAlias = _T | Awaitable[_T]
_Duration: TypeAlias = float | str  # seconds, or a text such as "30s"
_Identifier: TypeAlias = str | int | UUID
_JSON: TypeAlias = dict[str, Any]
_Nodes: TypeAlias = str | Iterable[str]
_Labels: TypeAlias = Mapping[str, _Identifier | None]
_Guard: TypeAlias = str | Guard | Mapping[str, Any]
_OnLapse: TypeAlias = Literal["hold", "retry"]
_Retry: TypeAlias = Literal["same_key", "stop", "fix"]
_LookupFunction: TypeAlias = Callable[[Question], object]
_Declined: TypeAlias = Callable[[Any], object]
_OnUnknown: TypeAlias = Callable[[UnknownOutcome], object]

CALL_TIMEOUT: int
CANCEL_TIMEOUT: int
CODES: dict[str, tuple[int, _Retry, str]]
LOST: tuple[str, ...]
MAX_DECOMPRESSED: int
MAX_IDLE: int
NAVIGATION_WAIT: int
RECORD_TIMEOUT: int

# Errors

class OncedError(Exception):
    code: str
    detail: str
    retry: _Retry
    retry_after: int | None
    status: int
    title: str
    record: _JSON
    final: bool
    uncertain: bool
    def __init__(self, code: str, detail: str, *, retry: _Retry | None = None, retry_after: int | None = None,
                 record: _JSON | None = None) -> None: ...

class NotExecuted(Exception): ...

def error_response(error: BaseException) -> tuple[bytes, int, dict[str, str]]: ...

# The values of options

@dataclass(frozen=True)
class Guard:
    label: str
    name: str | None = None
    across_accounts: bool = False

@dataclass(frozen=True)
class Pays:
    order: _Identifier | Sequence[_Identifier] | Callable[[Any], object]
    lookup: Callable[[Any], _MaybeAwaitable[str]]
    proof: bool = False
    name: str = "payment"
    within: _Duration | None = None
    lookup_name: str | None = None

@dataclass(frozen=True)
class Route:
    match: str
    labels: Callable[[Any], _MaybeAwaitable[_Labels | None]] | None = None
    once_per: _Guard | None = None
    one_at_a_time: _Guard | None = None
    pays: Pays | None = None

class Lookup:
    def __init__(self, poller: Any) -> None: ...
    def close(self) -> None: ...

class _Answer(enum.Enum):
    NOT_FOUND = "onced.NOT_FOUND"

NOT_FOUND: Final = _Answer.NOT_FOUND

# What the functions of a service receive

class Signal:
    def __init__(self, deadline: float) -> None: ...
    def remaining(self) -> float | None: ...
    def is_set(self) -> bool: ...

@dataclass(frozen=True)
class Question:
    key: str
    account: str | None
    request: str
    attempt: int
    signal: Signal

@dataclass(frozen=True)
class Step:
    key: str
    attempt: int
    token: int
    signal: Signal

@dataclass(frozen=True)
class UnknownOutcome:
    key: str
    scope: str
    account: str | None
    step: str | None
    attempt: int
    reason: str

class Request:
    context: dict[str, Any]
    headers: list[tuple[str, str]]
    method: str
    root: str
    path: str
    raw_path: str
    query: str
    body: bytes
    key: str
    def __init__(self, context: dict[str, Any], headers: list[tuple[str, str]], method: str, root: str, path: str,
                 raw_path: str, query: str, body: bytes = b"") -> None: ...
    @property
    def path_params(self) -> dict[str, Any]: ...
    def header(self, name: str) -> str | None: ...
    def json(self) -> Any: ...
    def form(self) -> dict[str, Any]: ...

# The result of a step or of once is Any, because storing it can change its type. A dataclass becomes a dictionary.

class Operation:
    key: str
    token: int
    attempt: int
    lost: bool
    @property
    def account(self) -> str | None: ...
    @property
    def signal(self) -> Signal: ...
    def step(self, name: str, function: Callable[[Step], object], *, lookup: _LookupFunction | None = None,
             on_lapse: _OnLapse = "hold", timeout: _Duration | None = None, declined: _Declined | None = None,
             pays: bool = False) -> Any: ...
    def astep(self, name: str, function: Callable[[Step], object], *, lookup: _LookupFunction | None = None,
              on_lapse: _OnLapse = "hold", timeout: _Duration | None = None, declined: _Declined | None = None,
              pays: bool = False) -> Coroutine[Any, Any, Any]: ...

def current_operation() -> Operation | None: ...

# Clients

@type_check_only
class _Target(TypedDict, total=False):
    scope: str
    account: object
    timeout: _Duration

@type_check_only
class _RecordOptions(TypedDict, total=False):
    scope: str
    lease: _Duration
    retention: _Duration | None
    tombstone: _Duration | None
    wait: _Duration
    once_per: _Guard | None
    one_at_a_time: _Guard | None

@type_check_only
class _CallOptions(_RecordOptions, total=False):
    account: object
    labels: _Labels | None
    on_lapse: _OnLapse | None
    owner: str
    takeover: int | None
    route: str | None
    service: str | None
    probe_after: _Duration | None
    observe_guards: bool | None
    step: _JSON | None
    operation: _JSON | None

@type_check_only
class _ReserveOptions(_CallOptions, total=False):
    request: str | None
    timeout: _Duration
    lookup: _JSON | None
    steps: bool | None
    pays: _JSON | None

@type_check_only
class _OnceOptions(_CallOptions, total=False):
    fingerprint: str
    timeout: _Duration | None
    lookup: _LookupFunction | Lookup | None
    lookup_by_account: bool
    on_unknown: _OnUnknown | None
    pays: Pays | None
    declined: _Declined | None

@type_check_only
class _NamedOptions(_RecordOptions, total=False):
    labels: Callable[[Any], _Labels | None] | None
    on_unknown: _OnUnknown | None
    pays: Pays | None
    declined: _Declined | None
    resumes: bool | None

class NamedOperation:
    def __init__(self, named: Any) -> None: ...
    def __call__(self, key: _Identifier | None, input: object, *, account: object = None) -> Any: ...
    def close(self) -> Any: ...  # It can be awaited, ignored, or passed as a Callable[[], None].

@type_check_only
class _AsyncNamedOperation(NamedOperation):
    async def __call__(self, key: _Identifier | None, input: object, *, account: object = None) -> Any: ...

class Client:
    log: logging.Logger
    token: str
    def __init__(self, nodes: _Nodes | None = None, token: str | None = None, *, log: logging.Logger | None = None,
                 cluster_id: str | None = None, on_unknown: _OnUnknown | None = None) -> None: ...
    @property
    def cluster_id(self) -> str | None: ...
    @overload
    def once(self, key: str, function: Callable[[], object], request: object = None, *, steps: Literal[False] = False,
             **options: Unpack[_OnceOptions]) -> Any: ...
    @overload
    def once(self, key: str, function: Callable[[Operation], object], request: object = None, *, steps: Literal[True],
             **options: Unpack[_OnceOptions]) -> Any: ...
    def lookup(self, name: str, function: _LookupFunction, *, scope: str = "",
               declined: _Declined | None = None) -> Lookup: ...
    def look_up_orders(self, *, lookup_name: str, lookup: Callable[[Any], _MaybeAwaitable[str]], proof: bool = False,
                       name: str = "payment") -> Callable[[], None]: ...
    def operation(self, name: str, function: Callable[[Operation, Any], object], *, timeout: _Duration,
                  **options: Unpack[_NamedOptions]) -> NamedOperation: ...
    def reserve(self, key: str, fingerprint: str = "", **options: Unpack[_ReserveOptions]) -> _JSON: ...
    def complete(self, key: str, token: int, response: _JSON | None = None, *, unknown: str = "",
                 **target: Unpack[_Target]) -> _JSON: ...
    def release(self, key: str, token: int, **target: Unpack[_Target]) -> _JSON: ...
    def renew(self, key: str, token: int, *, lease: _Duration | None = None, **target: Unpack[_Target]) -> _JSON: ...
    def get(self, key: str, **target: Unpack[_Target]) -> _JSON: ...

class AsyncClient:
    def __init__(self, nodes: _Nodes | None = None, token: str | None = None, *, log: logging.Logger | None = None,
                 cluster_id: str | None = None, on_unknown: _OnUnknown | None = None) -> None: ...
    @property
    def cluster_id(self) -> str | None: ...
    @overload
    async def once(self, key: str, function: Callable[[], object], request: object = None, *,
                   steps: Literal[False] = False, **options: Unpack[_OnceOptions]) -> Any: ...
    @overload
    async def once(self, key: str, function: Callable[[Operation], object], request: object = None, *,
                   steps: Literal[True], **options: Unpack[_OnceOptions]) -> Any: ...
    def lookup(self, name: str, function: _LookupFunction, *, scope: str = "",
               declined: _Declined | None = None) -> Lookup: ...
    def look_up_orders(self, *, lookup_name: str, lookup: Callable[[Any], _MaybeAwaitable[str]], proof: bool = False,
                       name: str = "payment") -> Callable[[], None]: ...
    def operation(self, name: str, function: Callable[[Operation, Any], object], *, timeout: _Duration,
                  **options: Unpack[_NamedOptions]) -> _AsyncNamedOperation: ...
    async def reserve(self, key: str, fingerprint: str = "", **options: Unpack[_ReserveOptions]) -> _JSON: ...
    async def complete(self, key: str, token: int, response: _JSON | None = None, *, unknown: str = "",
                       **target: Unpack[_Target]) -> _JSON: ...
    async def release(self, key: str, token: int, **target: Unpack[_Target]) -> _JSON: ...
    async def renew(self, key: str, token: int, *, lease: _Duration | None = None, **target: Unpack[_Target]) -> _JSON: ...
    async def get(self, key: str, **target: Unpack[_Target]) -> _JSON: ...

class MemoryClient(Client):
    def __init__(self, *, log: logging.Logger | None = None, on_unknown: _OnUnknown | None = None) -> None: ...
    def stage_unknown(self, key: str, *, account: object = None, scope: str = "", step: str | None = None) -> None: ...
    def resume(self) -> None: ...

class AsyncMemoryClient(AsyncClient):
    def __init__(self, *, log: logging.Logger | None = None, on_unknown: _OnUnknown | None = None) -> None: ...
    def stage_unknown(self, key: str, *, account: object = None, scope: str = "", step: str | None = None) -> None: ...
    async def resume(self) -> None: ...

# Middleware

@type_check_only
class _MiddlewareOptions(TypedDict, total=False):
    mode: Literal["protect", "observe", "emergency"]
    nodes: _Nodes | None
    token: str | None
    cluster_id: str | None
    client: Client | AsyncClient | None
    scope: str
    optional: bool
    lease: _Duration
    retention: _Duration
    tombstone: _Duration
    wait: _Duration | None
    timeout: _Duration | None
    on_lapse: _OnLapse
    max_request: int
    max_response: int
    keep_headers: Iterable[str]
    omit_response: bool
    log: logging.Logger | None
    lookup: _LookupFunction | None
    lookup_name: str | None
    lookup_by_account: bool
    steps: bool
    on_unknown: _OnUnknown | None
    once_per: _Guard | None
    one_at_a_time: _Guard | None
    pays: Pays | None

@type_check_only
class _ServerOptions(_MiddlewareOptions, total=False):
    account: Required[Callable[[Request], object] | Literal["shared"]]
    key: Callable[[Request], object] | None
    labels: Callable[[Request], _MaybeAwaitable[_Labels | None]] | None

@type_check_only
class _DjangoOptions(_MiddlewareOptions, total=False):  # These functions receive Django's request.
    account: Required[Callable[[Any], object] | Literal["shared"]]
    key: Callable[[Any], object] | None
    labels: Callable[[Any], _MaybeAwaitable[_Labels | None]] | None

@type_check_only
class _RouteCollection(Protocol):  # A single string does not fit, because its __contains__ accepts only strings.
    def __iter__(self) -> Iterator[str | Route]: ...
    def __contains__(self, value: object, /) -> bool: ...

_Protect: TypeAlias = _RouteCollection | Iterator[str | Route]

class ASGIMiddleware:
    def __init__(self, app: Callable[[Any, Any, Any], Awaitable[None]], protect: _Protect,
                 **options: Unpack[_ServerOptions]) -> None: ...
    async def __call__(self, scope: Any, receive: Any, send: Any) -> None: ...
    def close(self) -> None: ...

class WSGIMiddleware:
    def __init__(self, app: Callable[[Any, Any], Iterable[bytes]], protect: _Protect,
                 **options: Unpack[_ServerOptions]) -> None: ...
    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]: ...
    def close(self) -> None: ...

class DjangoMiddleware:
    def __init__(self, get_response: Callable[[Any], Any], protect: _Protect,
                 **options: Unpack[_DjangoOptions]) -> None: ...
    def __call__(self, request: Any) -> Any: ...
    def close(self) -> None: ...

# Callers of a protected service

@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes
    def json(self) -> Any: ...

@dataclass
class Advice:
    advice: Literal["done"] | _Retry
    repeat: bool = False
    retry_after: int | None = None
    code: str | None = None
    detail: str | None = None

@type_check_only
class _Headers(Protocol):
    def get(self, name: str, /) -> Any: ...

def new_key() -> str: ...
def send_once(request: urllib.request.Request, key: str, timeout: _Duration = 40) -> Response: ...
def advise(status: int, headers: _Headers, body: bytes) -> Advice: ...

# The rules that all clients share

def fingerprint(method: str, path: str, query: str, headers: Sequence[tuple[str, str]], body: bytes,
                sort_form: bool = False) -> str: ...
def parse_key(lines: list[str]) -> str: ...
def tenant_of(account: str) -> str: ...

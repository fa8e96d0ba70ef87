"""What the Python services have in common. docs/internals/frameworks.md describes their routes."""

from __future__ import annotations

import os
import secrets
import sys
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import jwt

sys.path.insert(0, os.path.join(os.environ["CLIENTS"], "python"))

import onced  # noqa: F401 (the services import it from here)

PORT = int(os.environ["PORT"])
JWT_SECRET = os.environ["JWT_SECRET"]
OPTIONS: dict[str, Any] = {"lease": float(os.environ.get("LEASE") or 30)}
if os.environ.get("MODE"):
    OPTIONS["mode"] = os.environ["MODE"]

# With this variable, the services use only account functions that all releases of onced.py support.
OLD_CLIENT = os.environ.get("OLD_CLIENT") == "1"
SHARED: Any = None if OLD_CLIENT else "shared"

STRIPE_ERRORS = {401: "AuthenticationError", 409: "IdempotencyError", 429: "RateLimitError"}

STREAMS = {"stream": "text/plain", "large": "text/plain",
           **dict.fromkeys(["events", "events-fail", "events-large"], "text/event-stream")}

_direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def account_of(authorization: str | None) -> str | None:
    """Returns the account in an Authorization header, or None if the token is missing or invalid."""
    try:
        return jwt.decode((authorization or "").removeprefix("Bearer "), JWT_SECRET, ["HS256"])["sub"]
    except jwt.InvalidTokenError:
        return None


def by_id(key: Callable[[Any], Any]) -> list[dict[str, Any]]:
    """Returns the options of each middleware for the routes below /id."""
    options = {**OPTIONS, "account": lambda _: "alice", "key": key}
    if not hasattr(onced.Request, "form"):  # Earlier clients have no key functions.
        return []
    return [{**options, "protect": ["POST /id/parsed", "POST /id/unparsed"]},
            {**options, "protect": ["POST /id/optional"], "optional": True}]


def id_in(fields: Any) -> Any:
    if fields.get("id") == "throw":
        raise RuntimeError("the key function fails")
    return fields.get("id")


def id_of(request: Any) -> Any:
    return id_in(request.json() if request.header("Content-Type") == "application/json" else request.form())


def key_of(headers: Any) -> str:
    return headers.get("Idempotency-Key") or headers["X-Order"]


def call_provider(call: str, key: str) -> str:
    """Calls /charge or /step of the payment provider, and returns its response."""
    url = f"{os.environ['PROVIDER']}/{call}?{urllib.parse.urlencode({'key': key})}"
    with _direct.open(url, b"") as response:
        return response.read().decode()


def receipt(charge: str, size: int | None) -> dict[str, Any]:
    """Returns the body of the usual response. size is that of the uploaded file."""
    return {"charge": charge, "terms": "x" * 2000, **({} if size is None else {"size": size})}


def stream(then: str, charge: str, key: str) -> Iterator[str]:
    """Yields the parts of the response for "stream", "large", or "events"."""
    if then.startswith("events"):
        yield f"data: {charge}\n\n"
        call_provider("step", key)
        if then == "events-fail":
            raise RuntimeError("the stream fails")
        yield from [f":{'x' * (64 << 10)}\n\n"] * (24 if then == "events-large" else 0)
        yield "data: end\n\n"
        return
    if then == "stream":
        yield f"{charge}\n"
        call_provider("step", key)
        yield "end\n"
        return
    for number in range(1, 49):
        yield secrets.token_hex(32 * 1024)
        if number == 24:
            call_provider("step", key)


def failing_task(key: str) -> None:
    call_provider("step", key)
    raise RuntimeError("the background task fails")


def raise_if_asked(then: str, http_error: Callable[[int], Exception]) -> None:
    """Raises the error that the query parameter asks for. http_error returns the framework's error for a status."""
    kind, _, status = then.partition("-")
    if kind == "throw":
        raise RuntimeError("the handler fails after the charge")
    if kind == "abort":
        raise http_error(int(status))
    if kind == "stripe":
        raise getattr(stripe(), STRIPE_ERRORS[int(status)])("Stripe refuses the call", http_status=int(status))


def stripe() -> Any:
    """Returns Stripe's library. It is slow to import, and few requests need it."""
    import stripe

    return stripe


def stripe_status(error: BaseException) -> int | None:
    """Returns the status of an error of Stripe's library, or None for other errors."""
    return getattr(error, "http_status", None) if isinstance(error, stripe().StripeError) else None


def run_gunicorn(application: Any) -> None:
    from gunicorn.app.base import BaseApplication

    class Server(BaseApplication):
        def load_config(self) -> None:
            self.cfg.set("bind", f"127.0.0.1:{PORT}")
            self.cfg.set("threads", 256)
            self.cfg.set("control_socket_disable", True)  # All services would use the same path.

        def load(self) -> Any:
            return application

    Server().run()

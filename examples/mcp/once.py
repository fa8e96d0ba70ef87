"""Runs an MCP tool once for each key. The rules for tools are in docs/once.md."""

import contextlib
import functools
import inspect
import json
import logging
from collections.abc import Awaitable, Callable
from typing import Annotated, Any

import anyio
from mcp.server.auth.middleware.auth_context import get_access_token
from mcp.server.mcpserver import MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import CallToolResult, TextContent
from pydantic import Field

import onced

cluster = onced.AsyncClient()

Key = Annotated[str, Field(pattern="^[!-~]{1,255}$", description=(
    "Identifies this operation, such as an order ID or a new UUID. After an error or a timeout, "
    "send the same key and arguments again. A new key could run it twice."))]
ADVICE = {
    "same_key": "The result is not known yet. Repeat the call with the same key and arguments. Never use a new key.",
    "stop": "An earlier call with this key may have taken effect. Do not repeat it, not even with a new key. Tell the user.",
    "fix": "Ask the user to log in. Then repeat the call with the same key and arguments.",
}


def reply(is_error: bool = False, **fields: object) -> CallToolResult:
    return CallToolResult(is_error=is_error, content=[TextContent(type="text", text=json.dumps(fields, default=str))])


def refusal(code: str, retry: str) -> CallToolResult:
    return reply(is_error=True, code=code, retry=retry, message=ADVICE[retry])


def register_once(server: MCPServer[Any], tool: Callable[..., Awaitable[object]]) -> None:
    """Registers a tool. All its parameters except idempotency_key are compared between retries."""
    if not inspect.iscoroutinefunction(tool) or "idempotency_key" not in inspect.signature(tool).parameters:
        raise TypeError(f"{tool.__name__} must be asynchronous, and have the parameter idempotency_key")

    @functools.wraps(tool)
    async def protected(idempotency_key: str, **request: object) -> CallToolResult:
        token = get_access_token()
        if not (token and token.subject):  # not client_id, which all users of an application share
            return refusal("unauthenticated", "fix")
        started = False

        async def run() -> object:
            nonlocal started
            started = True
            result = await tool(idempotency_key=idempotency_key, **request)
            return result.model_dump(mode="json", by_alias=True) if isinstance(result, CallToolResult) else result

        try:
            with anyio.CancelScope(shield=True):  # Otherwise, a caller that leaves interrupts the charge.
                result = await cluster.once(idempotency_key, run, request, account=token.subject,
                                            scope=tool.__name__, wait=10, retention=30 * 24 * 3600)
            return reply(isinstance(result, dict) and result.get("isError") is True, result=result, replayed=not started)
        except Exception as error:
            logging.exception("%s failed", tool.__name__)
            retry = "same_key" if getattr(error, "retry", None) == "same_key" else "stop"
            if started and not isinstance(error, onced.NotExecuted):
                return refusal("outcome_unknown", retry)
            if isinstance(error, onced.OncedError) and error.status == 409:
                return refusal(error.code, retry)
            return refusal("unavailable", "same_key")

    with contextlib.suppress(ToolError):  # A tool from @server.tool() would stay unprotected.
        server.remove_tool(tool.__name__)
    server.add_tool(protected, structured_output=False)

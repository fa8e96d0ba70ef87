"""Registers a tool that also has the SDK's decorator and returns an error result, and calls it twice."""

import asyncio
import types

from mcp.server.mcpserver import MCPServer
from mcp.types import CallToolResult

import once

server = MCPServer("shop")
runs = []


@server.tool()
async def ship(idempotency_key: str) -> CallToolResult:
    runs.append(idempotency_key)
    return CallToolResult(is_error=True, content=[])


async def main() -> None:
    once.get_access_token = lambda: types.SimpleNamespace(subject="alice")
    once.register_once(server, ship)
    results = [await server.call_tool("ship", {"idempotency_key": "decorated"}) for _ in range(2)]
    print(*(result.is_error for result in results), len(runs))


asyncio.run(main())

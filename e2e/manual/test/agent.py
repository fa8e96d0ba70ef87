"""Calls the tool charge with the client of the Python SDK, whose protocol is newer than that of the TypeScript SDK.

It cancels the first call when its standard input ends, and prints the result of a second call.
"""

import asyncio
import contextlib
import os
import sys

import httpx2
from mcp import Client
from mcp.client.streamable_http import streamable_http_client

from shop import call_provider


async def main(url: str, key: str) -> None:
    arguments = {"idempotency_key": key, "card": key, "amount": 1299}
    http = httpx2.AsyncClient(headers={"Authorization": "Bearer alice-token"}, timeout=None, trust_env=False)
    async with http, Client(streamable_http_client(url, http_client=http)) as client:
        first = asyncio.create_task(client.call_tool("charge", arguments))
        await asyncio.to_thread(sys.stdin.read)
        first.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await first
        await client.list_tools()  # The server handles the cancellation in the meantime.
        await call_provider(f"arrive/{key}")
        print((await client.call_tool("charge", arguments)).content[0].text)


asyncio.run(main(f"http://127.0.0.1:{os.environ['PORT']}/mcp", sys.argv[1]))

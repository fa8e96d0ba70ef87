"""The shop of the Python recipe for MCP. It does the same as shop.mjs."""

import asyncio
import os
import urllib.request

import onced

USERS = {"alice-token": "alice", "bob-token": "bob", "no-user-token": None}


class Declined(Exception):
    pass


async def call_provider(path: str) -> str:
    def call() -> str:
        with urllib.request.urlopen(f"http://{os.environ['PROVIDER']}/{path}") as response:
            return response.read().decode()

    return await asyncio.to_thread(call)


async def charge_card(card: str, _amount: int, _currency: str) -> str:
    result = await call_provider(f"charge/{card}")
    if result == "declined":
        raise Declined("The card was declined.")
    if result == "not-executed":
        raise onced.NotExecuted("secret")
    if result == "failed":
        raise onced.OncedError("idempotency_conflict", "secret")
    return result


original_once = onced.AsyncClient.once
stopped = onced.AsyncClient(os.environ["STOPPED_NODE"])
stopped._client._reserve_timeout = lambda: 0.1


async def once(client: onced.AsyncClient, key: str, *args: object, wait: float = 0, **options: object) -> object:
    if key == "cluster-down":
        client, wait = stopped, 0
    if key == "impatient":
        wait = 0
    if key == "concurrent":
        wait = wait and 60
        await call_provider("arrive/concurrent")
    return await original_once(client, key, *args, wait=wait, **options)


onced.AsyncClient.once = once

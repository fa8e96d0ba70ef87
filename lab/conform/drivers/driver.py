"""The driver of the Python client. It uses Client in threads or, with the argument asyncio, AsyncClient.

PYTHONPATH=clients/python go run ./lab/conform -concurrent python3 lab/conform/drivers/driver.py
"""

import asyncio
import functools
import json
import sys
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import onced

client = onced.AsyncClient() if sys.argv[1:] == ["asyncio"] else onced.Client()
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


async def run(job: dict[str, Any]) -> dict[str, Any]:
    def call_provider(method: str, name: str) -> Any:
        try:
            with opener.open(urllib.request.Request(job[name], method=method), timeout=job["timeout"]) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if (name, error.code) == ("lookup", 404):
                return onced.NOT_FOUND
            if (name, error.code) == ("work", 429):
                raise onced.NotExecuted("the provider is busy") from error
            raise

    options = {"timeout": job["timeout"], "lease": job["timeout"]}
    if job["account"] is not None:
        options["account"] = job["account"]
    options["declined"] = lambda charge: charge.get("declined") is True
    if job["lookup"]:
        options["lookup"] = lambda _: call_provider("GET", "lookup")
    if job["order"]:
        options["pays"] = onced.Pays(job["order"], lambda _: call_provider("GET", "order_lookup")["status"], proof=True)
    try:
        work = functools.partial(call_provider, "POST", "work")
        if isinstance(client, onced.AsyncClient):
            return {"result": await client.once(job["key"], lambda: asyncio.to_thread(work), job["request"], **options)}
        return {"result": await asyncio.to_thread(client.once, job["key"], work, job["request"], **options)}
    except onced.OncedError as error:
        return {"code": error.code, "retry": error.retry}
    except Exception as error:
        return {"error": repr(error)}


async def main() -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(64))  # Each job needs a thread.
    while line := await asyncio.to_thread(sys.stdin.readline):
        jobs = json.loads(line)
        if not isinstance(jobs, list):
            jobs = [jobs]
        for outcome in await asyncio.gather(*map(run, jobs)):
            print(json.dumps(outcome), flush=True)


asyncio.run(main())

"""The driver of the Python client: PYTHONPATH=clients/python go run ./lab/conform python3 lab/conform/drivers/driver.py"""

import json
import sys
import urllib.error
import urllib.request
from typing import Any

import onced

client = onced.Client()
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def run(job: dict[str, Any]) -> dict[str, Any]:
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

    options = {"account": job["account"], "timeout": job["timeout"], "lease": job["timeout"]}
    options["declined"] = lambda charge: charge.get("declined") is True
    if job["lookup"]:
        options["lookup"] = lambda _: call_provider("GET", "lookup")
    if job["order"]:
        options["pays"] = onced.Pays(job["order"], lambda _: call_provider("GET", "order_lookup")["status"], proof=True)
    try:
        return {"result": client.once(job["key"], lambda: call_provider("POST", "work"), job["request"], **options)}
    except onced.OncedError as error:
        return {"code": error.code, "retry": error.retry}
    except Exception as error:
        return {"error": repr(error)}


for line in sys.stdin:
    print(json.dumps(run(json.loads(line))), flush=True)

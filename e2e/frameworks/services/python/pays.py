"""What the shops for Python in the tests of pays have in common. See e2e/frameworks/README.md."""

import json
import os
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from common import OPTIONS, onced

TIMEOUT = "10s"
client = onced.Client()


class SaveError(Exception):
    """An error of the shop. Its argument is the status that it is mapped to."""


def call(method: str, path: str) -> Any:
    with urllib.request.urlopen(urllib.request.Request(f"{os.environ['PROVIDER']}/{path}", method=method)) as response:
        return json.load(response)


def lookup(order: Any) -> Any:
    return call("GET", "status/" + (order if isinstance(order, str) else "/".join(order))).get("status")


def act(query: Mapping[str, str], name: str) -> Any:
    return call("POST", f"{name}?{urllib.parse.urlencode(query)}")


def routes() -> Iterator[dict[str, Any]]:
    """Yields the options of the middleware for each route."""
    for name, route in json.loads(os.environ["ROUTES"]).items():
        order = (lambda request: request.path.split("/")[2:]) if route["byShop"] else "order"
        options = {"proof": route["proof"], "lookup_name": route["lookupName"] or None}
        pays = onced.Pays(order=order, lookup=lookup, **options) if route["pays"] else None
        once_per = onced.Guard("order", name="payment") if route["oncePer"] else None
        yield {"protect": [onced.Route(f"POST /{name}/{{shop}}/{{order}}", pays=pays, once_per=once_per)], **OPTIONS,
               "scope": "shop", "timeout": TIMEOUT, **{option: route[option] for option in ("steps", "mode", "retention")}}


def pay(query: Mapping[str, str], own_error: Callable[[int], Exception]) -> tuple[Any, int, dict[str, str]]:
    """Returns the body, the status, and the headers of the response."""
    for name in query["steps"].split():
        onced.current_operation().step(name, lambda _, name=name: act(query, name))
    result = act(query, query["do"])
    if result["throw"]:
        raise (own_error if result["throw"] == "own" else SaveError)(result["status"])
    return {"charge": result["charge"]}, result["status"], {"Onced-Outcome": result["outcome"]} if result["outcome"] else {}


def job(query: Mapping[str, str], order: str) -> tuple[Any, int]:
    pays = onced.Pays(order=order, lookup=lookup, proof=True)
    try:
        return {"charge": client.once(query["key"], lambda: act(query, "charge"), timeout=TIMEOUT, pays=pays)["charge"]}, 201
    except onced.OncedError as error:
        return {"code": error.code, "retry": error.retry, "detail": error.detail}, error.status

"""Calls that mypy must accept. The test also mistypes an option in each line that ends with "# options"."""

import urllib.request

import fastapi
import flask
from starlette.middleware import Middleware

import onced


def account(request: onced.Request) -> str | None:
    return request.header("X-Account")


async def status(order: str) -> str:
    return "unpaid"


def run(operation: onced.Operation, order: dict[str, int]) -> None:
    operation.step("charge", lambda step: step.key, lookup=lambda question: onced.NOT_FOUND, pays=True)  # options


async def run_async(operation: onced.Operation, order: dict[str, int]) -> None:
    await operation.astep("mail", lambda step: status(step.key), on_lapse="retry")  # options


guard = onced.Guard("order", name="payment")  # options
pays = onced.Pays(order="order", lookup=status, proof=True)  # options
route = onced.Route("POST /orders/{order}/pay", once_per=guard, pays=pays)  # options

api, site = fastapi.FastAPI(), flask.Flask("shop")
api.add_middleware(onced.ASGIMiddleware, protect=["POST /charge", route], account=account, steps=True)  # options
Middleware(onced.ASGIMiddleware, protect=["POST /charge"], account="shared", timeout="30s")  # options
onced.ASGIMiddleware(api, [route], account="shared", labels=lambda request: request.path_params, timeout=30)  # options
onced.WSGIMiddleware(site.wsgi_app, ["POST /charge"], account=account, key=lambda request: request.form().get("key"))  # options
onced.DjangoMiddleware(lambda request: None, ["POST /charge"], account=lambda request: request.user.pk)  # options
site.register_error_handler(onced.OncedError, onced.error_response)

client = onced.Client(["http://127.0.0.1:8480"], on_unknown=lambda outcome: outcome.reason)  # options
lookup = client.lookup("shop/charge", lambda question: question.key, scope="shop")  # options
client.once("key", lambda: 1, {"amount": 5}, lookup=lookup, timeout=30, labels={"order": 7}, once_per=guard)  # options
client.once("key", lambda operation: run(operation, {}), steps=True)  # options
checkout = client.operation("shop/checkout", run, timeout="30s", labels=lambda order: {"order": order["id"]})  # options
checkout("key", {"id": 7}, account=7)  # options
client.reserve("key", lease="1m", retention=3600, on_lapse="retry")  # options
client.renew("key", 1, lease=30, scope="shop")  # options
client.complete("key", 1, {"status": 201}, account="alice")  # options
client.release("key", 1, timeout=5)  # options
client.get("key", scope="shop")  # options
onced.MemoryClient(log=None)  # options
onced.MemoryClient().stage_unknown("key", step="charge")  # options
onced.send_once(urllib.request.Request("http://127.0.0.1:8000", b""), "key", timeout="40s")  # options


async def main() -> None:
    client = onced.AsyncClient(token="secret")  # options
    client.lookup("shop/charge", lambda question: status(question.key), scope="shop")  # options
    await client.once("key", lambda: status("7"), pays=onced.Pays(7, status), timeout=30)  # options
    await client.once("key", lambda operation: run_async(operation, {}), steps=True)  # options
    checkout = client.operation("shop/checkout", run_async, timeout=30, wait=0)  # options
    await checkout("key", {"id": 7}, account="alice")  # options
    await client.reserve("key", "fingerprint", wait=5)  # options
    await client.renew("key", 1, lease=30)  # options
    await client.complete("key", 1, unknown="the provider did not respond")  # options
    await client.release("key", 1, scope="shop")  # options
    await client.get("key", account=7)  # options
    onced.AsyncMemoryClient(log=None)  # options
    onced.AsyncMemoryClient().stage_unknown("key", step="charge")  # options

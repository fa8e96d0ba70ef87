"""Reads a request from each line of the input, sends it, and prints its result."""

import json
import ssl
import sys
import uuid
from http.client import HTTPConnection, HTTPException, HTTPSConnection

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from shop import LEDGER, take_effect

TLS = ssl.create_default_context(cafile="site.crt")

with open("onced-setup/payments/service.env") as variables:
    TOKEN = next(line for line in variables if line.startswith("ONCED_TOKEN=")).strip().split("=", 1)[1]

# As docs/redis.md advises for unique markers, the client resends a command if its node stops.
STORE = redis.Redis(
    "onced.internal", 6380, username="default", password=TOKEN, decode_responses=True,
    ssl=True, ssl_ca_certs="onced-setup/ca.crt", ssl_check_hostname=True, socket_timeout=15, socket_connect_timeout=1,
    retry=Retry(ConstantBackoff(0.5), 10), retry_on_error=[redis.ConnectionError, redis.TimeoutError],
)


def post(key: str, path: str) -> dict:
    """Sends a request to HAProxy or to billing, without any retry. One without a key is a page view."""
    connection: HTTPConnection = HTTPSConnection("shop.example.com", context=TLS, timeout=90)
    if path == "/invoices":
        connection = HTTPConnection("10.0.1.11", 3000, timeout=90)
    if key:
        connection.request("POST", path, headers={"Authorization": "Bearer customer-7", "Idempotency-Key": key})
    else:
        connection.request("GET", path)
    response = connection.getresponse()
    body = response.read().decode()
    connection.close()
    if response.status not in (200, 201):
        return {"error": f"{response.status} {body}"}
    return {"receipt": body, "replayed": response.headers["Idempotency-Replayed"] == "true"}


def run_once(key: str) -> dict:
    """Protects an effect with the Redis port."""
    marker = f"in-flight:{uuid.uuid4()}"
    stored = STORE.set(key, marker, ex=86400, nx=True, get=True)
    if stored in (None, marker):
        receipt = take_effect(key, "")
        STORE.set(key, receipt, ex=86400)
        return {"receipt": receipt}
    if stored.startswith("in-flight:"):
        return {"error": stored}
    return {"receipt": stored, "replayed": True}


def store_since(first: int) -> None:
    """Stores the results of run_once again, from a line of the ledger on."""
    with open(LEDGER) as ledger:
        for effect in map(json.loads, ledger.readlines()[first:]):
            if not effect["path"]:
                STORE.set(effect["key"], effect["receipt"], ex=86400)


if sys.argv[1:2] == ["--store-since"]:
    store_since(int(sys.argv[2]))
for line in sys.stdin:
    request = json.loads(line)
    try:
        result = post(request["key"], request["path"]) if request["path"] else run_once(request["key"])
    except (OSError, HTTPException, redis.RedisError) as error:
        result = {"error": repr(error)}
    print(json.dumps(result), flush=True)

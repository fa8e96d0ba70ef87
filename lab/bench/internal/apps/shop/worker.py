"""The benchmark's worker in Python. shop.go describes its routes and its variables."""

import hashlib
import json
import os
import threading
from collections.abc import Callable
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import onced

CALLS = int(os.environ["CALLS"])
ORDER = json.loads(Path(os.environ["ITEMS_FILE"]).read_bytes())
runs: list[None] = []
thread = threading.local()


def work() -> object:
    runs.append(None)
    return ORDER


def post(path: str, body: object) -> tuple[int, Any]:
    if not hasattr(thread, "connection"):
        thread.connection = HTTPConnection(os.environ["LEADER"])
    thread.connection.request("POST", f"/v1/keys/{path}", json.dumps(body), {"Content-Type": "application/json"})
    response = thread.connection.getresponse()
    return response.status, json.loads(response.read())


def plain_calls(key: str) -> None:
    status, reserved = post(f"{key}/reserve", {"fingerprint": hashlib.sha256(json.dumps(ORDER).encode()).hexdigest()})
    if status == 201:
        post(f"{key}/complete", {"token": reserved["token"], "response": {"status": 200, "body": json.dumps(work())}})


def steps(operation: Any, _order: object) -> object:
    operation.step("charge", lambda _step: "ch_1")
    return work()


def choose_call() -> Callable[[str], object]:
    if os.environ["PROTECTION"] == "plain":
        return plain_calls
    client = onced.Client()
    if os.environ["PROTECTION"] == "once":
        return lambda key: client.once(key, work, request=ORDER)
    checkout = client.operation("shop/checkout", steps, timeout="30s")
    return lambda key: checkout(key, ORDER, account="ann")


call = choose_call()


class Handler(BaseHTTPRequestHandler):
    """Makes several calls for each POST."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        self.respond(200, {"charges": len(runs) // CALLS, "pid": os.getpid()})

    def do_POST(self) -> None:
        amount = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["amount"]
        for i in range(CALLS):
            call(f"{self.headers['Idempotency-Key']}-{i}")
        self.respond(201, {"amount": amount, "note": "x" * 280})

    def respond(self, status: int, value: object) -> None:
        body = json.dumps(value, separators=(",", ":")).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()

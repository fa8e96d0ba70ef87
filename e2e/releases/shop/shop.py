"""The service of main.go, for the Python client."""

import json
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import onced


def call_provider(path: str) -> str:
    with urlopen(os.environ["PROVIDER"] + path, b"") as response:
        return response.read().decode()


def run_steps(operation: onced.Operation, order: str) -> str:
    def step(name: str) -> str:
        path = f"/steps/{order}/{name}"
        call_provider(f"{path}/open")
        return operation.step(
            name,
            lambda _: call_provider(f"{path}/run"),
            pays=name == "charge",
            lookup=lambda _: call_provider(f"{path}/find"),
        )

    return step("stock") + step("charge") + step("receipt")


pays = onced.Pays(order=lambda order: order, lookup=lambda _: "unpaid")
checkout = onced.Client().operation("python/checkout", run_steps, timeout="10m", pays=pays)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.respond("")

    def do_POST(self) -> None:
        try:
            self.respond(checkout(self.headers["Idempotency-Key"], self.path[1:], account="ann"))
        except onced.OncedError as error:
            self.respond(json.dumps({"code": error.code, "detail": str(error)}))

    def respond(self, body: str) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body.encode())


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()

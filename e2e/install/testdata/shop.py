"""A service that never looks for duplicates. All instances append their effects to one ledger."""

import json
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LEDGER = "/shared/ledger"


def take_effect(key: str, path: str) -> str:
    """Appends an effect to the ledger, and returns a receipt that no other effect has."""
    time.sleep(0.05)
    receipt = json.dumps({"id": uuid.uuid4().hex})
    with open(LEDGER, "a") as ledger:
        ledger.write(json.dumps({"key": key, "path": path, "receipt": receipt}) + "\n")
    return receipt


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/whoami" and self.headers["Authorization"] == "Bearer customer-7":
            self.respond(200, '{"id": 7}')
        elif self.path == "/whoami":
            self.respond(401, "{}")
        elif self.path.endswith("/payment"):
            with open(LEDGER) as ledger:
                paid = json.dumps(self.path.removesuffix("ment")) in ledger.read()
            self.respond(200, json.dumps({"status": "paid" if paid else "unpaid"}))
        elif self.path.startswith("/requests/"):
            self.look_up(self.path.removeprefix("/requests/"))
        else:
            self.respond(200 if self.path == "/" else 404, "{}")

    def look_up(self, key: str) -> None:
        with open(LEDGER) as ledger:
            found = [json.loads(line)["receipt"] for line in ledger if json.dumps(key) in line]
        if found:
            self.respond(200, found[0])
        else:
            self.respond(404, "{}", outcome="not-executed")

    def do_POST(self) -> None:
        self.respond(201, take_effect(self.headers["Idempotency-Key"].strip('"'), self.path))

    def respond(self, status: int, body: str, outcome: str = "") -> None:
        self.send_response(status)
        if outcome:
            self.send_header("Onced-Outcome", outcome)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_) -> None:
        pass


if __name__ == "__main__":
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("127.0.0.1", 3000), Shop).serve_forever()

"""Runs the test vectors that the clients for all languages have in common. ../../vectors/ contains them."""

import asyncio
import base64
import importlib.util
import io
import json
import logging
import sys
import tempfile
import threading
import time
import unittest
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import support

SOURCE = Path(__file__).parents[1] / "onced.py"
VECTORS = Path(__file__).parents[2] / "vectors"


def setUpModule():
    if not VECTORS.exists():
        raise unittest.SkipTest(f"{VECTORS} does not exist")
    logging.getLogger("onced").setLevel(logging.CRITICAL)
    global cluster
    cluster = Cluster()


def tearDownModule():
    cluster.stop()


def load(source):
    """Imports the text of onced.py as a new module."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "onced_copy.py")
        path.write_text(source)
        spec = importlib.util.spec_from_file_location("onced_copy", path)
        module = importlib.util.module_from_spec(spec)
        sys.modules["onced_copy"] = module  # for dataclasses
        spec.loader.exec_module(module)
    return module


class Cluster:
    """Three servers that play the nodes of a cluster."""

    def __init__(self):
        handler = type("Handler", (NodeHandler,), {"cluster": self})
        self.servers = [ThreadingHTTPServer(("127.0.0.1", 0), handler) for _ in range(3)]
        for server in self.servers:
            server.daemon_threads = True
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.lock = threading.Lock()

    def stop(self):
        for server in self.servers:
            server.shutdown()
            server.server_close()

    def start(self, accepted, choose_reply, down=0):
        """Returns the URLs of the nodes. choose_reply returns the reply to a call, given its name and its body."""
        self.accepted, self.choose_reply = accepted, choose_reply
        return ["http://127.0.0.1:1"] * down + [f"http://127.0.0.1:{s.server_port}" for s in self.servers[down:]]


class NodeHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def do_GET(self):  # a health check, or a list of redirects
        self.reply(200, [], b'{"records": [], "next_cursor": ""}')

    def do_POST(self):
        url = urlsplit(self.path)
        call = url.path.rpartition("/")[2]
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        reply = {}
        if parse_qs(url.query).get("scope") != ["onced:gateway"]:
            with self.cluster.lock:
                reply = self.cluster.choose_reply(call, body)
        time.sleep(int(reply.get("delay", "0ms")[:-2]) / 1000)
        if reply.get("drop"):
            self.close_connection = True
            return
        status, content = reply.get("status"), reply.get("body", {})
        if status is None:
            accepted = self.cluster.accepted[call]
            status, content = accepted["status"], {**accepted["body"], **content}
        if isinstance(content, str):
            self.reply(status, reply.get("headers", []), content.encode())
        else:
            kind = "application/json" if status < 400 else "application/problem+json"
            self.reply(status, [["Content-Type", kind]], json.dumps(content).encode())

    def reply(self, status, headers, body):
        self.send_response(status)
        for name, value in [*headers, ["Content-Length", str(len(body))]]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def content(message):
    if "body_base64" in message:
        return base64.b64decode(message["body_base64"])
    return message.get("body", "x" * message.get("body_size", 0)).encode()


def expect(what, got, want):
    if got != want:
        raise AssertionError(f"{what}: got {got!r}, want {want!r}")


def check_message(want, status, headers, body):
    """Compares a message with the listed members of the expected one."""
    expect("status", status, want["status"])
    for name in {name.lower() for name, _ in want.get("headers", [])}:
        values = [value for n, value in want["headers"] if n.lower() == name and value is not None]
        expect(name, [value for n, value in headers if n.lower() == name], values)
    if {"body", "body_base64", "body_size"} & want.keys():
        expect("body", body, content(want))


def check_keys(onced, case, _file):
    try:
        got = {"key": onced.parse_key(case["headers"])}
    except onced.OncedError as error:
        got = {"code": error.code}
    expect("key", got, {name: case[name] for name in ("key", "code") if name in case})


def check_accounts(onced, case, _file):
    expect("tenant", onced.tenant_of(case["account"]), case["tenant"])


def check_fingerprints(onced, case, _file):
    got = onced.fingerprint(case["method"], case["path"], case["query"], case["headers"], content(case))
    expect("fingerprint", got, case["fingerprint"])


def check_ids(onced: Any, case: dict, _file: dict) -> None:
    request = onced.Request({}, [], "POST", "", "/", "", "")
    try:
        onced.WSGIMiddleware(None, [], account="shared", key=lambda _: case["id"]).find_key(request)
        got = request.key
    except onced.OncedError as error:
        got = error.code
    expect("key", got, case.get("key") or case["code"])


def check_forms(onced: Any, case: dict, _file: dict) -> None:
    middleware = onced.WSGIMiddleware(None, ["POST /"], account="shared")
    headers = [("content-type", case["type"]), ("idempotency-key", "k")]
    request = onced.Request({}, headers, "POST", "", "/", "", "", case["body"].encode())
    operation = middleware.prepare(middleware.route(request), request, None)
    expect("digests", (operation.options["fingerprint"], operation.tag), (case["fingerprint"], case["tag"]))


def check_pages(onced: Any, case: dict, _file: dict) -> None:
    request = onced.Request({}, case["headers"], "POST", "", "/", "", "")
    error = onced.OncedError(case["code"], case["detail"], retry=case["retry"])
    body = onced.WSGIMiddleware(None, [], account="shared").refuse(error, request=request).body.decode()
    if "link" in case:
        expect("link", body.partition('<a href="')[2].partition('">')[0], case["link"])
    else:
        expect("page", None if body.startswith("{") else body, case.get("page"))


def check_advice(onced, case, _file):
    if "error" in case:
        return  # test_client.py loses connections
    headers = Message()
    for name, value in case["headers"]:
        headers[name] = value
    got = onced.advise(case["status"], headers, case["body"].encode())
    expect("advice", (got.advice, got.repeat, got.retry_after),
           (case["advice"], case.get("repeat", False), case.get("retry_after")))


def check_failover(onced, case, file):
    calls, cancels = [], []

    def choose_reply(call, body):
        if call == "release" != case["call"]:
            cancels.append(body)
            return {}
        calls.append(body)
        return case["replies"][min(len(calls), len(case["replies"])) - 1]

    client = onced.Client(cluster.start(file["accepted"], choose_reply, case.get("down", 0)))
    options = {"timeout": 5, **{name: int(case[name][:-2]) / 1000 for name in ("lease", "timeout") if name in case}}
    arguments = {"reserve": [], "complete": [7, {"status": 201, "body": ""}], "release": [7], "renew": [7]}
    try:
        result = getattr(client, case["call"])("k", *arguments[case["call"]], **options)
        got = {name: {**result, **result.get("response", {})}.get(name) for name in case["result"]}
    except onced.OncedError as error:
        got = {"code": error.code}
    finish_background()
    expect("result", got, case["result"])
    expect("canceled", bool(cancels), case["canceled"])
    expect("number of calls", len(calls), case.get("calls", len(calls)))
    for name in ("owner", "token"):
        expect(name, {body.get(name) for body in calls + cancels}, {calls[0].get(name)})


def finish_background():
    """Waits for the calls that the client makes in the background."""
    for thread in threading.enumerate():
        if thread.name == "onced-background":
            thread.join()


def check_responses(onced, case, file):
    for send in send_wsgi, send_asgi:
        check_response(onced, case, file, send)


def check_response(onced, case, file, send):
    calls, runs, want_calls = [], [], case.get("calls", [])

    def choose_reply(call, body):
        calls.append((call, body))
        if len(calls) == 1:
            return case.get("reserve", {})
        if len(calls) <= len(want_calls) + 1:
            return want_calls[len(calls) - 2].get("reply", {})
        stored = [body["response"] for _, body in calls if "response" in body][-1]
        return {"status": 200, "body": {"outcome": "replayed", "replayed": True, "response": stored,
                                        "expires_at": "2026-01-03T12:00:01.000Z"}}

    def handle():
        runs.append(1)
        if operation := onced.current_operation():
            operation.watch.start()  # as the hooks of a framework do, which would also see an exception
        handler = case["handler"]
        if handler.get("throws"):
            raise RuntimeError("the handler fails")
        return handler["status"], handler.get("headers", []), content(handler)

    request = case.get("client", {"method": "POST", "headers": [["Idempotency-Key", "k"]]})
    nodes = cluster.start(file["accepted"], choose_reply)
    client = send(onced, handle, {"protect": ["POST /charge"], "account": "shared", "nodes": nodes, **case.get("options", {})})
    try:
        first = client(request)
    except RuntimeError:
        expect("throws", True, case["handler"].get("throws"))
    else:
        if "first" in case:
            check_client(case["first"], *first)
    finish_background()
    expect("calls", [call for call, _ in calls[1:]], [call["call"] for call in want_calls])
    for (_, body), call in zip(calls[1:], want_calls):
        want = call["request"]
        expect("outcome", body.get("outcome"), want.get("outcome"))
        expect("token", body.get("token"), want.get("token", body.get("token")))
        if "response" in want:
            stored = body["response"]
            expect("body_omitted", stored.get("body_omitted"), want["response"].get("body_omitted"))
            check_message(want["response"], stored["status"], stored["headers"], content(stored))
    if "replay" in case:
        check_client(case["replay"], *client(request))
    expect("runs", len(runs), int("handler" in case))


def check_client(want, status, headers, body):
    replayed = {None: [], True: ["true"], False: ["false"]}[want["replayed"]]
    expect("replayed", [value for name, value in headers if name.lower() == "idempotency-replayed"], replayed)
    if "code" in want:
        problem = json.loads(body)
        expect("problem", (problem["code"], problem["retry"]), (want["code"], want["retry"]))
    check_message(want, status, headers, body)


def send_wsgi(onced, handle, options):
    def app(_environ, start_response):
        status, headers, body = handle()
        start_response(f"{status} Text", [tuple(header) for header in headers])
        return [body[:50], body[50:]]

    app = onced.WSGIMiddleware(app, **options)

    def client(request):
        body, response = content(request), []
        environ = {"REQUEST_METHOD": request["method"], "PATH_INFO": "/charge", "CONTENT_LENGTH": str(len(body)),
                   "wsgi.input": io.BytesIO(body)}
        environ.update(("HTTP_" + name.upper().replace("-", "_"), value) for name, value in request["headers"])
        parts = list(app(environ, lambda *start: response.extend(start)))
        return int(response[0][:3]), response[1], b"".join(parts)

    return client


def send_asgi(onced, handle, options):
    async def app(_scope, receive, send):
        await receive()
        status, headers, body = handle()
        await send({"type": "http.response.start", "status": status,
                    "headers": [(name.encode(), value.encode()) for name, value in headers]})
        await send({"type": "http.response.body", "body": body[:50], "more_body": True})
        await send({"type": "http.response.body", "body": body[50:]})

    app = onced.ASGIMiddleware(app, **options)

    def client(request):
        messages = []

        async def receive():
            return {"type": "http.request", "body": content(request)}

        async def send(message):
            messages.append(message)

        scope = {"type": "http", "method": request["method"], "path": "/charge", "query_string": b"",
                 "headers": [(name.encode(), value.encode()) for name, value in request["headers"]]}
        asyncio.run(app(scope, receive, send))
        headers = [(name.decode(), value.decode()) for name, value in messages[0]["headers"]]
        return messages[0]["status"], headers, b"".join(message["body"] for message in messages[1:])

    return client


CHECKS = {"ids": check_ids, "forms": check_forms, "pages": check_pages,
          "keys": check_keys, "accounts": check_accounts, "fingerprints": check_fingerprints, "advice": check_advice, "failover": check_failover,
          "responses": check_responses}


class Vectors(unittest.TestCase):
    def run_file(self, name):
        onced = support.onced if support.MODULES else load(SOURCE.read_text())
        file = json.loads((VECTORS / f"{name}.json").read_text())
        self.assertTrue(file["cases"])
        for case in file["cases"]:
            with self.subTest(case["name"]):
                CHECKS[name](onced, case, file)

    def test_keys(self):
        self.run_file("keys")

    def test_accounts(self):
        self.run_file("accounts")

    def test_fingerprints(self):
        self.run_file("fingerprints")

    def test_advice(self):
        self.run_file("advice")

    def test_failover(self):
        self.run_file("failover")

    def test_ids(self) -> None:
        self.run_file("ids")

    def test_forms(self) -> None:
        self.run_file("forms")

    def test_pages(self) -> None:
        self.run_file("pages")

    def test_responses(self):
        self.run_file("responses")

    def test_broken_copies(self):
        """The vectors find each of these faults in a copy of onced.py."""
        source = SOURCE.read_text()
        for name, rule, text, broken in FAULTS:
            with self.subTest(rule):
                self.assertEqual(source.count(text), 1, f"update the text of this fault: {text}")
                onced = load(source.replace(text, broken))
                file = json.loads((VECTORS / f"{name}.json").read_text())
                cases = sorted(file["cases"], key=lambda case: '"delay"' in json.dumps(case))  # the quick ones first
                self.assertTrue(any(fails(CHECKS[name], onced, case, file) for case in cases), "no case fails")


def fails(check, *arguments):
    try:
        check(*arguments)
    except Exception:
        return True
    return False


# The vectors that find the fault, the rule that is broken, its text in onced.py, and the broken text.
FAULTS = [
    ("accounts", "no account can have the name of another one with its hash", 'and not re.search("@[A-Za-z0-9_-]{22}$", account)', ""),
    ("keys", "a bare key has no commas and spaces", 'elif "," in value or " " in value', "elif False"),
    ("keys", "several lines are invalid", "if len(lines) > 1:", "if len(lines) > 2:"),
    ("keys", "a key has at most 191 bytes", "{1,191}", "{1,192}"),
    ("fingerprints", "the order of members does not matter",
     "sorted(values) if is_object", "values if is_object"),
    ("fingerprints", "repeated members are compared byte by byte",
     "if len(by_name := dict(pairs)) < len(pairs):", "if False:"),
    ("fingerprints", "numbers are compared as written",
     "parse_float=str.encode", "parse_float=lambda n: str(float(n)).encode()"),
    ("fingerprints", "deep JSON is compared byte by byte", "if depth > 128:", "if depth > 129:"),
    ("fingerprints", "the boundary does not matter", 'del parameters["boundary"]', "pass"),
    ("fingerprints", "the order of query names does not matter",
     "return sorted(query.split", "return list(query.split"),
    ("ids", "an ID cannot be the encoding of another one", " and not is_encoded(text)", ""),
    ("forms", "the order of form fields does not matter", "sorted(form, key=_order_group)", "form"),
    ("pages", "text on a page stays text", ".translate(entities)", ""),
    ("advice", "an error of the service can mean that it happened", "replayed and status < 500", "replayed"),
    ("advice", "a response without the marker is not final",
     'if replayed == "true" or replayed', 'if replayed == "true" or not replayed'),
    ("advice", "the body of a success is not advice",
     "_json_object(body) if status >= 400 else {}", "_json_object(body)"),
    ("responses", "429 releases the key", "(307, 308, 401, 421, 425, 429)", "(307, 308, 401, 421, 425)"),
    ("responses", "after 408, the outcome is unknown", "and self.status != 408", ""),
    ("responses", "after 5xx, the outcome is unknown", "200 <= self.status < 500", "200 <= self.status < 600"),
    ("responses", "after an exception, the outcome is unknown", 'isinstance(error, NotExecuted) else "unknown"',
     'isinstance(error, Exception) else "unknown"'),
    ("responses", "Onced-Outcome overrides the status",
     'if reported in (["executed"], ["not-executed"]):', "if False:"),
    ("responses", "clients do not see Onced-Outcome", '"content-length", "onced-outcome"}', '"content-length"}'),
    ("responses", "an unknown outcome is not sent as a success",
     'return status < 500 and outcome == "unknown" or', "return"),
    ("responses", "cookies are not replayed", '{"set-cookie", ', '{"cookie", '),
    ("responses", "large responses are not stored",
     "if body is None:\n        return {", "if False:\n        return {"),
    ("responses", "storing is repeated", "if time.monotonic() + pause > deadline:", "if True:"),
    ("responses", "a lost reservation does not lose the response", "if self.reserve_again():", "if True:"),
    ("responses", "problems with the cluster are hidden",
     'if error.code in ("unauthenticated", "forbidden", "unavailable"):', "if False:"),
    ("failover", "another node is tried",
     "if self._current == index and count > 1:", "if True:\n                raise error\n            if True:"),
    ("failover", "a refusal is final", "if error.final:", "if False:"),
    ("failover", "an uncertain reserve is canceled", 'if error.uncertain and "owner" not in options:', "if False:"),
    ("failover", "a late reservation is not used", 'if not reserved.get("repeated") or', "if True or"),
    ("failover", "an error of a proxy is not final", "400 <= status < 500 and bool(body)", "400 <= status < 500"),
    ("failover", "all tries have the same owner", '_encode_fields({**fields, "wait": waiting})',
     '_encode_fields({**fields, "owner": secrets.token_hex(8), "wait": waiting})'),
]


if __name__ == "__main__":
    unittest.main()

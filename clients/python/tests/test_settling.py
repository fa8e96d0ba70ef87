"""Tests the rules of lookups, steps, and on_unknown that the shared vectors cannot express."""

import asyncio
import contextlib
import json
import logging
import logging.handlers
import multiprocessing
import re
import socket
import subprocess
import sys
import threading
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import support
from support import TIMEOUT, eventually, onced

LOOKUP = {"lookup": lambda _: onced.NOT_FOUND, "lookup_name": "shop", "timeout": 60}


def setUpModule():
    global node
    support.require("flask", "fastapi")
    node = support.Node()


def tearDownModule():
    node.stop()


def fail(*_):
    raise ConnectionError("the provider does not respond")


class Base(unittest.TestCase):
    def setUp(self):
        self.key, self.runs, self.notices = uuid.uuid4().hex, [], []
        self.log, self.logged = logging.Logger("test"), logging.handlers.BufferingHandler(10_000)
        self.log.addHandler(self.logged)
        self.client, self.memory = onced.Client(node.url, log=self.log), onced.MemoryClient(log=self.log)

    def messages(self):
        return "\n".join(map(logging.Formatter().format, self.logged.buffer))

    def charge(self, *_):
        self.runs.append("charge")
        return {"id": "ch_1"}

    def event(self):
        event = threading.Event()
        self.addCleanup(event.set)
        return event

    def flask(self, view=None, **options):
        """Returns a function that sends the request of the test to a Flask application."""
        import flask
        app = flask.Flask("shop")
        app.testing, app.logger = True, self.log  # Exceptions reach the middleware.
        app.post("/charge", endpoint="charge")(view or self.charge)
        app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, ["POST /charge"], **{"account": "shared", "client": self.memory, **options})
        self.addCleanup(app.wsgi_app.close)
        return lambda: app.test_client().post("/charge", headers={"Idempotency-Key": self.key}, buffered=True)

    def fastapi(self, endpoint, **options):
        from fastapi import FastAPI
        from fastapi.testclient import TestClient
        app = FastAPI()
        app.post("/charge")(endpoint)
        app.add_middleware(onced.ASGIMiddleware, protect=["POST /charge"], **{"account": "shared", **options})
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        client = stack.enter_context(TestClient(app, raise_server_exceptions=False))
        return lambda: client.post("/charge", headers={"Idempotency-Key": self.key})

    def refusal(self, call, *arguments, **options):
        with self.assertRaises(onced.OncedError) as raised:
            call(*arguments, **options)
        return raised.exception

    def await_renewals(self, seconds):
        """Waits until the lease of the key has been extended by that much, and fails if it is no longer renewed."""
        def ends():
            return self.client.get(self.key)["lease_expires_at"]

        for _ in range(round(seconds / 0.1)):  # with a lease of 0.3 seconds
            before = ends()
            eventually(lambda before=before: ends() > before)


class Options(Base):
    def test_wrong_combinations(self):
        for options, message in [
            ({**LOOKUP, "timeout": None}, "lookup requires timeout"),
            ({**LOOKUP, "timeout": "0s"}, "positive number of seconds"),
            *(({name: text}, f"{name} is {text!r}; expected a number of seconds")
              for name in ("timeout", "lease") for text in ("", "30", "-1s", "1M", "1y", "30s!")),
            ({**LOOKUP, "lookup_name": None}, "lookup requires lookup_name"),
            ({**LOOKUP, "lookup_name": "Köln"}, "printable ASCII"),
            ({**LOOKUP, "lookup": "GET /charges"}, "expected a function"),
            ({**LOOKUP, "on_lapse": "retry"}, "without asking"),
            ({**LOOKUP, "steps": True}, "to each step"),
            ({"lookup_name": "shop"}, "no effect without lookup"),
            ({"steps": True, "on_lapse": "retry"}, "to a step instead"),
            ({"steps": True, "mode": "observe"}, "no reservation"),
            ({"on_unknown": "https://pager.example"}, "expected a function"),
            ({"nodes": node.url}, "pass them to the client"),
            ({"client": node.url}, "expected a Client"),
        ]:
            with self.subTest(message):
                self.assertRaisesRegex(ValueError, message, self.flask, **options)

    def test_durations_as_text(self):
        times = {"lease": "1m30s", "retention": "30d", "tombstone": "24 h", "wait": "500ms", "timeout": "1.5h"}

        def hours_left(holder):
            return round(holder.signal.remaining() / 3600, 1)

        def work(operation):
            return [operation.lease, hours_left(operation), operation.step("a", hours_left, timeout="2h")]

        def view():
            return work(onced.current_operation())

        want = [90, 1.5, 1.5]  # A step ends with its operation.
        self.assertEqual(self.client.once(self.key, work, steps=True, **times), want)
        self.assertEqual(self.flask(view, client=self.client, scope="wsgi", steps=True, **times)().json, want)
        self.assertEqual(self.fastapi(view, client=self.client, scope="asgi", steps=True, **times)().json(), want)
        self.assertEqual(self.fastapi(lambda: 1, client=self.client, scope="plain", **times)().json(), 1)
        target = {"scope": "calls", "timeout": "1m"}
        token = self.client.reserve(self.key, **{**times, **target})["token"]
        self.assertIn("lease_expires_at", self.client.renew(self.key, token, lease="1m", **target))

    def test_one_function_for_each_name(self):
        def finder(result):
            return lambda _: result

        first = self.client.lookup(self.key, finder(1))
        other = onced.Client([node.url])
        self.assertRaisesRegex(ValueError, "another lookup has the name", other.lookup, self.key, finder(2))
        for allowed in (other.lookup(self.key, finder(1)), other.lookup(self.key, finder(2), scope="billing"),
                        self.memory.lookup(self.key, finder(2)), first):
            allowed.close()
        other.lookup(self.key, finder(2)).close()

    def test_lookup_of_another_scope_or_client(self):
        lookup = self.memory.lookup("shop", fail, scope="billing")
        self.assertRaisesRegex(ValueError, "same scope", self.memory.once, self.key, fail, lookup=lookup, timeout=1)
        self.assertRaisesRegex(ValueError, "another client", self.client.once, self.key, fail, lookup=lookup, timeout=1,
                               scope="billing")

    def test_calls_without_the_features(self):
        with mock.patch.object(self.memory, "_call", wraps=self.memory._call) as call:
            self.flask(timeout=5, on_unknown=fail)()
        self.assertEqual([arguments[1].rpartition("/")[2] for arguments, _ in call.call_args_list], ["reserve", "complete"])
        fields = {name for name, value in call.call_args_list[0][0][2].items() if value is not None}
        self.assertEqual(fields & {"timeout", "lookup", "steps"}, set())

    def test_nodes_of_an_older_release(self):
        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                self.send_response(400)
                self.send_header("Content-Type", "application/problem+json")
                self.end_headers()
                self.wfile.write(json.dumps({"code": "invalid_request", "detail": 'the field "steps" is unknown'}).encode())

            def log_message(self, *_):
                pass

        with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            try:
                reply = self.flask(client=None, nodes=f"http://127.0.0.1:{server.server_port}", log=self.log, steps=True)()
            finally:
                server.shutdown()
        self.assertEqual((reply.status_code, reply.json["retry"], self.runs), (503, "same_key", []))
        self.assertIn("upgrade all nodes", self.messages())


class Lookups(Base):
    def look_up(self, found, **options):
        self.setUp()
        self.memory.stage_unknown(self.key)
        return self.flask(**{**LOOKUP, "lookup": lambda _: found, **options})()

    def test_responses(self):
        for body, kind, data in [({"total": Decimal("1.5")}, "application/json", b'{"total": "1.5"}'),
                                 ("Köln", "text/plain; charset=utf-8", "Köln".encode()),
                                 (b"\xff", "application/octet-stream", b"\xff")]:
            reply = self.look_up({"status": 201, "body": body, "headers": {"Location": "/1", "Set-Cookie": "s=1"}})
            self.assertEqual((reply.status_code, reply.content_type, reply.data, self.runs), (201, kind, data, []))
            self.assertEqual((reply.location, reply.headers.get("Set-Cookie")), ("/1", None))
        self.assertEqual(self.look_up({"status": 201, "body": "large"}, max_response=4).json["code"], "response_not_kept")
        self.assertEqual(self.look_up({"status": 201, "body": "card"}, omit_response=True).json["code"], "response_not_kept")

    def test_results_that_settle_nothing(self):
        for found in (None, False, [], {"id": "ch_1"}, {"status": "succeeded"}, {"status": 200, "id": "ch_1"},
                      {"status": 500}, {"status": 429}, {"status": 200, "body": object()}, {"status": 404},
                      {"status": 201, "body": None}, {"status": 201, "body": {"object": "list", "data": []}},
                      {"status": 404, "headers": {"Onced-Outcome": "not-executed"}}):
            with self.subTest(found):
                self.assertEqual((self.look_up(found).json["code"], self.runs), ("outcome_unknown", []))
                self.assertIn("a lookup failed", self.messages())

    def test_first_client_keeps_trying(self):
        reply = self.flask(lambda: ("", 200, {"Onced-Outcome": "unknown"}), **LOOKUP)()
        self.assertEqual((reply.status_code, reply.json["retry"]), (504, "same_key"))

    def test_once_in_the_background(self):
        """An asynchronous lookup runs in the loop of its caller, and its result keeps its types."""
        async def main():
            async def find(question):
                return [question.key, question.account, Decimal(5), asyncio.get_running_loop() is loop]

            loop, client = asyncio.get_running_loop(), onced.AsyncClient(node.url, log=self.log)
            lookup, target = client.lookup(self.key, find, scope="billing"), {"scope": "billing", "account": "ä"}
            self.addCleanup(lookup.close)
            with self.assertRaises(ConnectionError):
                await client.once(self.key, fail, lookup=lookup, timeout=60, **target)
            await asyncio.to_thread(eventually, lambda: self.client.get(self.key, **target)["state"] == "completed")
            return await client.once(self.key, fail, **target)

        self.assertEqual(asyncio.run(main()), [self.key, "ä", Decimal(5), True])

    def test_lookup_that_hangs(self):
        """A duplicate stops waiting, and the function is not called again for the key until it has returned."""
        returns = self.event()
        lookup = self.client.lookup(self.key, lambda _: self.charge() and returns.wait(TIMEOUT) and onced.NOT_FOUND)
        self.addCleanup(lookup.close)
        self.assertRaises(ConnectionError, self.client.once, self.key, fail, lookup=lookup, timeout=0.1)
        eventually(lambda: self.refusal(self.client.once, self.key, fail, lookup=lookup, timeout=0.1)
                   and "earlier calls of the function have not returned" in self.messages())
        self.assertEqual((self.runs, self.client.get(self.key)["state"]), (["charge"], "unknown"))

    def test_polling_and_processes(self):
        """The processes of a pool do not poll, and polling does not keep a process alive."""
        self.addCleanup(self.client.lookup(self.key, fail).close)
        child = multiprocessing.get_context("fork").Process(target=lambda: sys.exit(threading.active_count()))
        child.start()
        child.join(TIMEOUT)
        self.assertEqual(child.exitcode, 1)
        program = "import sys; from support import onced; onced.Client(sys.argv[1]).lookup('shop', print)"
        subprocess.run([sys.executable, "-c", program, node.url], cwd=support.TESTS, check=True, timeout=TIMEOUT)

    def test_handlers_that_outlast_their_timeout(self):
        """A lookup would not find a handler that is still running in its thread, so its key stays reserved."""
        options = {**LOOKUP, "client": self.client, "lease": 0.3, "timeout": 0.2}
        for create in self.flask, self.fastapi:
            with self.subTest(create.__name__), ThreadPoolExecutor() as pool:
                self.key, started, returns = uuid.uuid4().hex, self.event(), self.event()

                def handler(started=started, returns=returns):
                    started.set()
                    return {"ended": returns.wait(TIMEOUT)}

                post = create(lambda handler=handler: handler(), **{**options, "lookup_name": self.key})
                try:
                    while not started.is_set():  # On a busy machine, the lease or the timeout can end before the start.
                        self.key = uuid.uuid4().hex
                        reply = pool.submit(post)
                        eventually(lambda reply=reply, started=started: started.is_set() or reply.done())
                    self.await_renewals(0.6)
                finally:
                    returns.set()

    def test_timeout_of_once(self):
        def wait_for_signal(operation):
            return eventually(operation.signal.is_set) and operation.signal.remaining()

        self.assertEqual(self.memory.once("sync", wait_for_signal, steps=True, timeout=0.01), 0)
        client = onced.AsyncMemoryClient()
        with self.assertRaises(asyncio.TimeoutError):
            asyncio.run(client.once("async", lambda: asyncio.sleep(TIMEOUT), timeout=0.01))
        self.assertEqual(asyncio.run(client.get("async"))["state"], "unknown")


class Steps(Base):
    def test_stopped_response_is_not_sent(self):
        """It does not matter whether the handler fails, responds, or streams."""
        def handler(kind):
            with contextlib.suppress(*[ConnectionError] * (kind != "raise")):
                onced.current_operation().step("charge", fail)
            return "x" * 100, 500 if kind == "error" else 200, {"Content-Type": f"text/{kind}"}

        for kind in "raise", "plain", "event-stream", "error":
            with self.subTest(kind):
                self.key = uuid.uuid4().hex
                post = self.flask(lambda kind=kind: handler(kind), steps=True, max_response=10, client=self.client)
                self.assertEqual([(reply.status_code, reply.json["code"]) for reply in (post(), post())],
                                 [(504, "outcome_unknown"), (409, "outcome_unknown")])

    def test_rejection_after_a_step(self):
        """A client would take a 429 for a request without an effect."""
        reply = self.flask(lambda: (onced.current_operation().step("charge", self.charge), 429), steps=True)()
        self.assertEqual((reply.status_code, reply.json["retry"]), (504, "same_key"))
        self.assertEqual(self.memory.get(self.key)["state"], "unknown")

    def test_attempt_that_was_taken_over(self):
        def first(operation):
            operation.step("stock", lambda _: "hold")
            self.client.complete(self.key, operation.token, unknown="as if the lease had expired")
            self.client.once(self.key, lambda second: second.step("charge", self.charge), steps=True)
            operation.step("receipt", self.charge)

        error = self.refusal(self.client.once, self.key, first, steps=True)
        self.assertEqual((error.code, error.retry, self.runs), ("outcome_unknown", "same_key", ["charge"]))
        self.assertEqual(self.client.once(self.key, fail, steps=True), {"id": "ch_1"})

    def test_stop_hides_the_error_of_the_function(self):
        """The caller must not conclude that nothing happened."""
        def work(operation):
            try:
                operation.step("charge", fail)
            except ConnectionError as error:
                raise onced.NotExecuted from error

        self.assertRaises(ConnectionError, self.memory.once, self.key, work, steps=True)

    def test_operation_waits_for_its_steps(self):
        async def slow(_):
            await asyncio.sleep(0.1)
            fail()

        async def work(operation):
            tasks.append(asyncio.ensure_future(operation.astep("charge", slow)))
            tasks[0].add_done_callback(lambda task: task.exception())

        tasks = []
        self.assertRaises(ConnectionError, asyncio.run, onced.AsyncMemoryClient(log=self.log).once(self.key, work, steps=True))

    def test_parallel_steps(self):
        async def work(operation):
            async def meet(step):
                self.runs.append(step.key)
                await asyncio.to_thread(eventually, lambda: len(self.runs) == 3)
                return Decimal(1)

            return sum(await asyncio.gather(*(operation.astep(name, meet) for name in "abc")))

        self.assertEqual(asyncio.run(onced.AsyncClient(node.url).once(self.key, work, steps=True)), Decimal(3))

    def test_mistakes(self):
        async def charge(_):
            self.charge()

        once = self.memory.once
        self.assertRaisesRegex(RuntimeError, "await the result", once, "a", lambda op: op.astep("s", charge).close(), steps=True)
        self.assertRaisesRegex(TypeError, "use astep", once, "b", lambda op: op.step("s", charge), steps=True)
        ended = []
        once("c", ended.append, steps=True)
        self.assertRaisesRegex(RuntimeError, "has ended", ended[0].step, "s", self.charge)
        self.assertRaisesRegex(RuntimeError, "steps=True", self.flask(lambda: onced.current_operation().step("s", self.charge)))
        self.assertEqual(self.runs, [])

    def test_no_step_after_the_timeout(self):
        def work(operation):
            eventually(operation.signal.is_set)
            operation.step("charge", self.charge)

        self.assertEqual(self.refusal(self.memory.once, self.key, work, steps=True, timeout=0.01).retry, "same_key")
        self.assertEqual(self.runs, [])

    def test_timeout_of_a_step(self):
        async def endpoint():
            return await onced.current_operation().astep("charge", lambda _: asyncio.sleep(TIMEOUT), timeout=0.01)

        reply = self.fastapi(endpoint, client=onced.AsyncMemoryClient(log=self.log), steps=True)()
        self.assertEqual((reply.status_code, reply.json()["retry"]), (504, "stop"))

    def test_result_that_cannot_be_replayed(self):
        def work(operation):
            operation.step("charge", lambda _: self.charge() and object())
            fail()

        self.assertRaises(ConnectionError, self.memory.once, self.key, work, steps=True)
        self.assertEqual((self.refusal(self.memory.once, self.key, work, steps=True).retry, self.runs), ("stop", ["charge"]))


class Notices(Base):
    def test_once_for_each_attempt(self):
        for client in self.client, self.memory:
            notices = []
            options = {"on_unknown": notices.append, "account": "ann", "scope": "billing"}
            self.assertRaises(ConnectionError, client.once, "retried", fail, on_lapse="retry", **options)
            for key, function, steps in ("plain", fail, False), ("steps", lambda op: op.step("charge", fail), True):
                self.assertRaises(ConnectionError, client.once, key, function, steps=steps, **options)
                self.refusal(client.once, key, function, steps=steps, **options)
            for thread in threading.enumerate():
                if thread.name == "onced-background":
                    thread.join()
            reason = "the handler failed: ConnectionError: the provider does not respond"
            self.assertCountEqual(notices, [onced.UnknownOutcome("plain", "billing", "ann", None, 1, reason),
                                            onced.UnknownOutcome("steps", "billing", "ann", "charge", 1, reason)])

    def test_duplicate_notices_a_crash(self):
        """The function comes from the client, is asynchronous, and neither delays nor changes the response."""
        async def page(outcome):
            await asyncio.to_thread(returns.wait, TIMEOUT)
            raise RuntimeError(f"paging about {outcome.key}")

        returns = self.event()
        self.assertRaises(ConnectionError, self.flask(fail, client=self.client))
        post = self.fastapi(lambda: self.charge(), client=onced.AsyncClient(node.url, log=self.log, on_unknown=page))
        self.assertEqual(post().json()["code"], "outcome_unknown")
        self.assertNotIn("on_unknown failed", self.messages())
        returns.set()
        eventually(lambda: f"paging about {self.key}" in self.messages())


class Memory(Base):
    def test_needs_no_sockets_or_threads(self):
        post = self.flask(key=lambda _: "order-1", account=lambda _: 7, scope="shop", **LOOKUP)
        self.memory.stage_unknown("order-1", account=7, scope="shop")
        with support.patch_in_thread(socket.socket, "__init__", fail), support.patch_in_thread(threading.Thread, "start", fail), \
                mock.patch.object(self.memory._table, "answer", wraps=self.memory._table.answer) as answer:
            self.assertEqual([post().headers["Idempotency-Replayed"] for _ in range(2)], ["false", "true"])
        self.assertEqual((self.runs, answer.call_count), (["charge"], 1))

    def test_readme(self):
        blocks = re.findall("(?s)```python\n(.*?)```", (support.TESTS.parent / "README.md").read_text(encoding="utf-8"))
        self.assertEqual(len(blocks), 5)
        exec(blocks[1] + blocks[4], {})  # e2e/packaging, test_orders, and test_named run the others.

    def test_redirect(self):
        self.assertEqual([self.flask(lambda: ("", 307, {"Location": "/charge/"}))().status_code for _ in range(2)], [307] * 2)
        self.assertEqual(self.flask()().status_code, 200)


if __name__ == "__main__":
    unittest.main()

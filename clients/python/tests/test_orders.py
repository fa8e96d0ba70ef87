"""Tests what is specific to pays in Python. e2e/frameworks has the life of an order for all languages."""

import asyncio
import contextlib
import contextvars
import logging
import re
import sqlite3
import tempfile
import threading
import unittest
import uuid
from unittest import mock

import support
from support import onced

PAY = "POST /orders/{order}/pay"
DONE, BUSY = "guard_already_done", "guard_in_progress"


def setUpModule():
    global node
    support.require("flask", "fastapi", "rest_framework")
    node = support.Node()
    unittest.addModuleCleanup(node.stop)


def crash(*_):
    raise ConnectionError("the provider is gone")


class Case(unittest.TestCase):
    def setUp(self):
        self.log = mock.Mock(logging.Logger)
        self.client, self.order, self.runs = onced.Client(node.url, log=self.log), uuid.uuid4().hex, []

    def pay(self, key, lookup="unpaid", function=lambda: "ran", proof=False, **options):
        """Calls once with a lookup or its result. Returns the result, or the code of the error."""
        pays = onced.Pays(options.pop("order", self.order), lookup if callable(lookup) else lambda _: lookup, proof)
        try:
            return self.client.once(self.order + key, function, pays=pays, **{"timeout": 30, **options})
        except onced.OncedError as error:
            return error.code
        except ConnectionError:
            return "crashed"

    def record(self, key):
        with contextlib.suppress(onced.OncedError):
            return self.client.get(self.order + key)
        return {}

    def shorten_questions(self):
        """Gives the next lookup 10 ms, instead of the seconds that a node allows."""
        post, limits = self.client._post, ["10ms"]

        def shortened(*args, **options):
            result = post(*args, **options)
            if "question" in result and limits:
                result["question"]["within"] = limits.pop()
            return result

        self.client._post = shortened


class Configuration(unittest.TestCase):
    def test_mistakes(self):
        client, pays = onced.MemoryClient(), onced.Pays("order", crash)
        for problem, options in [("pays requires timeout", {"timeout": None}), ("timeout is 0", {"timeout": 0}),
                                 ("pays cannot be used with on_lapse", {"on_lapse": "retry"}),
                                 ("expected onced.Pays", {"pays": {"order": "order"}}), ("expected onced.Pays", {"pays": False})]:
            options = {"account": "shared", "timeout": 30, "pays": pays, **options}
            self.assertRaisesRegex(ValueError, problem, onced.ASGIMiddleware, None, [PAY], client=client, **options)
            self.assertRaisesRegex(ValueError, problem, client.once, "key", self.fail, **options)
        for order in "id", "path:order", None, [], ["order"] * 5, {"order": 1}:
            self.assertRaisesRegex(ValueError, "placeholders of the pattern", onced.WSGIMiddleware, None,
                                   [onced.Route(PAY, pays=onced.Pays(order, crash))], account="shared", timeout=30)
        for problem, fields in ("a function", {"lookup": "paid"}), ("True or False", {"proof": "no"}), ("name", {"name": ""}):
            self.assertRaisesRegex(ValueError, problem, onced.Pays, **{"order": 7, "lookup": crash, **fields})
        self.assertRaisesRegex(ValueError, "order itself", client.once, "key", self.fail, timeout=1, pays=onced.Pays(id, crash))
        self.assertRaisesRegex(ValueError, "once instead", client.reserve, "key", pays=pays)


class Rule:
    """What a node and a client in memory must agree on."""

    def test_sequences(self):
        """Each attempt is a key, the result of the lookup, and the result of once."""
        for proof, sequence in [
            (False, f"a unpaid ran, a pending ran, b unpaid {DONE}, b failed {DONE}"),
            (True, f"a unpaid ran, b unpaid {DONE}, b failed declined, c unpaid ran, a paid ran"),
            (True, f"a paid {DONE}, a pending {BUSY}, a denied {BUSY}, a unpaid ran"),
            (False, f"a unpaid declined, b paid {DONE}, b unpaid ran, a paid declined"),
            (False, f"a unpaid crashed, a unpaid outcome_unknown, b failed guard_outcome_unknown, b paid {DONE}, a unpaid {DONE}"),
            (True, f"a unpaid crashed, a pending outcome_unknown, a paid {DONE}, b unpaid {DONE}"),
        ]:
            self.order = uuid.uuid4().hex
            for key, status, want in map(str.split, sequence.split(", ")):
                function = {"crashed": crash, "declined": lambda: "declined"}.get(want, lambda: "ran")
                self.assertEqual(self.pay(key, status, function, proof, declined="declined".__eq__), want, (sequence, key, status))

    def test_proof_frees_an_unknown_order(self):
        for key in "ab":
            self.order = uuid.uuid4().hex
            self.pay("a", function=crash, proof=True, timeout=0.01)
            support.eventually(lambda key=key: self.pay(key, proof=True) == "ran")

    def test_failed_overrides_paid_after_the_time_limit(self):
        self.pay("a", function=crash, proof=True, timeout=0.01)
        self.assertEqual(self.pay("a", "paid", proof=True), DONE)
        support.eventually(lambda: self.pay("b", "failed", proof=True) == "ran")
        self.assertEqual(self.pay("a", "failed", proof=True), DONE)

    def test_order_is_taken_during_its_lookup_and_its_payment(self):
        def others(*_):
            self.runs += [self.pay("a"), self.pay("b", account="other", scope="other")]
            return "unpaid"

        self.pay("a", others, others)
        self.assertEqual(self.runs, ["request_in_progress", BUSY] * 2)

    def test_orders(self):
        shop, lookup = uuid.uuid4(), mock.Mock(return_value="unpaid")
        self.assertEqual([self.pay("a", lookup, order=(shop, 7)), self.pay("b", order=[str(shop).upper(), "7"]),
                          self.pay("b", order=[shop, 8]), self.pay("b", order=[shop, 9])], ["ran", DONE, "ran", "idempotency_conflict"])
        lookup.assert_called_once_with((shop, 7))
        for order in None, "", True, 1.5, "None", [], [shop, None], [[1]], [1] * 5, {"id": 1}:
            self.assertEqual(self.pay("c", order=order), "invalid_request", order)

    def test_failed_lookup_frees_the_order(self):
        for lookup in crash, None, False, "Paid", {"status": "unpaid"}, onced.NOT_FOUND, mock.Mock(side_effect=onced.NotExecuted):
            self.log.reset_mock()
            self.assertEqual((self.pay("a", lookup), self.log.exception.call_count), (BUSY, 1))
        self.assertEqual(self.pay("b"), "ran")

    def test_lookup_by_key_comes_first(self):
        def once(function):
            return self.client.once(self.order, function, timeout=30, lookup=lambda _: "receipt", pays=pays)

        pays = onced.Pays(self.order, mock.Mock(side_effect=["unpaid", "paid"]))
        self.assertRaises(ConnectionError, once, crash)
        self.assertEqual(once(self.fail), "receipt")

    def test_steps(self):
        def checkout(key, status, end):
            return self.pay(key, status, lambda operation: operation.step("charge", self.runs.append) or end(), steps=True,
                            declined="declined".__eq__)

        self.assertEqual([checkout("a", "unpaid", lambda: "declined"), checkout("b", "unpaid", crash), checkout("c", "paid", crash),
                          checkout("b", "paid", lambda: "ran"), len(self.runs)], ["declined", "crashed", DONE, "ran", 2])

    def test_lookup_has_the_connection_of_its_caller(self):
        with contextlib.closing(sqlite3.connect(":memory:")) as db:
            self.assertEqual(self.pay("a", lambda _: db.execute("SELECT 'unpaid'").fetchone()[0]), "ran")

    def test_result_is_stored_after_the_reservation_is_lost(self):
        def lose():
            self.client.release(self.order + "a", self.record("a")["token"])
            return self.pay("b") + " again"

        self.assertEqual([self.pay("a", function=lose), self.pay("a"), self.record("a")["would_refuse"]], ["ran again"] * 2 + [DONE])

    def test_readme(self):
        from fastapi.testclient import TestClient
        example, psp = {}, mock.Mock()
        exec(re.findall("(?s)```python\n(.*?)```", (support.TESTS.parent / "README.md").read_text(encoding="utf-8"))[2], example)
        psp.status.return_value, psp.charge.side_effect = "unpaid", [{"status": "declined"}, {"status": "paid"}]
        self.assertEqual(example["renew"](self.client, psp, "monday", 7), {"status": "declined"})
        shop = TestClient(example["create_shop"](psp, self.client))
        self.assertEqual(shop.post("/orders/007/pay", headers={"Idempotency-Key": "click"}).status_code, 200)
        self.assertRaisesRegex(onced.OncedError, DONE, example["renew"], self.client, psp, "friday", 7)

    def test_asyncio(self):
        client, shop = self.async_client(), contextvars.ContextVar("shop")

        async def lookup(_):
            return "unpaid" if shop.get() is asyncio.get_running_loop() else None

        async def main():
            shop.set(asyncio.get_running_loop())
            return [await client.once(onced.new_key(), lambda: asyncio.sleep(0, "ran"), timeout=30,
                                      pays=onced.Pays(uuid.uuid4(), function)) for function in (lookup, lambda _: shop.get() and "unpaid")]

        self.assertEqual([*asyncio.run(main()), self.pay("a", lambda _: asyncio.sleep(0, "unpaid"))], ["ran"] * 3)


class InMemory(Rule, Case):
    async_client = onced.AsyncMemoryClient

    def setUp(self):
        super().setUp()
        self.client = onced.MemoryClient(log=self.log)

    def test_staged_crash(self):
        self.client.stage_unknown(self.order + "a")
        self.assertEqual([self.pay("a"), self.pay("a", "paid")], ["outcome_unknown", DONE])


class WithNode(Rule, Case):
    def async_client(self):
        return onced.AsyncClient(node.url)

    def test_wait(self):
        self.assertEqual(self.pay("a", mock.Mock(side_effect=["pending", "failed"]), wait=60), "ran")

    def test_late_result_does_not_count(self):
        self.shorten_questions()
        self.assertEqual([self.pay("a", lambda _: threading.Event().wait(0.02) or "unpaid"), self.pay("b")], [BUSY, "ran"])

    def test_endless_questions(self):
        self.client._post = mock.Mock(return_value={"replayed": False, "question": {"order": True, "token": 1, "within": "10s"}})
        for status, calls in ("unpaid", 3), (None, 1):
            lookup = mock.Mock(return_value=status)
            self.assertEqual((self.pay("a", lookup), lookup.call_count), ("request_in_progress", calls))

    def test_holder_gives_up_a_key_that_paid_has_settled(self):
        def lose():
            self.client.release(self.order + "a", self.record("a")["token"])
            return [self.pay("a", function=crash), self.pay("b", "paid")]

        self.assertEqual([self.pay("a", function=lose), self.pay("a"), self.log.warning.call_count], [["crashed", DONE], DONE, 1])

    def test_old_node(self):
        self.client._post = mock.Mock(side_effect=onced.OncedError("invalid_request", 'the field "pays" is unknown'))
        self.assertRaisesRegex(onced.OncedError, "^unavailable: .*pays.*upgrade all nodes", self.client.once, "key", self.fail,
                               timeout=30, pays=onced.Pays(7, crash))


class Middleware:
    """The tests for ASGI and WSGI. serve takes the options of each middleware, the innermost first."""

    def options(self, lookup=lambda _: "unpaid", order="order", **options):
        return {"protect": [PAY], "account": "shared", "client": self.client, "timeout": 30,
                "pays": onced.Pays(order, lookup, proof=True), **options}

    def handle(self):
        self.runs.append("handler")
        return "", 201

    def post(self, key, body=None, **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers.update({"Idempotency-Key": self.order + key} if key else {})
        self.reply = reply = self.shop.post(f"/orders/{self.order}/pay", json=body or {}, headers=headers)
        if reply.headers.get("Content-Type") != "application/problem+json":
            return reply.status_code
        self.problem = reply.json() if callable(reply.json) else reply.json
        return self.problem["code"]

    def test_placeholders(self):
        lookup, self.order = mock.Mock(return_value="unpaid"), f"00{uuid.uuid4().int}"
        route = onced.Route("POST /{shop}/{order:int}/pay", pays=onced.Pays(["shop", "order"], lookup), once_per="order")
        self.serve(self.options(protect=["POST /carts", route], pays=None))
        self.assertEqual([self.post("a"), self.post("a")], [201, 201])
        lookup.assert_called_once_with(["orders", int(self.order)])
        self.assertEqual((self.post("b"), self.reply.headers["Onced-Outcome"]), (DONE, "not-executed"))

    def test_final_slash_in_a_pattern(self):
        for pattern in PAY + "/", PAY:
            self.serve(self.options(protect=[pattern], pays=None, once_per="order"))
            self.assertEqual([self.post("a"), self.post("b"), self.record("a")["route"]], [201, DONE, PAY])

    def test_order_from_the_body(self):
        async def order(request):
            return crash() if "outage" in request.json() else request.json()["id"]

        self.serve(self.options(order=order, optional=True, labels=crash))
        self.assertEqual([self.post("a", body) for body in ({}, {"id": None}, {"outage": 1}, {"id": self.order})],
                         ["invalid_request", "invalid_request", "unavailable", 201])
        self.assertEqual((self.post("", {"id": self.order}), len(self.runs)), ("idempotency_key_required", 1))

    def test_finished_key_replays_without_its_order(self):
        for client in self.client, onced.MemoryClient(log=self.log):
            order, self.runs = mock.Mock(side_effect=[None, self.order, None, [], "", KeyError()]), []
            self.serve(self.options(order=order, client=client, account=lambda request: request.header("Account") or "ann"))
            self.assertEqual([self.post("a") for _ in range(3)], ["invalid_request", 201, 201])
            self.assertEqual([self.post("a", {"other": 1}), self.post("a", Account="bob"), self.post("a"), self.runs],
                             ["idempotency_conflict", "invalid_request", "invalid_request", ["handler"]])

    def test_form_in_another_order_replays_without_its_order(self):
        self.serve(self.options(order=mock.Mock(side_effect=[self.order, None])))
        for form in {"x": "1", "y": "2"}, {"y": "2", "x": "1"}:
            self.assertEqual(self.shop.post("/orders/7/pay", data=form, headers={"Idempotency-Key": self.order}).status_code, 201)

    def test_interrupted_key_without_its_order(self):
        self.handle = lambda: ("", 500)
        for client in self.client, onced.MemoryClient(log=self.log):
            self.client = client
            self.serve(self.options(order=lambda request: request.header("Order")))
            self.assertEqual([self.post("a", Order=self.order), self.post("a")], [500, "outcome_unknown"])
            running = {**self.record("a"), "state": "in_progress"}
            with mock.patch.object(client, "get", side_effect=[running, running, self.record("a")]):
                self.assertEqual([self.post("a"), self.post("a", Sec_Fetch_Mode="navigate")], ["request_in_progress", 409])
                self.assertIn("<code>outcome_unknown", self.reply.text)  # The browser has waited.
            for status in "paid", "failed":
                self.pay("b", status, proof=True)
                self.assertEqual(self.post("a"), DONE)

    def test_hung_lookup(self):
        end = threading.Event()
        self.addCleanup(end.set)
        self.shorten_questions()
        self.serve(self.options(lambda _: end.wait(support.TIMEOUT) and self.runs.append("lookup")))
        self.assertEqual([self.post("a"), self.pay("b"), self.runs], [BUSY, "ran", []])

    def test_exception_that_becomes_a_400(self):
        self.handle = lambda: {}["charge"]
        self.serve(self.options())
        self.assertEqual([self.post("a"), self.problem["retry"], self.post("b")], ["outcome_unknown", "same_key", "guard_outcome_unknown"])

    def test_only_an_explicit_decline_undoes_steps(self):
        marks = [{}, {"Onced-Outcome": "declined"}]
        self.handle = lambda: (onced.current_operation().step("stock", lambda _: "held"), 402, marks.pop())
        self.serve(self.options(steps=True, pays=onced.Pays("order", lambda _: "unpaid")))
        self.assertEqual([self.post(key) for key in "abc"], [402, 402, DONE])

    def test_handler_holds_its_order_after_the_timeout(self):
        end = threading.Event()
        self.addCleanup(end.set)
        self.handle = lambda: self.runs.append(onced.current_operation()) or (str(end.wait(support.TIMEOUT)), 201)
        self.serve(self.options(timeout=1))
        request = threading.Thread(target=self.post, args=["a"])
        request.start()
        support.eventually(lambda: self.runs and self.runs[0].signal.is_set() and self.has_given_up())
        self.assertTrue(self.runs[0].renew_in_background())
        self.assertEqual(self.pay("b", proof=True), BUSY)
        end.set()
        request.join()
        support.eventually(lambda: self.runs[0].ended)

    def test_gateway_with_pays(self):
        self.serve(self.options())
        self.assertEqual((self.post("a", Onced_Pays="payment"), self.reply.headers["Onced-Outcome"]), ("unavailable", "not-executed"))
        self.assertIn("both the gateway and the middleware have pays", self.problem["detail"])
        self.assertEqual((self.log.error.call_count, self.post("a", Onced_Pays="deposit"), len(self.runs)), (1, 201, 1))

    def test_nested_middleware(self):
        for outer, want in (self.options(pays=None), "unavailable"), (self.options(), 201):
            self.serve(self.options(), outer)
            self.assertEqual(self.post("a"), want)

    def test_observe(self):
        end = threading.Event()
        self.addCleanup(end.set)
        for status, want in ("unpaid", None), ("paid", DONE), (None, BUSY):
            self.order, self.runs = uuid.uuid4().hex, []
            self.serve(self.options(lambda _, status=status: self.runs.append("lookup") or status or end.wait(), mode="observe"))
            self.assertEqual((self.post("a", Onced_Pays="payment"), self.reply.text, self.runs), (201, "", ["lookup", "handler"]))
            support.eventually(lambda: self.record("a").get("state") == "completed")
            self.assertEqual(self.record("a").get("would_refuse"), want)


class Flask(Middleware, Case):
    def serve(self, *layers):
        import flask
        from werkzeug.middleware.proxy_fix import ProxyFix
        app = flask.Flask("unpaid")
        app.add_url_rule("/<path:_>", "pay", lambda _: self.handle(), methods=["POST"])
        app.register_error_handler(KeyError, lambda _: ("", 400))
        app.teardown_appcontext(lambda _: flask.g.get("close", int)())
        for options in layers:
            app.wsgi_app = onced.WSGIMiddleware(ProxyFix(app.wsgi_app), **options)
        self.shop = app.test_client()

    def has_given_up(self):
        return True  # WSGI cannot cancel a handler.

    def test_lookup_has_an_application_context(self):
        import flask

        def lookup(_):
            flask.g.close = lambda: self.runs.append("closed")
            return flask.current_app.name

        async def lookup_async(order):
            return lookup(await asyncio.sleep(0, order))

        for function in lookup, lookup_async:
            self.order, self.runs = uuid.uuid4().hex, []
            self.serve(self.options(function))
            self.assertEqual((self.post("a"), self.runs), (201, ["closed", "handler"]))


class FastAPI(Middleware, Case):
    def endpoint(self):
        import fastapi
        return fastapi.Response(*self.handle())

    def serve(self, *layers):
        import fastapi.testclient
        app = fastapi.FastAPI()
        app.post("/{path:path}")(self.endpoint)
        app.add_exception_handler(KeyError, lambda *_: fastapi.Response("", 400))
        for options in layers:
            app.add_middleware(onced.ASGIMiddleware, **options)
        self.shop = fastapi.testclient.TestClient(app, raise_server_exceptions=False)

    def has_given_up(self):
        return True  # anyio delays a cancellation until the thread has ended.

    def test_abandoned_thread_holds_its_order(self):
        import anyio.to_thread
        in_thread = self.endpoint

        async def endpoint():
            return await anyio.to_thread.run_sync(in_thread, abandon_on_cancel=True)

        self.endpoint, self.has_given_up = endpoint, lambda: self.runs[0].outcome
        self.test_handler_holds_its_order_after_the_timeout()

    def test_lookup_runs_in_the_loop_of_the_request(self):
        async def order(_):
            self.loop = asyncio.get_running_loop()
            return self.order

        async def lookup(_):
            return "unpaid" if asyncio.get_running_loop() is self.loop else None

        self.serve(self.options(lookup, order))
        self.assertEqual(self.post("a"), 201)


class Django(unittest.TestCase):
    def test_validation_error_after_a_charge(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        for start, app in (support.gunicorn, "wsgi"), (support.uvicorn, "asgi"):
            server = start(f"order_apps:{app}", node, DATABASE=f"{directory.name}/shop.db")
            self.addCleanup(server.stop)
            for kind in "sync", "async":
                with self.subTest(app=app, lookup=kind):
                    path = f"/{kind}/{uuid.uuid4()}"
                    replies = [support.send(server, path, {"card": card}, onced.new_key()) for card in ("", "visa", "visa")]
                    self.assertEqual([reply.status for reply in replies], [400, 400, 409])
                    self.assertEqual(replies[2].json()["code"], DONE)


if __name__ == "__main__":
    unittest.main()

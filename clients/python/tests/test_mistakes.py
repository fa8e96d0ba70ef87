"""Tests patterns, key functions, options, and mode="observe".

e2e/frameworks has the common scenarios.
"""

import asyncio
import io
import itertools
import logging
import threading
import time
import unittest
import uuid

import support
from support import onced


class Base(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        support.require("flask", "fastapi")
        cls.node = support.Node()
        cls.addClassCleanup(cls.node.stop)
        cls.log = logging.Logger("quiet")
        cls.log.addHandler(logging.NullHandler())

    def setUp(self):
        self.key, self.charges = uuid.uuid4().hex, itertools.count(1)

    def shop(self, *layers, view=None):
        """Returns a client of a Flask application with one middleware for each set of options, from the inside."""
        import flask
        app = flask.Flask("shop")
        app.post("/<path:path>")(view or (lambda path: {"charge": next(self.charges)}))
        for options in layers:
            options = {"protect": ["POST /charge"], "account": "shared", "nodes": self.node.url, "log": self.log, **options}
            app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **options)
        return app.test_client()

    def post(self, shop, path="/charge", headers=(), **options):
        return shop.post(path, headers={"Idempotency-Key": self.key, **dict(headers)}, buffered=True, **options)

    def await_state(self, state):
        deadline, cluster = time.monotonic() + support.TIMEOUT, onced.Client(self.node.url)
        while time.monotonic() < deadline:
            try:
                if cluster.get(self.key)["state"] == state:
                    return
            except onced.OncedError as error:
                self.assertEqual(error.code, "key_not_found")
        self.fail(f"the key is not {state}")


class Patterns(Base):
    def runs(self, pattern, path):
        self.setUp()
        shop = self.shop({"protect": [pattern]})
        return [self.post(shop, path).json["charge"] for _ in range(2)][-1]

    def test_one_segment(self):
        for part in "{id}", "{order-id}", "{id:int}", ":id", "<id>", "<int:id>", "<uuid:order_id>", "[id]":
            with self.subTest(part):
                self.assertEqual(self.runs(f"POST /orders/{part}/pay", "/orders/7/pay"), 1)
                self.assertEqual(self.runs(f"POST /orders/{part}", "/orders/7/pay"), 2)

    def test_rest(self):
        for part in "*", "*rest", "{rest...}", "{rest:path}", "<path:rest>", "[...rest]":
            with self.subTest(part):
                self.assertEqual(self.runs(f"POST /orders/{part}", "/orders/7/pay"), 1)
                with self.assertRaisesRegex(ValueError, "must be last"):
                    self.shop({"protect": [f"POST /orders/{part}/pay"]})

    def test_literals(self):
        literals = "/jobs:cancel", "/Items(1)", "/$batch", "/items[0]"
        for pattern, path in ("/%3Aid", "/:id"), *zip(literals, literals, strict=True):
            with self.subTest(pattern):
                self.assertEqual((self.runs(pattern, path), self.runs(pattern, "/jobs:start")), (1, 2))

    def test_ambiguous_segments(self):
        for part in (":id?", r":id(\d+)", ":from-:to", ":id.json", "{id}.json", "(.*)", "(.+)", "[0-9]+", "$id", "${id}",
                     "{id:[0-9]+}", "<re:id>", "order-:id", "{$}", "[[...rest]]", "pay$", "**"):
            with self.subTest(part), self.assertRaisesRegex(ValueError, r"write \{name\}.*%"):
                self.shop({"protect": [f"POST /orders/{part}"]})

    def test_methods(self):
        for method, meant in ("PSOT", "POST"), ("post", "POST"), ("PACTH", "PATCH"), ("Purge", "PURGE"):
            with self.subTest(method), self.assertRaisesRegex(ValueError, f"did you mean {meant}"):
                self.shop({"protect": [f"{method} /charge"]})
        with self.assertRaisesRegex(ValueError, "one element for each method"):
            self.shop({"protect": ["ANY /charge"]})
        self.shop({"protect": [f"{method} /charge" for method in ("PURGE", "COPY", "ACL", "VERSION-CONTROL", "CHARGE")]})


class Options(Base):
    def test_mistyped_options(self):
        for options in {"account": "alice"}, {"mode": "obsrve"}:
            with self.subTest(options), self.assertRaisesRegex(ValueError, "expected"):
                self.shop(options)


class KeyFunction(Base):
    def test_kinds_of_ids(self) -> None:
        one = uuid.uuid4()
        for first, same in (0, "0"), (2 ** 70, str(2 ** 70)), (7.0, 7), (one, str(one)):
            replies = [self.post(self.shop({"key": lambda _, found=found: found})) for found in (first, same)]
            self.assertEqual([reply.headers["Idempotency-Replayed"] for reply in replies], ["false", "true"])
        for found in float("nan"), float("inf"), 2.0 ** 53, b"id", object(), (1,), (part for part in "id"):
            reply = self.post(self.shop({"key": lambda _, found=found: found, "optional": True}))
            self.assertEqual(reply.json["code"], "idempotency_key_invalid")
        self.assertEqual(next(self.charges), 5)

    def test_bodies_that_can_hide_a_key(self) -> None:
        shop = self.shop({"key": lambda request: request.form().get("id"), "optional": True, "max_request": 20})
        self.assertEqual(self.post(shop, data={"note": "x" * 20, "id": "1"}).status_code, 413)
        self.assertEqual(self.post(shop, data=b"--b", content_type="multipart/form-data; boundary=b").status_code, 400)
        self.assertEqual(next(self.charges), 1)

    def test_no_key_needs_no_account(self) -> None:
        shop = self.shop({"key": lambda request: request.form().get("id"), "optional": True, "account": lambda _: None})
        self.assertEqual([self.post(shop, data=form).status_code for form in ({}, {"id": "1"})], [200, 401])

    def test_nested(self) -> None:
        by_id = {"key": lambda request: request.json()["id"]}
        for layers in (by_id, by_id), (by_id, {}):
            event, shop = {"id": uuid.uuid4().hex}, self.shop(*layers)
            first, second = (self.post(shop, json=event, headers={"Idempotency-Key": uuid.uuid4().hex}) for _ in "12")
            self.assertEqual((first.status_code, second.json), (200, first.json))


class Observe(Base):
    options = {"mode": "observe", "max_request": 10, "account": lambda request: {"a": "a"}[request.header("X-Account")]}

    def test_wsgi_requests_do_not_change(self):
        import flask

        def echo(path):
            head = f"{flask.request.headers} {onced.current_operation()}".encode()
            return head + flask.request.get_data(), 201, {"Onced-Outcome": "executed"}

        plain, observed = self.shop(view=echo), self.shop(self.options, view=echo)
        long = str(list(range(10_000))).encode()
        chunked = {"wsgi.input_terminated": True, "CONTENT_LENGTH": ""}
        for key, account, body, environ in [
                (f'"{self.key}"', "a", b"1", {}), (self.key, "a", b"1", {}), (self.key, "a", b"2", {}),
                ("a b", "a", b"1", {}), (self.key, "b", b"1", {}), (self.key, "a", long, {}),
                (self.key, "a", long, chunked), (self.key, "a", b"1", {"CONTENT_LENGTH": "5"})]:
            with self.subTest(key=key, account=account, size=len(body), environ=environ):
                replies = [self.post(shop, headers={"Idempotency-Key": key, "X-Account": account},
                                     input_stream=io.BytesIO(body), environ_overrides=environ)
                           for shop in (plain, observed)]
                self.assertEqual(*[(reply.status, list(reply.headers), reply.data) for reply in replies])

    def test_asgi_messages_do_not_change(self):
        async def echo(scope, receive, send):
            await send({"type": "http.response.start", "status": 201, "headers": scope["headers"]})
            more = True
            while more:
                message = await receive()
                more = message.get("more_body", False)
                await send({"type": "http.response.body", "body": repr(message).encode(), "more_body": more})

        async def call(app, messages):
            incoming, sent = asyncio.Queue(), []
            for message in messages:
                incoming.put_nowait(message)

            async def send(message):
                sent.append(message)

            headers = [(b"idempotency-key", self.key.encode()), (b"x-account", b"a"), (b"accept-encoding", b"br")]
            await app({"type": "http", "method": "POST", "path": "/charge", "headers": headers}, incoming.get, send)
            return sent

        observed = onced.ASGIMiddleware(echo, ["POST /charge"], nodes=self.node.url, log=self.log, **self.options)
        part, end = {"type": "http.request", "body": b"1234", "more_body": True}, {"type": "http.request"}
        for messages in [part, end], [part, end], [part] * 9 + [end], [part, {"type": "http.disconnect"}]:
            self.assertEqual(asyncio.run(call(observed, messages)), asyncio.run(call(echo, messages)))

    def test_duplicate_takes_the_key_that_the_first_request_releases(self):
        proceed = threading.Event()
        self.addCleanup(proceed.set)
        rejecting = self.shop({"mode": "observe"}, view=lambda path: proceed.wait() and ("", 401))
        first = threading.Thread(target=self.post, args=[rejecting])
        first.start()
        self.await_state("in_progress")
        self.post(self.shop({"mode": "observe"}))
        proceed.set()
        first.join()
        self.await_state("completed")
        self.assertEqual(self.post(self.shop({})).json, {"charge": 1})

    def test_protected_and_observed_at_once(self):
        for layers in itertools.permutations([{}, {"mode": "observe"}]):
            self.setUp()
            shop = self.shop(*layers)
            self.assertEqual([self.post(shop).json for _ in range(2)], [{"charge": 1}] * 2)

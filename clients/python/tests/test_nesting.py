"""An error speaks only for its own operation."""

import asyncio
import contextvars
import itertools
import logging
import unittest
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context
from unittest import mock

from support import onced, require

QUIET = logging.Logger("quiet", logging.CRITICAL)
CONSTANT = onced.NotExecuted("closed")
other = onced.MemoryClient(log=QUIET)


def decline(*_):
    raise onced.NotExecuted("no connection")


def declined(function=decline, **options):
    return other.once(onced.new_key(), function, **options)


def constant():
    declined(mock.Mock(side_effect=CONSTANT))


def conflict():
    for request in 1, 2:
        other.once("used", int, request)


def named(account="ann"):
    receipt = other.operation("receipt", decline, timeout=30)
    try:
        receipt("k", {}, account=account)
    finally:
        receipt.close()


def paying(status):
    declined(timeout=30, pays=onced.Pays(order=onced.new_key(), lookup=lambda _: status))


def in_thread(function):
    with ThreadPoolExecutor() as pool:
        pool.submit(function).result()


INNER = {
    "once": declined, "constant": constant, "conflict": conflict, "named": named,
    "no account": lambda: named(None),
    "steps": lambda: declined(lambda operation: operation.step("a", decline), steps=True),
    "pays": lambda: paying("unpaid"),
    "lost context": lambda: contextvars.Context().run(declined),
    "thread": lambda: in_thread(declined),
    "constant in a thread": lambda: in_thread(constant),
}


class Calls(unittest.TestCase):
    def refused(self, call, *arguments, **options):
        with self.assertRaises(onced.OncedError) as raised:
            call(*arguments, **options)
        return raised.exception.code, raised.exception.retry

    def check(self, inner):
        client, work = onced.MemoryClient(log=QUIET), mock.Mock(side_effect=lambda *_: inner())

        def in_step(operation, *_):
            return operation.step("charge", work)

        checkout = client.operation("checkout", in_step, timeout=30)
        self.addCleanup(checkout.close)
        client.stage_unknown("lookup")
        for _ in range(2):
            self.assertEqual(self.refused(client.once, "once", work), ("outcome_unknown", "stop"))
            self.assertEqual(self.refused(client.once, "step", in_step, steps=True), ("outcome_unknown", "stop"))
            self.assertEqual(self.refused(client.once, "between", lambda _: inner(), steps=True), ("outcome_unknown", "same_key"))
            self.refused(checkout, "named", {}, account="ann")
            self.refused(client.once, "lookup", work, lookup=lambda _: inner(), timeout=30)
            self.refused(client.once, "order", work, pays=onced.Pays(order="7", lookup=lambda _: inner()), timeout=30)
            client.resume()
        self.assertEqual(work.call_count, 3)

    def test_inner_error_does_not_repeat_the_work(self):
        for name, inner in INNER.items():
            with self.subTest(name):
                self.check(inner)

    def test_process_pool(self):
        with ProcessPoolExecutor(1, get_context("spawn")) as pool:
            self.check(lambda: pool.submit(declined).result())

    def test_asyncio(self):
        for error in CONSTANT, onced.NotExecuted:
            client = onced.AsyncMemoryClient(log=QUIET)

            async def work(*_, client=client, error=error):
                await asyncio.gather(client.once("inner", mock.Mock(side_effect=error)))

            client._client.stage_unknown("lookup")
            self.refused(asyncio.run, client.once("once", work, timeout=30))
            self.refused(asyncio.run, client.once("step", lambda operation: operation.astep("a", work), steps=True))
            self.refused(asyncio.run, client.once("lookup", self.fail, lookup=work, timeout=30))

    def test_step_speaks_only_for_its_operation(self):
        self.assertRaises(onced.NotExecuted, INNER["steps"])
        self.refused(declined, lambda operation: operation.step("a", lambda _: operation.step("b", decline)), steps=True)

    def test_new_error_releases_both_keys(self):
        def work():
            try:
                other.once("inner", decline)
            except onced.NotExecuted as error:
                raise onced.NotExecuted from error

        self.assertRaises(onced.NotExecuted, other.once, "outer", work)
        self.assertEqual([other.once(key, lambda: "ran") for key in ("inner", "outer")], ["ran", "ran"])

    def test_calls_can_share_an_error(self):
        async def overlap():
            client, started, proceed = onced.AsyncMemoryClient(log=QUIET), asyncio.Event(), asyncio.Event()

            async def work():
                started.set()
                await proceed.wait()
                raise CONSTANT

            slow = asyncio.ensure_future(client.once("slow", work))
            await started.wait()
            self.assertRaises(onced.NotExecuted, constant)
            proceed.set()
            await slow

        for _ in range(2):
            self.assertRaises(onced.NotExecuted, in_thread, constant)
        self.assertRaises(onced.NotExecuted, asyncio.run, overlap())


def respond(error):
    if isinstance(error, onced.NotExecuted):
        return b"", 429, {"Onced-Outcome": "not-executed"}
    return onced.error_response(error)


def flask_app(view, handled, **options):
    import flask
    app = flask.Flask(__name__)
    app.testing = True
    app.post("/")(view)
    for kind in handled:
        app.register_error_handler(kind, respond)
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, account="shared", **options)
    return app.test_client()


def fastapi_app(view, handled, **options):
    from fastapi import FastAPI, Response
    from fastapi.testclient import TestClient
    app = FastAPI(exception_handlers=dict.fromkeys(handled, lambda _, error: Response(*respond(error))))
    app.post("/")(lambda: Response(*view()))
    app.add_middleware(onced.ASGIMiddleware, account="shared", **options)
    return TestClient(app)


class Handlers(unittest.TestCase):
    def check(self, create, view, handled=()):
        require("flask", "fastapi")
        client = onced.MemoryClient(log=QUIET)
        app = create(view, handled, protect=["POST /"], client=client, log=QUIET)
        try:
            text = app.post("/", headers={"Idempotency-Key": "k"}).text
        except onced.OncedError as error:
            text = error.code
        self.assertIn("outcome_unknown", text)
        self.assertEqual(client.get("k")["state"], "unknown")

    def test_raised(self):
        views = {**INNER, "guard": lambda: paying("paid")}
        for create, name, handled in itertools.product((flask_app, fastapi_app), views, ((), (onced.NotExecuted, onced.OncedError))):
            with self.subTest(name, create=create.__name__, handled=handled):
                self.check(create, views[name], handled)

    def test_status_is_passed_on(self):
        for create, name in itertools.product((flask_app, fastapi_app), ("conflict", "no account")):
            def view(name=name):
                try:
                    return INNER[name]()
                except onced.OncedError as error:
                    return error.retry, error.status

            with self.subTest(name, create=create.__name__):
                self.check(create, view)

    def status_after(self, inner, answer, create=flask_app):
        def view():
            try:
                return inner()
            except (onced.OncedError, onced.NotExecuted) as error:
                return answer(error)

        require("flask", "fastapi")
        self.client = onced.MemoryClient(log=QUIET)
        app = create(view, (), protect=["POST /"], labels=lambda _: {"order": "7"}, once_per="order", client=self.client, log=QUIET)
        return app.post("/", headers={"Idempotency-Key": "k"}).status_code

    def test_only_402_is_a_decline(self):
        for create, inner in itertools.product((flask_app, fastapi_app), (lambda: paying("paid"), declined, conflict)):
            for status, want in {400: 504, 409: 504, 429: 504, 402: 402, 201: 201}.items():
                self.assertEqual(self.status_after(inner, mock.Mock(return_value=("", status)), create), want)

    def test_own_header_wins(self):
        def answer(error):
            body, status, headers = onced.error_response(error)
            return body, status, {**headers, "Onced-Outcome": "not-executed"}

        self.assertEqual(self.status_after(lambda: paying("paid"), answer), 409)
        self.assertEqual(self.client.once("k", lambda: "ran"), "ran")

    def test_own_key(self):
        with self.assertLogs(QUIET) as logs, mock.patch.object(QUIET, "isEnabledFor"):
            self.status_after(lambda: self.client.once("k", self.fail), onced.error_response)
        self.assertIn("its own request", str(logs.output))

    def test_own_error_releases_if_it_reaches_the_middleware(self):
        self.assertRaises(onced.NotExecuted, self.status_after, declined, decline, fastapi_app)
        self.assertEqual(self.client.once("k", lambda: "ran"), "ran")

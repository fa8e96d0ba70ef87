"""Tests the options for labels and guards, and the rare paths of a guarded operation."""

import asyncio
import logging
import unittest
import uuid
from unittest import mock

import support
from support import onced

QUIET = logging.Logger("quiet", logging.CRITICAL)
PAY = "POST /orders/{order}/pay"
PAY_NAME = "POST /orders/{}/pay"


def setUpModule():
    global node
    support.require("flask", "fastapi")
    node = support.Node()
    unittest.addModuleCleanup(node.stop)


def code_of(call):
    try:
        return call()
    except onced.OncedError as error:
        return error.code


class Configuration(unittest.TestCase):
    def create(self, *protect, **options):
        return onced.WSGIMiddleware(None, protect, account="shared", client=onced.MemoryClient(), **options)

    def test_mistakes(self):
        for problem, protect, options in [
            ("'POST /orders'; once_per needs the label 'order'.*onced.Route", ["POST /orders", PAY], {"once_per": "order"}),
            ("requires a name", ["POST /orders/{order}/*"], {"once_per": "order"}),
            ("requires a name", ["POST /orders/{order}/{action}"], {"one_at_a_time": "order"}),
            ("move it up", ["POST /orders/*", onced.Route(PAY, once_per="order")], {}),
            ("move it up", ["/orders/:id/pay", onced.Route(PAY, once_per="order")], {}),
            ("expected a function", [PAY], {"labels": {"order": "path:order"}}),
            ("expected a letter", [PAY], {"once_per": "path:order"}),
            ("expected the name of a label", [PAY], {"once_per": {"label": "order", "acrossAccounts": True}}),
            ("expected the name of a label", [PAY], {"once_per": True}),
            ("they differ", ["POST /{shop}/orders/{order}/pay"], {"once_per": "order", "one_at_a_time": "shop"}),
        ]:
            with self.subTest(problem):
                self.assertRaisesRegex(ValueError, problem, self.create, *protect, **options)
        self.assertRaisesRegex(ValueError, "name of the guard", onced.Guard, "order", name="")
        self.assertRaisesRegex(ValueError, "True or False", onced.Guard, "order", across_accounts="false")

    def test_default_names(self):
        def name(match, **options):
            return self.create(match, once_per="order", **options).routes[0].labeler.guards["once_per"].name

        for placeholder in "{order}", "{order:int}", ":order", "<order>", "<uuid:order>", "[order]":
            self.assertEqual(name(f"POST /orders/{placeholder}/pay"), PAY_NAME)
        self.assertEqual(name(PAY, scope="shop", key=lambda request: 1), f"shop {PAY_NAME}")

    def test_mistakes_of_once(self):
        client = onced.MemoryClient()
        lookup = client.lookup("payment", lambda question: onced.NOT_FOUND)
        for problem, options in [("requires a name", {"labels": {"order": 7}, "once_per": "order"}),
                                 ("expected a dictionary", {"labels": lambda: {}}),
                                 ("synchronous function", {"declined": asyncio.sleep}),
                                 ("to the method lookup too", {"declined": bool, "lookup": lookup, "timeout": 1})]:
            self.assertRaisesRegex(ValueError, problem, client.once, "key", self.fail, **options)


class Guarded(unittest.TestCase):
    def setUp(self):
        self.client, self.order, self.key = onced.Client(node.url, log=QUIET), uuid.uuid4(), uuid.uuid4().hex
        self.guard = {"labels": {"order": self.order}, "once_per": onced.Guard("order", name=PAY_NAME)}

    def pay(self, function=lambda: "paid", key=None, **options):
        """Returns the result of a payment, by default with a new key, or the code of its error."""
        return code_of(lambda: self.client.once(key or uuid.uuid4().hex, function, **self.guard, **options))

    def state(self):
        return code_of(lambda: self.client.get(self.key)["state"])

    def shop(self, view, *layers):
        """Returns a function that posts to a view. Each layer has the options of a middleware, from the inside."""
        import flask
        app = flask.Flask("shop")
        app.logger.disabled = True
        app.add_url_rule("/orders/<order>/pay", "pay", lambda order: view(), methods=["POST", "PUT"])
        for options in layers:
            app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **{"protect": [PAY], "account": "shared", "client": self.client, **options})
            self.addCleanup(app.wsgi_app.close)
        return lambda headers=None: app.test_client().post(
            f"/orders/{self.order}/pay", headers={"Idempotency-Key": self.key} if headers is None else headers)

    def test_reserve(self):
        reserved = self.client.reserve(self.key, labels={"order": self.order}, once_per="order", route=PAY_NAME)
        self.assertEqual(self.pay(), "guard_in_progress")
        self.client.complete(self.key, reserved["token"], {"status": 402})
        self.assertEqual(self.pay(), "paid")

    def test_login_as_the_account(self):
        headers = {"Idempotency-Key": self.key, "Authorization": "Bearer a"}
        for across, skip, status in (False, 0, 503), (False, 7, 503), (True, 0, 200):
            post = self.shop(lambda: "paid", {"once_per": onced.Guard("order", across_accounts=across),
                                              "account": lambda request, skip=skip: request.header("Authorization")[skip:]})
            self.assertEqual(post(headers).status_code, status)

    def test_exception_that_becomes_a_4xx(self):
        import flask
        own = ValueError()
        own.status_code = 422
        for error, status, headers, want in [(ValueError(), 422, {}, "guard_outcome_unknown"), (ValueError(), 402, {}, "paid"),
                                             (ValueError(), 422, {"Onced-Outcome": "declined"}, "paid"), (own, 422, {}, "paid")]:
            with self.subTest(status=status, headers=headers, error=vars(error)):
                self.setUp()
                app = flask.Flask("shop")
                app.add_url_rule("/orders/<order>/pay", "pay", lambda order, error=error: mock.Mock(side_effect=error)(), methods=["POST"])
                app.register_error_handler(ValueError, lambda _, status=status, headers=headers: ("no", status, headers))
                app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, protect=[PAY], account="shared", client=self.client, once_per="order")
                self.addCleanup(app.wsgi_app.close)
                app.test_client().post(f"/orders/{self.order}/pay", headers={"Idempotency-Key": self.key})
                self.assertEqual(self.pay(), want)

    def test_old_node(self):
        refusal = onced.OncedError("invalid_request", 'the field "labels" is unknown')
        with mock.patch.object(self.client, "_post", side_effect=refusal):
            self.assertRaisesRegex(onced.OncedError, "^unavailable: .*upgrade", self.client.once, "key", self.fail, **self.guard)

    def test_response_is_stored_after_the_reservation_is_lost(self):
        def lose():
            self.client.release(self.key, self.client.get(self.key)["token"])
            return self.pay() + " again"

        self.assertEqual([self.pay(lose, self.key), self.pay(self.fail, self.key)], ["paid again"] * 2)
        self.assertEqual(self.client.get(self.key)["would_refuse"], "guard_already_done")

    def test_declines_that_are_not_kept(self):
        for result in object(), "x" * (3 << 20):
            self.assertIs(type(self.pay(lambda result=result: result, declined=lambda _: True)), type(result))
        self.assertEqual(self.pay(), "paid")

    def test_only_true_is_a_decline(self):
        self.addCleanup((not_awaited := asyncio.sleep(0, False)).close)
        for verdict in not_awaited, "succeeded", 200, {"status": "succeeded"}:
            with self.subTest(verdict=verdict):
                self.setUp()
                self.assertEqual([self.pay(declined=lambda _, v=verdict: v), self.pay()], ["paid", "guard_already_done"])

    def test_mark_of_a_response_that_the_cluster_rejects(self):
        post = self.shop(lambda: ("x" * (3 << 20), 402, {"Onced-Outcome": "executed"}),
                         {"once_per": "order", "max_response": 8 << 20})
        self.assertEqual((len(post().data), post().json["code"], self.pay()), (3 << 20, "response_not_kept", "guard_already_done"))

    def test_marks_of_lookups(self):
        for status, mark, size, want in [(402, "executed", 1, "guard_already_done"), (200, "declined", 1, "paid"),
                                         (402, "executed", 3 << 20, "guard_already_done"), (402, None, 1, "paid")]:
            with self.subTest(status=status, mark=mark, size=size):
                self.setUp()
                found = {"status": status, "body": "x" * size, "headers": {"Onced-Outcome": mark} if mark else {}}
                post = self.shop(lambda: 1 / 0, {"once_per": "order", "timeout": 1, "lookup_name": self.key,
                                                 "lookup": lambda _, found=found: found, "max_response": 8 << 20})
                post()
                support.eventually(lambda post=post: post().headers.get("Idempotency-Replayed") == "true")
                self.assertEqual((post().headers.get("Onced-Outcome"), self.pay()), (None, want))

    def test_lookup_in_the_background_finds_a_decline(self):
        lookup = self.client.lookup(self.key, lambda _: "declined", declined=lambda result: result == "declined")
        self.addCleanup(lookup.close)
        self.assertRaises(ZeroDivisionError, self.pay, lambda: 1 / 0, lookup=lookup, timeout=1)
        self.assertEqual(self.pay(wait=50), "paid")

    def test_inner_refusal_is_not_that_of_the_outer_call(self):
        def inner(*_):
            return self.client.once(uuid.uuid4().hex, self.fail, **self.guard)

        def in_step(operation):
            return operation.step("pay", inner)

        def after_step(operation):
            return operation.step("stock", lambda _: 1) and inner()

        self.pay()
        for function, steps, want in [(inner, False, ("outcome_unknown", "unknown")),
                                      (inner, True, ("guard_already_done", "key_not_found")),
                                      (in_step, True, ("outcome_unknown", "unknown")),
                                      (after_step, True, ("outcome_unknown", "unknown"))]:
            for run in (self.client.once, lambda *a, **o: asyncio.run(onced.AsyncClient(node.url, log=QUIET).once(*a, **o))):
                with self.subTest(function.__name__, steps=steps):
                    self.key = uuid.uuid4().hex
                    with self.assertRaises(onced.OncedError) as raised:
                        run(self.key, function, steps=steps)
                    self.assertEqual((raised.exception.code, self.state()), want)

    def test_inner_refusal_in_a_handler_with_steps(self):
        blocker = self.client.reserve(self.order.hex, **self.guard)
        post = self.shop(lambda: self.client.once(self.key + "-pay", lambda: "paid", **self.guard), {"steps": True})
        self.assertEqual((post().status_code, self.state()), (500, "key_not_found"))
        self.client.release(self.order.hex, blocker["token"])
        self.assertEqual(post().text, "paid")

    def test_middleware_inside_another(self):
        guard = {"once_per": "order"}
        for key in {}, {"key": lambda request: request.header("Idempotency-Key")}:
            self.setUp()
            refused = self.shop(self.fail, {**guard, **key}, key)()
            self.assertEqual((refused.json["code"], self.state()), ("unavailable", "key_not_found"))
            self.assertEqual(self.shop(lambda: "paid", {**guard, **key}, {**guard, **key})().text, "paid")

    def test_mark_reaches_an_outer_middleware(self):
        self.shop(lambda: ("", 402, {"Onced-Outcome": "executed"}), {"scope": "inner"}, {"once_per": "order"})()
        self.assertEqual(self.pay(), "guard_already_done")

    def test_optional_key_from_a_function(self):
        post = self.shop(self.fail, {"once_per": "order", "optional": True, "key": lambda request: None})
        self.assertEqual(post({}).json["code"], "idempotency_key_required")

    def test_method_override(self):
        put, headers = PAY.replace("POST", "PUT"), {"Idempotency-Key": self.key, "X-HTTP-Method-Override": "PUT"}
        self.pay()
        self.assertEqual(self.shop(self.fail, {"protect": [put, onced.Route(PAY, once_per="order")]})(headers).json["code"],
                         "guard_already_done")
        self.assertEqual(self.shop(self.fail, {"protect": [put, PAY], "once_per": "order"})(headers).json["code"],
                         "invalid_request")


if __name__ == "__main__":
    unittest.main()

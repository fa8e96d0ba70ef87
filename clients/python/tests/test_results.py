"""Tests the results, requests, functions, and accounts that once accepts."""

import asyncio
import dataclasses
import enum
import json
import logging
import math
import unittest
import uuid
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal

import support
from support import onced


def setUpModule():
    global node
    node = support.Node()
    unittest.addModuleCleanup(node.stop)


class Color(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Payment:
    amount: Decimal
    color: Color


class Results(unittest.TestCase):
    def setUp(self):
        self.client, self.key = onced.Client([node.url]), uuid.uuid4().hex

    def replay(self, request=None):
        return self.client.once(self.key, lambda: self.fail("the function runs again"), request)

    def check(self, result, want):
        """The first call and the replay return the same values, with the same types."""
        self.key = uuid.uuid4().hex
        for got in self.client.once(self.key, lambda: result), self.replay():
            self.assertEqual((got, type(got)), (want, type(want)))

    def state(self):
        try:
            return self.client.get(self.key)["state"]
        except onced.OncedError as error:
            return error.code

    def store(self, body, types):
        self.key = uuid.uuid4().hex
        digest = onced.fingerprint("", "", "", [("content-type", "application/json")], b"null")
        response = {"status": 200, "headers": [["Onced-Types", types]], "body": body}
        self.client.complete(self.key, self.client.reserve(self.key, digest)["token"], response)

    def test_response_that_reports_a_failure(self):
        support.require("flask", "fastapi")
        import fastapi
        import flask
        for kind in flask.Response, fastapi.Response:
            for status, header, want in [(503, "not-executed", "key_not_found"), (503, None, "unknown"),
                                         (200, "unknown", "unknown"), (500, "executed", "completed"), (402, None, "completed")]:
                self.key, response = uuid.uuid4().hex, kind("", status, {"Onced-Outcome": header} if header else {})
                self.assertIs(self.client.once(self.key, lambda response=response: response), response)
                self.assertEqual(self.state(), want, (kind, status, header))

    def test_step_that_returns_a_5xx_is_not_finished(self):
        support.require("flask")
        import flask

        def work(operation):
            return operation.step("charge", lambda _: flask.Response("", 503)).status_code

        for _ in range(2):
            self.assertRaisesRegex(onced.OncedError, "outcome_unknown", self.client.once, self.key, work, steps=True)

    def test_types(self):
        moment = datetime(2026, 1, 2, 3, 4, 5, 6, timezone(timedelta(hours=2)))
        values = [Decimal("12.990"), moment, moment.replace(tzinfo=None), date(2026, 1, 2), time(3, 4), uuid.uuid4(),
                  timedelta(days=400, microseconds=1), b"\xff\0", frozenset({1, "a", (2, b"b")})]
        keys = {value: number for number, value in enumerate([*values, (1, "a")])}
        for value in *values, values, set(values), set(), keys, {"a": [{"b": values}, 1], "c": None}:
            with self.subTest(value):
                self.check(value, value)

    def test_json_as_before(self):
        self.check({1: (2, 3), None: True}, {"1": [2, 3], "null": True})
        self.check({1: (2, Decimal(3)), None: True}, {"1": [2, Decimal(3)], "null": True})
        self.client.once("nan", lambda: [math.nan])
        self.assertTrue(math.isnan(self.client.once("nan", list)[0]))

    def test_plain_values_that_look_like_types(self):
        for value in ["dict", None, "decimal"], {"$type": "decimal", "value": "1"}, "2026-01-02":
            self.check(value, value)

    def test_objects_become_dictionaries(self):
        support.require("pydantic", "stripe")
        import pydantic
        import stripe
        model = pydantic.create_model("Model", amount=(Decimal, ...))(amount=Decimal(5))
        intent = stripe.PaymentIntent.construct_from({"id": "pi_1", "metadata": {"order": "7"}}, "sk_test_secret")
        self.check(Payment(Decimal(5), Color.RED), {"amount": Decimal(5), "color": "red"})
        self.check(model, {"amount": Decimal(5)})
        self.check(intent, {"id": "pi_1", "metadata": {"order": "7"}})

    def test_body_is_plain_json(self):
        self.client.once(self.key, lambda: {"amount": Decimal("12.99"), "due": date(2026, 1, 2), "tags": {"b", "a"}})
        self.assertEqual(json.loads(self.client.get(self.key)["response"]["body"]),
                         {"amount": "12.99", "due": "2026-01-02", "tags": ["a", "b"]})

    def test_many_values(self):
        """Without compression, the types would exceed the limit for headers."""
        values = [{"a": Decimal(number)} for number in range(20_000)]
        self.check(values, values)

    def test_foreign_types(self):
        for types in ("js1:abc", "python ?", 'python ["list","os.system"]', 'python ["list","uuid"]', 'python ["list"]',
                      'python ["dict",null]', 'python [[],"date"]'):
            with self.subTest(types):
                self.store('["1"]', types)
                self.assertEqual(self.replay(), ["1"])

    def test_result_that_cannot_be_stored(self):
        cycle, same = [], uuid.uuid4()
        cycle.append(cycle)
        for result in object(), {"a": [1j, len]}, cycle, {same: 1, str(same): 2}, timedelta.max:
            self.key = uuid.uuid4().hex
            with self.subTest(type(result)), self.assertLogs("onced", logging.WARNING):
                self.assertIs(self.client.once(self.key, lambda result=result: result), result)
                self.assertEqual(self.state(), "completed")
                self.assertRaisesRegex(onced.OncedError, "response_not_kept.*cannot be stored", self.replay)

    def test_request(self):
        self.client.once(self.key, lambda: 1, {"amount": Decimal(5), "items": {1, 9}})
        self.assertEqual(self.replay({"items": {9, 1}, "amount": Decimal(5)}), 1)
        self.assertRaisesRegex(onced.OncedError, "conflict", self.replay, {"amount": Decimal(6), "items": {1, 9}})
        self.assertRaises(TypeError, self.replay, object())

    def test_function_that_would_not_run(self):
        async def coroutine():
            pass

        def generator():
            yield

        for function in coroutine, generator, {"id": "ch_1"}:
            self.assertRaises(TypeError, self.client.once, self.key, function)
            self.assertEqual(self.state(), "key_not_found")

    def test_result_that_has_not_run(self):
        """The rest of the function may have had an effect."""
        coroutine = asyncio.sleep(0)
        self.addCleanup(coroutine.close)
        for result in coroutine, [object(), coroutine], (n for n in [1]), map(str, [1]), len:
            self.key = uuid.uuid4().hex
            self.assertRaisesRegex(TypeError, "may not have run", self.client.once, self.key, lambda r=result: r)
            self.assertEqual(self.state(), "unknown")

    def test_async_client(self):
        async def charge():
            return Decimal(5)

        for function in charge, lambda: charge(), lambda: Decimal(5):
            self.key = uuid.uuid4().hex
            self.assertEqual(asyncio.run(onced.AsyncClient([node.url]).once(self.key, function)), Decimal(5))
            self.assertEqual(self.replay(), Decimal(5))

    def test_accounts(self):
        class ObjectID:
            def __str__(self):
                return "65a1"

        for account in "ann", 0, uuid.UUID(int=7), ObjectID(), ("shop", 7), b"ann", Color.RED:
            self.client.once(self.key, lambda: 1, account=account)
            self.assertEqual(self.client.get(self.key, account=str(account))["tenant"], onced.tenant_of(str(account)))

    def test_no_identity(self):
        coroutine = asyncio.sleep(0)
        self.addCleanup(coroutine.close)
        for account in coroutine, f"user {coroutine}", object(), (1, object()), True, {"id": 7}, {7}, len, int:
            with self.subTest(account):
                for call in (lambda a: self.client.once(self.key, self.fail, account=a),
                             lambda a: self.client.reserve(self.key, account=a),
                             lambda a: asyncio.run(onced.AsyncClient([node.url]).once(self.key, self.fail, account=a))):
                    self.assertRaisesRegex(TypeError, "cannot identify an account", call, account)


class Queue(unittest.TestCase):
    """The receipt of a message changes at each delivery."""

    def setUp(self):
        self.client, self.key, self.runs = onced.Client([node.url]), uuid.uuid4().hex, []

    def deliver(self, request_of):
        message = {"MessageId": self.key, "ReceiptHandle": uuid.uuid4().hex, "Body": '{"amount": 1299}'}
        return self.client.once(self.key, lambda: self.runs.append(1) or "ch_1", request_of(message))

    def test_body_as_the_request(self):
        self.assertEqual([self.deliver(lambda message: message["Body"]) for _ in range(2)], ["ch_1"] * 2)
        self.assertEqual(self.runs, [1])

    def test_record_of_the_whole_message(self):
        self.deliver(lambda message: message)
        with self.assertRaises(onced.OncedError) as caught:
            self.deliver(lambda message: message["Body"])
        self.assertEqual((caught.exception.code, caught.exception.record["state"], self.runs),
                         ("idempotency_conflict", "completed", [1]))


if __name__ == "__main__":
    unittest.main()

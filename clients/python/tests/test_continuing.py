"""Tests who continues an operation after an attempt could not: a lookup, another process, or an operator."""

import asyncio
import contextlib
import io
import logging
import os
import sqlite3
import subprocess
import sys
import time
import unittest
import uuid
from unittest import mock

import support
from support import TIMEOUT, eventually, onced

# Django's settings are global, so this project has its own process.
PROJECT = """
import sys, django
from support import onced
from django.conf import settings
from django.db import connection, models
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
django.setup()

class Charge(models.Model):
    key = models.TextField()
    class Meta:
        app_label = "shop"

with connection.schema_editor() as editor:
    editor.create_model(Charge)

def checkout(operation, fails_in_step):
    def pay(step):
        charge = Charge.objects.create(key=step.key)
        assert not fails_in_step
        return charge
    charge = operation.step("charge", pay, lookup=lambda asked: Charge.objects.filter(key=asked.key).first() or onced.NOT_FOUND)
    assert operation.attempt > 1
    return charge.pk

call = onced.Client(sys.argv[1]).operation("django", checkout, timeout=30)
call.close()
for fails_in_step in False, False, True, True:
    try:
        print(call(str(fails_in_step), fails_in_step, account=7))
    except onced.OncedError as error:
        print(error.retry)
"""


def setUpModule():
    global node
    node = support.Node()


def tearDownModule():
    node.stop()


def command(*words):
    return subprocess.run([os.environ["ONCED_BINARY"], *words, f"--nodes={node.url}"], capture_output=True, text=True,
                          timeout=TIMEOUT, check=False)


def fail(*_):
    raise OSError("the provider is down")


def paid(_):
    return {"id": "ch_1"}


def odd(_):
    return {"id": "ch_1", "connection": object()}


def large(_):
    return {"id": "ch_1", "receipt": "x" * 1_200_000}


def http_response(status, body):
    support.require("requests")
    import requests
    response = requests.Response()
    response.status_code, response.raw = status, io.BytesIO(body)
    return response


class Rules:
    in_memory = False

    def setUp(self):
        self.key, self.log, self.effects = uuid.uuid4().hex, mock.Mock(logging.Logger), []
        self.client = onced.MemoryClient(log=self.log) if self.in_memory else onced.Client(node.url, log=self.log)

    def checkout(self, pay, **options):
        """Returns a function whose first attempt fails after its charge, and that tries to ship in spite of an error."""
        def function(operation, _=None):
            self.charge = None
            with contextlib.suppress(Exception):
                self.charge = operation.step("charge", lambda step: self.effects.append("charge") or pay(step), **options)
            if operation.attempt == 1:
                fail()
            operation.step("ship", lambda _: self.effects.append("ship"))

        return function

    def without_resumes(self, function, timeout=30, **options):
        operation = self.client.operation(self.key, function, timeout=timeout, wait=0, **options)
        operation.close()
        return lambda suffix="": operation(self.key + suffix, {}, account=7)

    def resume(self, function):
        self.addCleanup(self.client.operation(self.key, function, timeout=30).close)
        if self.in_memory:
            self.client.resume()
        eventually(lambda: self.record()["state"] == "completed")

    def once(self, function, suffix="", **options):
        return lambda: self.client.once(self.key + suffix, function, account=7, timeout=30, wait=0, **options)

    def record(self):
        return self.client.get(self.key, account=7)

    def refused(self, call, code="operation_pending", retry="same_key"):
        with self.assertRaises(onced.OncedError) as raised:
            call()
        self.assertEqual((raised.exception.code, raised.exception.retry), (code, retry))

    def warnings(self, part):
        return [line for call in self.log.warning.call_args_list if part in (line := call.args[0] % call.args[1:])]

    def assert_shipped(self):
        self.assertEqual((self.charge["id"], self.effects), ("ch_1", ["charge", "ship"]))

    def test_lookup_supplies_a_lost_result(self):
        for pay, lookup in (odd, paid), (odd, odd), (large, large), (fail, large):
            with self.subTest(pay=pay.__name__, lookup=lookup.__name__):
                self.setUp()
                call = self.without_resumes(self.checkout(pay, lookup=lookup))
                self.refused(call)
                call()
                self.assert_shipped()

    def test_unclear_value_does_not_prove_that_a_step_has_happened(self):
        unclear = [object(), odd(None), http_response(204, b""), http_response(200, b'{"found": false}')]
        for found in unclear:
            self.setUp()
            call = self.without_resumes(self.checkout(fail, lookup=lambda _, found=found: found))
            self.refused(call)
            self.refused(call)
            self.assertEqual(self.effects, ["charge"])

    def test_once_gets_the_finding_as_a_replay_would(self):
        pay = mock.Mock(side_effect=odd)
        call = self.once(self.checkout(pay, lookup=lambda asked: (asked.key, asked.account, asked.attempt)), steps=True)
        self.assertRaises(OSError, call)
        call()
        self.assertEqual(self.charge, [pay.call_args.args[0].key, "7", 1])

    def test_waits_until_the_lookup_finds_the_result(self):
        database = sqlite3.connect(":memory:")
        self.addCleanup(database.close)
        unclear = [onced.NOT_FOUND, onced.NotExecuted(), OSError(), None, [], paid, database.execute("select 1 where 0"),
                   http_response(302, b""), http_response(200, b'{"data": []}')]
        found = http_response(200, b'{"id": "ch_1"}')
        call = self.without_resumes(self.checkout(odd, lookup=mock.Mock(side_effect=[*unclear, found])))
        self.refused(call)
        for _ in unclear:
            self.refused(call)
            self.assertIn("'charge', whose result was not kept, and the lookup", self.record()["unknown_reason"])
        call()
        self.assertEqual((self.charge, self.effects), (found, ["charge", "ship"]))

    def test_step_with_retry_runs_again(self):
        call = self.without_resumes(self.checkout(odd, on_lapse="retry"))
        self.refused(call)
        call()
        self.assertEqual((self.effects, self.warnings("not kept")), (["charge", "charge", "ship"], []))

    def test_other_code_passes_the_operation_on(self):
        def version(*names):
            def function(operation, _):
                for name in names:
                    fails = name == "mail" and operation.attempt == 1
                    operation.step(name, fail if fails else lambda _, name=name: self.effects.append(name), on_lapse="retry")

            return function

        self.refused(self.without_resumes(version("charge", "mail")))
        began = time.monotonic()
        self.refused(self.without_resumes(version("charge"), timeout=TIMEOUT))
        self.assertLess(time.monotonic() - began, TIMEOUT / 2)
        self.assertIn("'mail', but the function has skipped it", self.record()["unknown_reason"])
        self.resume(version("charge", "mail"))
        self.assertEqual((self.effects, self.warnings("person")), (["charge", "mail"], []))

    def test_advice_of_once_and_its_guard(self):
        for retry, lookup in ("stop", None), ("same_key", fail):
            self.setUp()
            options = {"lookup": lookup, "labels": {"order": self.key}, "once_per": onced.Guard("order", name="pay")}
            self.assertRaises(OSError, self.once(fail, **options))
            self.refused(self.once(fail, **options), "outcome_unknown", retry)
            self.refused(self.once(fail, "2", **options), "guard_outcome_unknown", retry)

    def test_advice_while_an_operation_waits_for_a_person(self):
        for options in ({"pays": onced.Pays(order=lambda _: self.key, lookup=lambda _: "unpaid", proof=True)},
                        {"labels": lambda _: {"order": self.key}, "once_per": onced.Guard("order", name="pay")}):
            self.setUp()
            call = self.without_resumes(self.checkout(fail), **options)
            self.refused(call, retry="stop")
            self.refused(lambda call=call: call("2"), "guard_outcome_unknown", "stop")

    def test_advice_of_the_middleware(self):
        support.require("flask")
        import flask

        def advice(view, **options):
            app, headers = flask.Flask(__name__), {"Idempotency-Key": uuid.uuid4().hex}
            app.logger.disabled = True
            app.post("/charge")(view)
            app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, ["POST /charge"], account="shared", client=self.client,
                                                timeout=30, **options)
            return [(app.test_client().post("/charge", headers=headers).json or {}).get("retry") for _ in range(2)]

        self.assertEqual(advice(fail), [None, "stop"])
        self.assertEqual(advice(lambda: onced.current_operation().step("charge", fail), steps=True), ["stop"] * 2)
        self.assertEqual(advice(lambda: onced.current_operation().step("charge", fail, lookup=fail), steps=True), ["same_key"] * 2)


class InMemory(Rules, unittest.TestCase):
    in_memory = True


class WithNode(Rules, unittest.TestCase):
    def operator(self, verb, *flags):
        return command("keys", verb, f"--tenant={self.record()['tenant']}", "--reason=test", *flags)

    def supply(self):
        return self.operator("resolve", self.key, "--step=charge", "--outcome=completed", '--result={"id":"ch_1"}')

    def test_django_model(self):
        support.require("django")
        ended = subprocess.run([sys.executable, "-c", PROJECT, node.url], cwd=support.TESTS, capture_output=True, text=True,
                               timeout=TIMEOUT, check=False)
        self.assertEqual(ended.stdout.split(), ["same_key", "1", "same_key", "2"], ended.stderr)
        self.assertIn("the step 'charge' was not kept (a value of type Charge", ended.stderr)

    def test_asynchronous_lookup(self):
        async def find(_):
            return asyncio.get_running_loop()

        async def function(operation):
            found = await operation.astep("charge", odd, lookup=find)
            return fail() if operation.attempt == 1 else found is asyncio.get_running_loop()

        def call():
            return asyncio.run(onced.AsyncClient(node.url, log=self.log).once(self.key, function, steps=True, timeout=30))

        self.assertRaises(OSError, call)
        self.assertTrue(call())

    def test_operator_supplies_a_lost_result(self):
        call = self.without_resumes(self.checkout(odd))
        self.refused(call)
        self.refused(call)
        self.assertIn("'charge', whose result was not kept", self.record()["unknown_reason"])
        self.supply().check_returncode()
        self.resume(self.checkout(odd))
        self.assert_shipped()

    def test_nothing_brings_back_an_erased_result(self):
        pay = mock.Mock(side_effect=odd)
        call = self.once(self.checkout(pay, lookup=paid), steps=True)
        self.assertRaises(OSError, call)
        self.operator("erase", pay.call_args.args[0].key, "--scope=onced:step", "--yes").check_returncode()
        self.assertIn("its result was erased", self.supply().stderr)
        self.refused(call, "outcome_unknown", "stop")
        self.assertEqual(self.effects, ["charge"])

    def test_healthy_run_warns_once(self):
        call = self.without_resumes(lambda operation, _: [operation.step(pay.__name__, pay)["id"] for pay in (odd, large)])
        self.assertEqual(call("a") + call("b"), ["ch_1"] * 4)
        self.assertRegex("\n".join(self.warnings("")), r"^.*'odd'.*type object.*plain data.*\n.*'large'.*too_large.*$")
        eventually(lambda: {'"odd"', '"large"'} <= set(command("status").stdout.split()))

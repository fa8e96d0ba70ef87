"""Enums as accounts, scopes, keys, labels, and names of steps. The text of some has changed with Python 3.11."""

import enum
import logging
import unittest
from unittest import mock

from support import onced

Number = enum.IntEnum("Number", "ONE")
Bits = enum.IntFlag("Bits", "ONE TWO")
Flags = enum.Flag("Flags", "ONE TWO")
Plain = enum.Enum("Plain", "ONE")
Text = enum.Enum("Text", {"ONE": "one"}, type=str)
String = enum.StrEnum("String", "ONE")


class OwnText(enum.IntEnum):
    ONE = 1

    def __str__(self):
        return "first"


class Enums(unittest.TestCase):
    def setUp(self):
        self.client = onced.MemoryClient(log=logging.getLogger("shop"))
        self.warned = self.enterContext(mock.patch.object(onced, "_warned", set()))

    def check_warning(self, what, call):
        self.warned.clear()
        with self.assertLogs(self.client.log) as logs:
            call()
        [line] = logs.output
        self.assertRegex(line, rf"WARNING.*the {what} is .*\.value")

    def test_account_keeps_its_tenant(self):
        for account in Number.ONE, Bits.ONE | Bits.TWO, Flags.ONE | Flags.TWO:
            with self.subTest(account):
                self.client.once("key", mock.Mock(return_value=repr(account)), account=str(account))
                self.check_warning("account", lambda account=account: self.assertEqual(
                    self.client.once("key", self.fail, account=account), repr(account)))

    def test_other_ways_to_pass_an_account(self):
        middleware = onced.WSGIMiddleware(self.fail, ["POST /pay"], account=lambda _: Number.ONE, client=self.client)
        pay = self.client.operation("pay", lambda *_: None, timeout=30)
        self.check_warning("account", lambda: middleware.check_account(Number.ONE))
        self.check_warning("account", lambda: pay("named", {}, account=Number.ONE))
        self.check_warning("account", lambda: self.client.reserve("raw", account=Number.ONE))

    def test_scope(self):
        self.check_warning("scope", lambda: self.client.once("key", int, scope=Number.ONE))
        for options in {"key": str}, {"once_per": "order"}:
            self.check_warning("scope", lambda options=options: onced.WSGIMiddleware(
                self.fail, ["POST /{order:int}"], account="shared", client=self.client, scope=Text.ONE, **options))

    def test_step(self):
        self.check_warning("name of the step", lambda: self.client.once(
            "key", lambda operation: operation.step(Text.ONE, lambda _: None), steps=True))

    def test_stable_texts(self):
        with self.assertNoLogs(self.client.log):
            for value in Plain.ONE, Text.ONE, String.ONE, OwnText.ONE, Number.ONE.value:
                self.client.once("key", int, account=value, scope=value)
            self.client.once("steps", lambda operation: operation.step(String.ONE, lambda _: None), steps=True)

    def test_keys_labels_and_orders_use_the_value(self):
        with self.assertNoLogs(self.client.log):
            self.client.once(Text.ONE, int, labels={"number": Number.ONE, "text": Text.ONE}, timeout=30,
                             pays=onced.Pays(order=[Number.ONE, Text.ONE], lookup=lambda _: "unpaid"))
        self.assertLessEqual({"number": "1", "text": "one"}.items(), self.client.get("one")["labels"].items())
        with self.assertRaisesRegex(onced.OncedError, "guard_already_done"):
            self.client.once("other", self.fail, timeout=30, pays=onced.Pays(order=[1, "one"], lookup=lambda _: "unpaid"))

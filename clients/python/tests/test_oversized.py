"""A node refuses a large call before it has read it."""

import asyncio
import logging
import unittest

from support import Node, onced

QUIET = logging.Logger("quiet", logging.CRITICAL)
LARGE = "x" * (8 << 20)


class Oversized(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node()
        cls.addClassCleanup(cls.node.stop)
        cls.client = onced.Client(cls.node.url, log=QUIET)

    def check_not_kept(self, key, **options):
        self.assertRaisesRegex(onced.OncedError, "response_not_kept", self.client.once, key, self.fail, **options)

    def test_result(self):
        self.assertEqual(len(self.client.once("sync", lambda: LARGE)), len(LARGE))
        self.check_not_kept("sync")
        asyncio.run(onced.AsyncClient(self.node.url, log=QUIET).once("async", lambda: LARGE))
        self.check_not_kept("async")

    def test_step(self):
        size = self.client.once("step", lambda operation: len(operation.step("a", lambda _: LARGE)), steps=True)
        self.assertEqual(size, len(LARGE))

    def test_lookup(self):
        options = {"lookup": lambda _: LARGE, "timeout": 30, "wait": 10}
        self.assertRaises(ZeroDivisionError, self.client.once, "lookup", lambda: 1 / 0, **options)
        self.check_not_kept("lookup", **options)

    def test_call(self):
        self.assertRaisesRegex(onced.OncedError, "request_too_large", self.client.reserve, "call", LARGE)

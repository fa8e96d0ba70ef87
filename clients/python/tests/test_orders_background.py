"""Tests the lookups of orders in the background against a real node."""

import logging
import queue
import time
import unittest
import uuid
from unittest import mock

import support
from support import onced


def setUpModule():
    global node
    node = support.Node()
    unittest.addModuleCleanup(node.stop)


def crash(*_):
    raise ConnectionError("the provider is gone")


def unpaid(_):
    return "unpaid"


class Background(unittest.TestCase):
    def setUp(self):
        self.client, self.name = onced.Client(node.url, log=mock.Mock(logging.Logger)), uuid.uuid4().hex

    def interrupt(self, order, **options):
        key, pays = uuid.uuid4().hex, onced.Pays(order, unpaid, lookup_name=self.name, **options)
        with self.assertRaises(ConnectionError):
            self.client.once(key, crash, pays=pays, timeout=0.2, account="Zoë Müller", scope="jobs")
        return key

    def outcome(self, key):
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            try:
                record = self.client.get(key, account="Zoë Müller", scope="jobs")
            except onced.OncedError as error:
                return error.code
            if record["state"] != "unknown":
                return record["order_status"]
            time.sleep(0.05)
        return "unknown"

    def test_the_lookup_gets_the_order_with_its_types(self):
        seen = queue.SimpleQueue()

        async def lookup(order):
            seen.put(repr(order))
            return "paid"

        self.addCleanup(self.client.look_up_orders(lookup=lookup, lookup_name=self.name))
        orders = [7, "A/7", uuid.uuid4(), ("shop", 8), ["shop", uuid.uuid4()]]
        keys = [self.interrupt(order) for order in orders]
        self.assertEqual([self.outcome(key) for key in keys], ["paid"] * len(orders))
        self.assertCountEqual([seen.get_nowait() for _ in orders], map(repr, orders))

    def test_each_kind_of_order_has_its_own_lookup(self):
        self.addCleanup(self.client.look_up_orders(lookup=lambda _: "paid", lookup_name=self.name))
        self.addCleanup(self.client.look_up_orders(lookup=unpaid, lookup_name=self.name, name="refund", proof=True))
        keys = [self.interrupt(self.name, name=name, proof=True) for name in ("payment", "refund")]
        self.assertEqual([self.outcome(key) for key in keys], ["paid", "key_not_found"])

    def test_mistakes(self):
        def start(other):
            routes = [onced.Route(f"POST /{path}/{{order}}", pays=onced.Pays("order", lookup, lookup_name=self.name))
                      for path, lookup in (("a", unpaid), ("b", other))]
            return onced.WSGIMiddleware(crash, protect=routes, account="shared", client=self.client, timeout=1)

        start(unpaid).close()
        with self.assertRaisesRegex(ValueError, "another lookup of each payment has the name"):
            start(crash)
        with self.assertRaisesRegex(ValueError, "remove lookup_name"):
            self.client.operation("checkout", crash, timeout=1, pays=onced.Pays(str, unpaid, lookup_name="shop"))

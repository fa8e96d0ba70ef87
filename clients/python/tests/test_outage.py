"""New keys that are turned away. All addresses lead to one real node."""

import asyncio
import contextlib
import itertools
import json
import logging
import math
import threading
import unittest
import uuid
from concurrent import futures
from unittest import mock

from support import Node, eventually, onced

QUIET = logging.Logger("quiet", logging.CRITICAL)


def setUpModule():
    global node
    node = Node()
    unittest.addModuleCleanup(node.stop)


class TurnedAway(unittest.TestCase):
    def connect(self, count, reason, refusals):
        """The first address refuses self.key a number of times. The others can be silent."""
        self.asynchronous = onced.AsyncClient([node.url] * count, log=QUIET)
        self.client, self.key = self.asynchronous._client, uuid.uuid4().hex
        self.tries, self.is_silent = [], False
        self.client.once(uuid.uuid4().hex, int)
        problem = json.dumps({"code": "unavailable", "refused": reason}).encode()
        for index, address in enumerate(self.client.nodes):
            def send(connection, method, path, *more, index=index, deliver=address.send):
                if f"{self.key}/reserve" in path:
                    self.tries.append(index)
                    if index == 0 and len(self.tries) <= refusals:
                        connection.close()
                        return 503, {"content-type": "application/problem+json"}, problem
                if index and self.is_silent:
                    connection.close()
                    raise TimeoutError
                return deliver(connection, method, path, *more)

            address.send = send

    def refused(self, call, **options):
        with self.assertRaises(onced.OncedError) as caught:
            call(self.key, **options)
        self.assertEqual((caught.exception.code, caught.exception.uncertain), ("unavailable", False))
        return caught.exception

    def test_silent_nodes_get_no_try_until_they_are_back(self):
        self.connect(3, "no_leader", math.inf)
        self.is_silent = True
        for _ in range(3):
            self.refused(self.client.reserve, wait=30)
        self.assertEqual(self.tries, [0, 0, 0])
        self.is_silent = False

        def reserve():
            with contextlib.suppress(onced.OncedError):
                return self.client.reserve(self.key)

        eventually(reserve)

    def test_waiting_calls_do_not_follow_each_other_to_a_silent_node(self):
        self.connect(2, "", 0)
        ended, calls = threading.Event(), []

        def hang(connection, method, *_):
            connection.close()
            if method == "POST":
                ended.wait()
            raise TimeoutError

        self.client.nodes[0].send = hang
        pool = self.enterContext(futures.ThreadPoolExecutor(100))
        self.addCleanup(ended.set)
        while not futures.wait(calls, 0.2).done:
            self.assertLess(len(calls), 100)
            calls.append(pool.submit(self.client.reserve, uuid.uuid4().hex, wait=60))

    def test_a_load_balancer_gets_eight_tries(self):
        self.connect(1, "no_leader", 8 + 7)
        self.refused(self.client.reserve)
        self.client.reserve(self.key)

    def test_refusals_share_a_line_of_the_log(self):
        self.connect(1, "disk", 1)
        error = self.refused(self.client.reserve)
        with self.assertLogs("onced") as logs, mock.patch("time.monotonic", return_value=1):
            for _ in range(3):
                onced.error_response(error)
        self.assertEqual(len(logs.output), 1)

    def once(self, function):
        return lambda key: self.client.once(key, function)

    def async_once(self, function):
        return lambda key: asyncio.run(self.asynchronous.once(key, lambda: asyncio.to_thread(function)))

    def named(self, function):
        call = self.client.operation("n" + uuid.uuid4().hex, lambda *_: function(), timeout=30, resumes=False)
        return lambda key: call(key=key, account="a", input=None)

    def test_only_a_nested_call_keeps_trying(self):
        for outer, inner in itertools.product([self.once, self.async_once, self.named], repeat=2):
            with self.subTest(outer=outer.__name__, inner=inner.__name__):
                self.connect(1, "overload", 2)
                call = inner(lambda: 7)
                self.refused(call)
                self.assertEqual(outer(lambda call=call: call(self.key))(uuid.uuid4().hex), 7)

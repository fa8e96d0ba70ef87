"""Nodes that are frozen or down. All addresses lead to one real node."""

import asyncio
import contextlib
import json
import logging
import socket
import time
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


class Down(unittest.TestCase):
    def connect(self, count, members=1):
        """self.fault returns "freeze", "refuse", or nothing for a new connection. self.tries has the reserves."""
        self.asynchronous = onced.AsyncClient([node.url] * count, log=QUIET)
        self.client, self.key = self.asynchronous._client, uuid.uuid4().hex
        self.client.once(uuid.uuid4().hex, int)
        self.client._binding.members = members
        self.fault, self.tries = lambda index: None, []
        self.addCleanup(setattr, self, "fault", self.fault)
        frozen = self.enterContext(socket.create_server(("127.0.0.1", 0), backlog=100))
        for index, address in enumerate(self.client.nodes):
            def connect(*args, index=index, deliver=address.connect):
                fault = self.fault(index)
                if fault == "refuse":
                    raise ConnectionRefusedError
                connection = deliver(*args)
                if fault:
                    connection.sock.close()
                    connection.sock = socket.create_connection(frozen.getsockname())
                return connection

            def send(connection, method, path, headers, body, timeout, index=index, deliver=address.send):
                if path.endswith("/reserve"):
                    self.tries.append((index, "wait" in json.loads(body)))
                return deliver(connection, method, path, headers, body, timeout)

            address.connect, address.send = connect, send

    def delay_probes(self, delay):
        def probe(address, timeout, deliver=self.client._binding.probe):
            time.sleep(min(delay, timeout))
            if timeout < delay:
                raise socket.timeout
            return deliver(address, timeout)

        self.client._binding.probe = probe

    def error_of(self, **options):
        with self.assertRaises(onced.OncedError) as caught:
            self.client.reserve(self.key, **options)
        return caught.exception

    def test_a_frozen_node_costs_one_try_whatever_the_wait(self):
        self.connect(2)
        self.fault = lambda index: index == 0 and "freeze"
        began = time.monotonic()
        asyncio.run(self.asynchronous.reserve(self.key, wait=60, timeout=8))
        self.assertTrue(3.9 < time.monotonic() - began < 50)
        self.assertEqual(self.tries, [(0, True), (1, True)])

    def test_a_duplicate_leaves_its_node_only_when_that_freezes(self):
        self.connect(2)
        self.client.reserve(self.key, lease=300)
        with futures.ThreadPoolExecutor() as pool:
            duplicate = pool.submit(self.client.reserve, self.key, wait=60, timeout=2)
            futures.wait([duplicate], 2.5)
            self.assertEqual(self.tries, [(0, False), (0, True)])
            self.fault = lambda index: index == 0 and "freeze"
            eventually(lambda: (1, True) in self.tries)
            other = onced.Client([node.url])
            other.complete(self.key, other.get(self.key)["token"], {"status": 201})
            self.assertTrue(duplicate.result()["replayed"])

    def test_a_waiting_try_stays_if_no_other_node_could_take_it(self):
        for count in 1, 3:
            with self.subTest(count):
                self.connect(count)
                self.client.reserve(self.key, lease=300)
                self.delay_probes(60)
                self.assertEqual(self.error_of(wait=5.5).code, "request_in_progress")
                self.assertEqual(self.tries, [(0, False), (0, True)])

    @mock.patch.object(onced, "_MIN_OUTAGE", 0)
    def test_a_node_with_slow_connections_is_found_again(self):
        self.connect(1)
        self.fault = lambda index: "refuse"
        eventually(lambda: "all nodes are down" in self.error_of(timeout=0.5).detail)
        self.delay_probes(1.3)
        self.fault = lambda index: None
        eventually(lambda: not self.client.nodes[0].watch.is_down)
        self.assertFalse(self.client.reserve(self.key, timeout=2)["replayed"])

    def test_a_response_overrules_a_running_probe(self):
        self.connect(1)
        self.client.reserve(self.key)
        self.delay_probes(60)
        self.assertEqual(self.error_of(wait=1.5).code, "request_in_progress")
        eventually(lambda: not self.client.nodes[0].watch.is_alive())
        self.assertFalse(self.client.reserve(uuid.uuid4().hex, timeout=2)["replayed"])

    def test_a_load_balancer_gets_no_wait_until_the_key_is_busy(self):
        self.connect(1, members=3)
        self.client.reserve(self.key, wait=60)
        self.assertEqual(self.error_of(wait=0.5).code, "request_in_progress")
        self.assertEqual(self.tries, [(0, False), (0, False), (0, True)])

    @mock.patch.object(onced, "_MIN_OUTAGE", 0)
    def test_new_keys_are_refused_at_once_after_a_whole_wait(self):
        for fault in "refuse", "freeze":
            with self.subTest(fault):
                self.connect(3)
                self.fault = lambda index, fault=fault: fault
                self.assertIn("in time", self.error_of(wait=0.2, timeout=0.5).detail)
                eventually(lambda: "all nodes are down" in self.error_of(wait=0.2, timeout=0.5).detail)
                self.tries.clear()
                self.assertEqual(self.error_of(wait=0.2, timeout=0.5).retry, "same_key")
                self.assertEqual(self.tries, [])
                self.fault = lambda index: None
                self.assertFalse(self.client.reserve(uuid.uuid4().hex)["replayed"])

    def test_a_short_timeout_waits_during_a_restart(self):
        self.connect(1)
        self.fault = lambda index: "refuse"
        [address] = self.client.nodes
        eventually(lambda: self.error_of(timeout=0.2) and onced._is_down(address))
        for age, detail in (2, "in time"), (11, "all nodes are down"):
            address.watch.began = time.monotonic() - age
            self.assertIn(detail, self.error_of(timeout=0.2).detail)

    @mock.patch.object(onced, "_MIN_OUTAGE", 0)
    def test_a_short_restart_is_bridged(self):
        self.connect(3)
        self.fault = lambda index: "refuse"
        self.error_of(timeout=0.5)
        end = time.monotonic() + 0.5
        self.fault = lambda index: time.monotonic() < end and "refuse"
        self.assertFalse(self.client.reserve(self.key, wait=30, timeout=1)["replayed"])

    @mock.patch.object(onced, "_MIN_OUTAGE", 0)
    def test_a_nested_call_keeps_trying(self):
        def work():
            self.fault = lambda index: "refuse"
            with contextlib.suppress(onced.OncedError):
                self.client.get(self.key, timeout=0.5)
            detail = self.error_of(timeout=0.2).detail
            self.fault = lambda index: None
            return detail

        self.connect(3)
        self.assertIn("in time", self.client.once(uuid.uuid4().hex, work))

"""The clients as production runs them: with TLS and a token, in each kind of worker, and under gevent and eventlet."""

import asyncio
import itertools
import os
import subprocess
import sys
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest import mock

from secure import start_secure_node
from support import TESTS, TIMEOUT, Process, gunicorn, onced, require, send

PATH = {"PYTHONPATH": str(TESTS.parent)}


def setUpModule():
    global environment
    environment = start_secure_node()


def new_keys():
    return [uuid.uuid4().hex for _ in range(8)]


class Clients(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch.dict(os.environ, environment))

    def test_threads(self):
        client, keys = onced.Client(), new_keys()
        with ThreadPoolExecutor(8) as pool:
            self.assertEqual(list(pool.map(lambda key: client.once(key, lambda: key), keys)), keys)
            self.assertEqual(list(pool.map(lambda key: client.once(key, self.fail), keys)), keys)

    def test_asyncio(self):
        client, keys = onced.AsyncClient(), new_keys()

        async def pay_all(function):
            return await asyncio.gather(*(client.once(key, lambda key=key: function(key)) for key in keys))

        self.assertEqual(asyncio.run(pay_all(lambda key: asyncio.sleep(0, key))), keys)
        self.assertEqual(asyncio.run(pay_all(self.fail)), keys)

    def test_wrong_token(self):
        with self.assertRaises(onced.OncedError) as raised:
            onced.Client(token="wrong").once("key", self.fail)
        self.assertEqual(raised.exception.code, "unauthenticated")


class Greenlets(unittest.TestCase):
    def test_each_way_of_patching(self):
        require("gevent", "eventlet")

        def run(way):
            return subprocess.run([sys.executable, TESTS / "green_program.py", *way, "--verbose"], text=True, timeout=TIMEOUT,
                                  stdin=subprocess.DEVNULL, capture_output=True, env={**os.environ, **environment, **PATH})

        ways = itertools.product(("gevent", "eventlet"), ("patched", "unpatched"), ("early", "late"))
        with ThreadPoolExecutor(2) as pool:
            for way, running in [(way, pool.submit(run, way)) for way in ways]:
                with self.subTest(way):
                    self.assertEqual(running.result().returncode, 0, running.result().stderr)


class Workers(unittest.TestCase):
    def check(self, server, body=None):
        self.addCleanup(server.stop)
        keys = new_keys()
        with ThreadPoolExecutor(8) as pool:
            first, again = (list(pool.map(lambda key: send(server, "/charge", body, key), keys)) for _ in range(2))
        self.assertEqual([reply.status for reply in first], [201] * len(keys))
        self.assertEqual([reply.body for reply in again], [reply.body for reply in first])

    def check_gunicorn(self, *options, body=None, **more):
        require("gevent")
        others = {**environment, **PATH, **more}
        node = SimpleNamespace(url=others.pop("ONCED_NODES"))
        self.check(gunicorn("green_app:app", node, *options, **others), body)

    def test_sync(self):
        self.check_gunicorn()

    def test_gthread(self):
        self.check_gunicorn("--threads=4")

    def test_gthread_with_grequests(self):
        # Send no body. Once grequests has patched the sockets, only the main thread can wait on a client's connection.
        # So gunicorn's other threads fail if a body arrives after its headers, even without onced.
        self.check_gunicorn("--threads=4", body=b"", PATCH="grequests")

    def test_gevent(self):
        self.check_gunicorn("--worker-class=gevent")

    def test_gevent_with_preload(self):
        self.check_gunicorn("--worker-class=gevent", "--preload")

    def test_eventlet(self):
        require("eventlet")
        self.check(Process([sys.executable, TESTS / "green_app.py"], r"starting up on http://(\S+)", **environment, **PATH))

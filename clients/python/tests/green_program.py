"""Tests the client under gevent or eventlet. Patches last forever, so each way of patching needs its own process.

    python3 green_program.py gevent|eventlet patched|unpatched early|late [TEST...]

The second argument is about threads. With late, the client is created, and has an idle connection, before the patches.
"""

import importlib
import os
import sys

LIBRARY, THREADS, WHEN = sys.argv[1:4]
green = importlib.import_module(LIBRARY)


def patch():
    if LIBRARY == "gevent":  # grequests leaves out the same two modules.
        importlib.import_module("gevent.monkey").patch_all(thread=THREADS == "patched", select=THREADS == "patched")
    else:
        green.monkey_patch(all=True, thread=THREADS == "patched")


if WHEN == "early":
    patch()

import gc  # noqa: E402
import socket  # noqa: E402
import threading  # noqa: E402
import unittest  # noqa: E402
import uuid  # noqa: E402
from unittest import mock  # noqa: E402

import onced  # noqa: E402

client = onced.Client()
FIRST_KEY = uuid.uuid4().hex
first_token = client.reserve(FIRST_KEY)["token"]
if WHEN == "late":
    patch()


def new_key():
    return uuid.uuid4().hex


def join(greenlet):
    return greenlet.get() if LIBRARY == "gevent" else greenlet.wait()


def until(condition):
    while not condition():
        green.sleep(0.005)


def fail(*_):
    raise OSError("no response")


class Greenlets(unittest.TestCase):
    """A wait that blocks the whole thread hangs these tests, because it waits for another greenlet."""

    def test_a_call_lets_others_run(self):
        """Comes first, so that it finds the connection that is older than the patches."""
        other = green.spawn(client.complete, FIRST_KEY, first_token, {"status": 201})
        self.assertTrue(client.reserve(FIRST_KEY, wait=20)["replayed"])
        join(other)

    def test_choice_of_the_cluster(self):
        """The survey runs in another thread, and here needs a greenlet of the first."""
        fresh, events, probe = onced.Client(), [], onced._Binding.probe

        def delayed(*arguments):
            events.append("asked")
            until(lambda: "ran" in events)
            return probe(*arguments)

        green.spawn(lambda: until(lambda: events) or events.append("ran"))
        with mock.patch.object(onced._Binding, "probe", delayed):
            self.assertFalse(fresh.reserve(new_key(), timeout=20)["replayed"])

    def test_concurrent_calls(self):
        runs = []

        def pay(key):
            return client.once(key, lambda: runs.append(key) or key, wait=30)

        keys = [new_key() for _ in range(20)]
        with mock.patch.object(onced, "_BATCH_TIME", 600), self.assertNoLogs(client.log):
            for _ in range(2):
                self.assertEqual([join(call) for call in [green.spawn(pay, key) for key in keys]], keys)
        self.assertCountEqual(runs, keys)
        self.assertEqual(onced._locks_block_greenlets(), THREADS == "unpatched")  # Otherwise, there are batches.

    def test_connections_are_reused_unless_closed(self):
        node = client.nodes[0]
        client.once(new_key(), int)
        idle = node.idle[-1][2]
        client.once(new_key(), int)
        self.assertIs(node.idle[-1][2], idle)
        with socket.socket(fileno=os.dup(idle.sock.fileno())) as twin:
            twin.shutdown(socket.SHUT_RDWR)
        with self.assertNoLogs(client.log):
            client.once(new_key(), int)

    def test_renewal(self):
        key, renewals, renew = new_key(), [], client.renew

        def watched(*arguments, **options):
            try:
                renewals.append(renew(*arguments, **options))
            except BaseException as error:
                renewals.append(error)
                raise
            return renewals[-1]

        with mock.patch.object(client, "renew", watched):
            client.once(key, lambda: until(lambda: renewals), lease=1)
        self.assertIsInstance(renewals[0], dict)

    def test_background_work_leaves_no_files_open(self):
        pay = client.operation(new_key(), lambda *_: green.sleep(0.01), timeout=600, resumes=False)
        before, done = len(os.listdir("/dev/fd")), []
        for number in range(10):
            pay(new_key(), {}, account="ann")  # starts a watchdog
            onced._in_background(lambda: done.append(client.get(FIRST_KEY)))
            until(lambda number=number: len(done) > number)
        gc.collect()
        self.assertLess(len(os.listdir("/dev/fd")), before + 10)

    def test_other_thread(self):
        key, results = new_key(), []
        client.once(key, lambda: "paid")
        threading.Thread(target=lambda: results.append(client.once(key, fail))).start()
        until(lambda: results)
        self.assertEqual(results, ["paid"])

    def test_operation_waits_for_its_steps(self):
        events = []

        def charge(_step):
            events.append("began")
            until(lambda: "returned" in events)
            events.append("charged")

        def checkout(operation, _input=None):
            green.spawn(operation.step, "charge", charge)
            until(lambda: events)
            events.append("returned")

        named = client.operation(new_key(), checkout, timeout=600, resumes=False)
        for call in lambda: client.once(new_key(), checkout, steps=True), lambda: named(new_key(), {}, account="ann"):
            events.clear()
            call()
            self.assertEqual(events, ["began", "returned", "charged"])

    def test_lookup_of_an_order(self):
        """The middleware calls the lookup in another thread, and this one needs a greenlet of the first."""
        events = []

        def serve():
            until(lambda: events)
            events.append("answered")

        def status(_order):
            events.append("asked")
            until(lambda: "answered" in events)
            return "unpaid"

        def app(_environ, start_response):
            start_response("201 Created", [])
            return [b"paid"]

        route = onced.Route("POST /{order}", pays=onced.Pays(order="order", lookup=status))
        protected = onced.WSGIMiddleware(app, [route], client=client, account="shared", timeout=30)
        environ = {"REQUEST_METHOD": "POST", "PATH_INFO": f"/{new_key()}", "HTTP_IDEMPOTENCY_KEY": new_key(),
                   "CONTENT_LENGTH": "0", "wsgi.input": sys.stdin.buffer}
        green.spawn(serve)
        with self.assertNoLogs(client.log):
            self.assertEqual(b"".join(protected(environ, lambda *_: None)), b"paid")


unittest.main(argv=[sys.argv[0], *sys.argv[4:]])

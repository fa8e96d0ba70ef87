"""Tests Client, AsyncClient, and send_once."""

import asyncio
import threading
import unittest
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer

import support

import onced


def setUpModule():
    global node
    node = support.Node()


def tearDownModule():
    node.stop()


class Once(unittest.TestCase):
    """Client.once. AsyncOnce runs the same tests with AsyncClient."""

    def setUp(self):
        self.key, self.runs = uuid.uuid4().hex, 0
        self.client = onced.Client([node.url])

    def once(self, outcome, request=None, **options):
        def run():
            self.runs += 1
            if isinstance(outcome, Exception):
                raise outcome
            return outcome

        return self.call(run, request, **options)

    def call(self, run, request, **options):
        return self.client.once(self.key, run, request, **options)

    def check_error(self, code, *arguments):
        with self.assertRaises(onced.OncedError) as caught:
            self.once(*arguments)
        self.assertEqual(caught.exception.code, code)

    def test_result(self):
        result = {"id": "ch_1", "text": "é", "list": [1.5, None]}
        self.assertEqual([self.once(result, {"amount": 1}), self.once("other", {"amount": 1})], [result, result])
        self.assertEqual(self.runs, 1)
        self.check_error("idempotency_conflict", "other", {"amount": 2})

    def test_exception(self):
        with self.assertRaises(KeyError):
            self.once(KeyError("a"))
        self.check_error("outcome_unknown", "other")
        self.assertEqual(self.runs, 1)

    def test_not_executed(self):
        with self.assertRaises(onced.NotExecuted):
            self.once(onced.NotExecuted("no money"))
        self.assertEqual(self.once(1), 1)
        self.assertEqual(self.runs, 2)

    def test_no_json(self):
        """The result cannot be stored, but the operation has happened."""
        result = object()
        with self.assertLogs("onced"):
            self.assertIs(self.once(result), result)
        self.check_error("response_not_kept", 1)


class AsyncOnce(Once):
    def call(self, run, request, **options):
        async def run_async():
            return run()

        return asyncio.run(onced.AsyncClient([node.url]).once(self.key, run_async, request, **options))


class Calls(unittest.TestCase):
    def test_calls(self):
        async def run():
            client, key = onced.AsyncClient([node.url]), "a/b ü"
            with self.assertRaises(onced.OncedError) as caught:
                await client.reserve(key, "f")
            self.assertEqual(caught.exception.code, "idempotency_key_invalid")
            key = "a/b ?#%"
            reserved = await client.reserve(key, "f", lease=5, retention=60, scope="s", account="acme")
            target = {"scope": "s", "account": "acme"}
            self.assertIn("lease_expires_at", await client.renew(key, reserved["token"], **target))
            await client.release(key, reserved["token"], **target)
            reserved = await client.reserve(key, "f", **target)
            await client.complete(key, reserved["token"], {"status": 200, "body": "ok"}, **target)
            self.assertEqual((await client.get(key, **target))["response"]["body"], "ok")
            self.assertEqual((await client.reserve(key, "f", **target))["response"]["body"], "ok")

        asyncio.run(run())

    def test_bad_arguments(self):
        for nodes in "127.0.0.1:8480", "http://a/b", ["ftp://a"], "http://a,":
            with self.subTest(nodes), self.assertRaises(ValueError):
                onced.Client(nodes)
        for route in "GET /charge", "POST charge", "POST /*/a", "post /a", "POST /a//", "POST //":
            with self.subTest(route), self.assertRaises(ValueError):
                onced.WSGIMiddleware(None, [route], account="shared")
        with self.assertRaises(ValueError):
            onced.WSGIMiddleware(None, "POST /charge", account="shared")
        with self.assertRaises(onced.OncedError):
            onced.Client([node.url]).get("k", account="a b")


class SendOnce(unittest.TestCase):
    """Sends a request to a service with scripted responses: a status and the value of Idempotency-Replayed, or None to
    close the connection."""

    def send(self, *responses, method="POST"):
        script, self.keys = list(responses), []

        class Service(BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass

            def do_POST(handler):
                handler.rfile.read(int(handler.headers["Content-Length"]))
                self.keys.append(handler.headers["Idempotency-Key"])
                response = script.pop(0)
                if response:
                    handler.send_response(response[0])
                    if response[1]:
                        handler.send_header("Idempotency-Replayed", response[1])
                    handler.end_headers()

        server = HTTPServer(("127.0.0.1", 0), Service)
        self.addCleanup(server.server_close)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        request = urllib.request.Request(f"http://127.0.0.1:{server.server_port}/charge", b"{}", method=method)
        try:
            with support.patch_in_thread(onced.time, "sleep", lambda _: None):
                return onced.send_once(request, onced.new_key(), timeout=10)
        finally:
            server.shutdown()
            thread.join()

    def test_retries_with_the_same_key(self):
        self.assertEqual(self.send(None, (503, None), (500, "false"), (201, "true")).status, 201)
        self.assertEqual(len(self.keys), 4)
        self.assertEqual(len(set(self.keys)), 1)

    def test_rejection_is_final(self):
        self.assertEqual(self.send((402, "false")).status, 402)

    def test_unprotected_route(self):
        """A request that may have run without protection is not repeated."""
        with self.assertRaises(onced.OncedError) as caught:
            self.send((200, None))
        self.assertEqual((caught.exception.retry, len(self.keys)), ("same_key", 1))

    def test_get(self):
        with self.assertRaises(ValueError):
            self.send(method="GET")


if __name__ == "__main__":
    unittest.main()

"""Tests the client with many operations and with nodes that misbehave. A function plays the node."""

import asyncio
import contextvars
import gc
import io
import json
import logging
import threading
import time
import unittest
import unittest.mock
import weakref
from datetime import datetime, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import support

import onced

UNAVAILABLE = 503, "application/problem+json", b'{"code": "unavailable", "detail": "no leader"}'


def json_reply(**content):
    return 200, "application/json", json.dumps(content).encode()


def accept(call):
    """Returns the reply of a node that accepts every call."""
    expires = datetime.fromtimestamp(time.time() + 30, timezone.utc).isoformat(timespec="milliseconds")
    return json_reply(replayed=False, token=1, attempt=1, lease_expires_at=expires, state="completed", key="k")


class Faults(unittest.TestCase):
    def setUp(self):
        logging.getLogger("onced").setLevel(logging.CRITICAL)
        self.addCleanup(logging.getLogger("onced").setLevel, logging.NOTSET)

    def start_node(self, reply=accept):
        """Returns the URL of a node. reply returns the status, the type, and the body, given the name of a call."""
        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def log_message(self, *_):
                pass

            def do_POST(self):
                self.rfile.read(int(self.headers["Content-Length"]))
                status, kind, body = reply(self.path.rpartition("/")[2])
                self.send_response(status)
                self.send_header("Content-Type", kind)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"

    def send_asgi(self, app, node, **options):
        """Sends a request to a protected application. Returns the messages of the response."""
        async def run():
            body, sent = asyncio.Queue(), []
            await body.put({"type": "http.request"})

            async def send(message):
                sent.append(message)

            scope = {"type": "http", "method": "POST", "path": "/charge", "headers": [(b"idempotency-key", b"k")]}
            await asyncio.wait_for(onced.ASGIMiddleware(app, ["POST /charge"], nodes=[node], **{"account": "shared", **options})(
                scope, body.get, send), support.TIMEOUT)
            return sent

        return asyncio.run(run())

    def send_wsgi(self, app, **options):
        app = onced.WSGIMiddleware(app, ["POST /charge"], nodes=[self.start_node()], **{"account": "shared", **options})
        environ = {"REQUEST_METHOD": "POST", "PATH_INFO": "/charge", "HTTP_IDEMPOTENCY_KEY": "k",
                   "wsgi.input": io.BytesIO()}
        return list(app(environ, lambda *_: None))

    def test_slow_renewals(self):
        """A slow renewal does not delay those of other operations, so that their leases do not end."""
        client, together = onced.Client([self.start_node()]), threading.Barrier(5)

        def renew(*_, **__):
            together.wait(support.TIMEOUT)
            return json.loads(accept("renew")[2])

        client.renew = renew
        operations = [onced.Operation(client, "k", "", None, None, {"lease": 0.1}) for _ in range(4)]
        for operation in operations:
            operation.reserve()
        renew()
        for operation in operations:
            operation.ended = True

    def test_renewal_after_the_end(self):
        """A renewal that arrives after the response is stored is no reason for a warning."""
        completed = 409, "application/problem+json", b'{"code": "already_completed"}'
        log = unittest.mock.Mock()
        client = onced.Client([self.start_node(lambda call: completed if call == "renew" else accept(call))], log=log)
        operation = onced.Operation(client, "k", "", None, None, {})
        operation.reserve()
        operation.end("executed")
        self.assertIsNone(operation.renew_in_background())
        log.warning.assert_not_called()

    def test_memory(self):
        """An operation that has ended does not stay in memory until its lease would be renewed."""
        operations = []

        def app(_environ, start_response):
            operations.append(weakref.ref(onced.current_operation()))
            start_response("200 OK", [])
            return []

        self.send_wsgi(app, lease=3600)
        gc.collect()
        self.assertEqual([operation() for operation in operations], [None])

    def test_renewals_start_later(self):
        """If the thread for renewals cannot start, the next operation starts it."""
        start, failures, renewed = threading.Thread.start, [1], threading.Semaphore(0)

        def fail_first(thread):
            if thread.name == "onced-renewals" and failures:
                failures.pop()
                raise RuntimeError("can't start new thread")
            start(thread)

        client = onced.Client([self.start_node(lambda call: call == "renew" and renewed.release() or accept(call))])
        with unittest.mock.patch.object(threading.Thread, "start", fail_first), \
                unittest.mock.patch.dict(onced._process, clear=True):
            operations = [onced.Operation(client, "k", "", None, None, {"lease": 0.1}) for _ in range(2)]
            for operation in operations:
                operation.reserve()
            self.assertTrue(renewed.acquire(timeout=support.TIMEOUT))
            for operation in operations:
                operation.ended = True

    def test_no_more_threads(self):
        """If the process cannot start a thread, the request waits for one."""
        start, failures = threading.Thread.start, [1, 1, 1]

        def fail_first(thread):
            if thread.name.startswith("onced") and failures:
                failures.pop()
                raise RuntimeError("can't start new thread")
            start(thread)

        with unittest.mock.patch.object(threading.Thread, "start", fail_first), \
                unittest.mock.patch.dict(onced._process, clear=True):
            self.assertEqual(self.send_asgi(respond, self.start_node())[0]["status"], 200)
        self.assertEqual(failures, [])

    def test_outage(self):
        """Failed requests do not leave many threads behind that call the nodes again and again."""
        outage, releases = True, []

        def reply(call):
            if outage:
                return UNAVAILABLE
            releases.append(call)
            return accept(call)

        client = onced.Client([self.start_node(reply)])
        client._binding.bind(time.monotonic() + 60)  # The calls below have no time for that.
        earlier = threading.enumerate()
        for _ in range(20):
            with self.assertRaises(onced.OncedError):
                client.reserve("k", timeout=0.01)
        threads = [thread for thread in threading.enumerate() if thread.name == "onced-background"
                   and thread not in earlier]
        outage = False
        for thread in threads:
            thread.join()
        self.assertEqual((len(threads), releases), (1, ["release"] * 20))

    def test_timeout_in_an_outage(self):
        """After a call has failed, requests do not occupy the threads of the server for long."""
        outage, timeouts = True, []
        client = onced.Client([self.start_node(lambda call: UNAVAILABLE if outage else accept(call))])
        client._binding.bind(time.monotonic() + 60)  # The first call has no time for that.
        reserve = client.reserve

        def observe(*args, timeout, **options):
            timeouts.append(timeout)
            return reserve(*args, timeout=timeout, **options)

        client.reserve = observe
        with self.assertRaises(onced.OncedError):
            client.release("k", 1, timeout=0.3)
        outage = False
        for _ in range(2):
            operation = onced.Operation(client, "k", "", None, None, {})
            operation.reserve()
            operation.ended = True
        self.assertEqual(timeouts, [1, onced.CALL_TIMEOUT])

    def test_idle_connections(self):
        """Connections that many simultaneous calls needed are closed later."""
        together = threading.Barrier(5)

        def reply(call):
            together.wait(support.TIMEOUT)
            return accept(call)

        client = onced.Client([self.start_node(reply)])
        calls = [threading.Thread(target=client.release, args=("k", 1)) for _ in range(5)]
        for call in calls:
            call.start()
        for call in calls:
            call.join()
        self.assertEqual(len(client.nodes[0].idle), 5)
        together.reset()
        together._parties = 1
        now = time.monotonic()
        for later in now + 40, now + 80:
            with support.patch_in_thread(time, "monotonic", lambda: later):
                client.release("k", 1)
        self.assertEqual(len(client.nodes[0].idle), 1)

    def test_page_of_a_proxy(self):
        """Only a node can accept a release or refuse a call."""
        for status, kind, body in [(200, "text/html", b"<html>"), (200, "application/json", b"{}"),
                                   (429, "application/json", b'{"code": {"id": 7}, "retry_after": "soon"}')]:
            with self.subTest(body):
                replies = [(status, kind, body)]
                client = onced.Client([self.start_node(lambda call: replies.pop() if replies else accept(call))])
                client.release("k", 1)
                self.assertEqual(replies, [])
                self.assertEqual(len(client.nodes[0].idle), 1)

    def test_addresses(self):
        for url, host, port in [("http://[::1]:8480", "::1", 8480), ("http://[::1]", "::1", 80),
                                ("https://onced", "onced", 443)]:
            node = onced._Node(url)
            self.assertEqual((node.host, node.port), (host, port))

    def test_context(self):
        """The account function sees the context variables that other middleware has set."""
        user = contextvars.ContextVar("user")
        user.set("acme")
        self.assertEqual(self.send_asgi(respond, self.start_node(), account=lambda _: user.get())[0]["status"], 200)

    def test_no_account(self):
        """Clients that are not logged in do not share an account."""
        for account in None, "", False:
            self.assertEqual(self.send_asgi(respond, self.start_node(), account=lambda _: account)[0]["status"], 401)

    def test_second_response(self):
        """An error page is not appended to a part of another response."""
        def app(_environ, start_response):
            start_response("200 OK", [])
            yield b"paid"
            start_response("500 Internal Server Error", [])
            yield b"error"

        with self.assertRaises(RuntimeError):
            self.send_wsgi(app)


async def respond(_scope, _receive, send):
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body"})


if __name__ == "__main__":
    unittest.main()

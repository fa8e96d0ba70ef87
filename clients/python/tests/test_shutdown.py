"""Stops real servers while they run operations."""

import asyncio
import os
import signal
import sys
import threading
import unittest
import unittest.mock
import uuid

import support
from support import Gate, open_request

import onced


def setUpModule():
    global node
    node = support.Node()


def tearDownModule():
    node.stop()


def request_scope(key):
    return {"type": "http", "method": "POST", "path": "/charge", "headers": [(b"idempotency-key", key)]}


class Shutdown(unittest.TestCase):
    def start(self, server, **order):
        """Starts a charge. Returns its connection and its gate."""
        self.addCleanup(server.stop)
        self.key, gate = uuid.uuid4().hex, Gate()
        self.addCleanup(gate.close)
        self.order = {"gate": gate.number, **order}
        client = open_request(server, "/charge", self.order, self.key)
        self.addCleanup(client.close)
        gate.wait()
        return client, gate

    def record(self):
        return onced.Client([node.url]).get(self.key, account="acme")

    def check_stored(self, server):
        """The process ends by itself, after it has stored the response. uvicorn ends by repeating the signal."""
        self.assertIn(server.wait(), (0, -signal.SIGTERM))
        self.assertEqual(self.record()["state"], "completed")

    def outage(self):
        outage = support.Outage(node)
        self.addCleanup(outage.stop)
        return outage

    def check_finished(self, server):
        """A handler that runs when the server gets SIGTERM can finish, and its response is stored."""
        client, gate = self.start(server)
        server.send(signal.SIGTERM)
        gate.open()
        self.assertEqual(support.Reply(client.getresponse()).status, 201)
        client.close()
        self.check_stored(server)

    def check_unknown(self, server, number):
        """The outcome of a handler that is cut off is reported as unknown. The lease does not end during the test."""
        client, _ = self.start(server)
        server.send(number)
        if number == signal.SIGINT:  # uvicorn stops without waiting for the handler after a second signal.
            server.expect("Waiting for connections to close")
            server.send(number)
            client.close()  # Since Python 3.12, asyncio waits for its connections.
        server.wait()
        record = self.record()
        self.assertEqual(record["state"], "unknown")
        self.assertIn("reported_unknown_at", record)

    def test_uvicorn(self):
        support.require("fastapi")
        self.check_finished(support.uvicorn("fastapi", node))

    def test_gunicorn(self):
        support.require("flask")
        self.check_finished(support.gunicorn("flask", node, "--threads=4"))

    def test_uvicorn_without_the_client(self):
        """The server waits for a charge whose request was canceled, for longer than the middleware itself would."""
        support.require("fastapi")
        for lifespan in "on", "off":
            with self.subTest(lifespan):
                server = support.uvicorn("fastapi", node, f"--lifespan={lifespan}", CANCEL="1")
                client, gate = self.start(server, patience=0.01)
                client.close()
                server.expect("the client has left")
                server.send()
                server.expect("Waiting for background tasks")
                gate.open()
                self.check_stored(server)

    def test_uvicorn_grace_period(self):
        """The process ends although a handler never does."""
        support.require("fastapi")
        server = support.uvicorn("fastapi", node, "--timeout-graceful-shutdown=1", "--lifespan=off", CANCEL="1")
        self.start(server)[0].close()
        server.send()
        self.assertEqual(server.wait(), -signal.SIGTERM)

    def test_uvicorn_background_task(self):
        support.require("fastapi")
        server, gate, self.key = support.uvicorn("fastapi", node, "--lifespan=off"), Gate(), uuid.uuid4().hex
        self.addCleanup(server.stop)
        self.addCleanup(gate.close)
        self.assertEqual(support.send(server, "/charge", {"task": gate.number}, self.key).status, 201)
        gate.wait()
        server.send()
        server.expect("Waiting for background tasks")
        gate.open()
        self.check_stored(server)

    def test_gunicorn_without_the_client(self):
        support.require("flask")
        for options in ["--workers=2"], ["--workers=2", "--threads=4"]:
            with self.subTest(options):
                server = support.gunicorn("flask", node, "--preload", *options)
                client, gate = self.start(server)
                client.close()
                support.send(server, "/runs", method="GET")  # The server has time to notice the disconnect.
                server.send()
                server.expect("Handling signal: term")
                gate.open()
                self.check_stored(server)

    def check_outage(self, outage, server, waiting):
        """The process stores a response after its client got an error, although it is shutting down."""
        client, gate = self.start(server, patience=0.2)
        gate.open()
        self.assertEqual(support.Reply(client.getresponse()).status, 504)
        client.close()
        server.send()
        server.expect(waiting)
        outage.ended.set()
        self.check_stored(server)

    def test_uvicorn_in_an_outage(self):
        support.require("fastapi")
        outage = self.outage()
        self.check_outage(outage, support.uvicorn("fastapi", outage, "--lifespan=off"), "Waiting for background tasks")

    def test_gunicorn_in_an_outage(self):
        support.require("flask")
        outage = self.outage()
        self.check_outage(outage, support.gunicorn("flask", outage, "--threads=4"), "Worker exiting")

    def test_failure_in_an_outage(self):
        """A process that ends while it reports an unknown outcome does not store the handler's 500 as the result."""
        support.require("flask")
        outage = self.outage()
        server = support.gunicorn("flask", outage, "--threads=4")
        client, gate = self.start(server, patience=0.2, status=500)
        gate.open()
        self.assertEqual(support.Reply(client.getresponse()).status, 500)
        client.close()
        server.send()
        server.expect("Worker exiting")
        outage.ended.set()
        server.wait()
        record = self.record()
        self.assertEqual(record["state"], "unknown")
        self.assertIn("status 500", record["unknown_reason"])

    def test_worker(self):
        """A worker finishes its message. It ends after the result is stored, even if once has already returned."""
        outage, gate, self.key = self.outage(), Gate(), uuid.uuid4().hex
        self.addCleanup(gate.close)
        worker = support.Process([sys.executable, str(support.TESTS / "worker.py"), self.key, str(gate.number)],
                                 "started", ONCED_NODES=outage.url)
        self.addCleanup(worker.stop)
        gate.wait()
        worker.send()
        worker.expect("stopping")
        gate.open()
        worker.expect("stopped")
        outage.ended.set()
        self.check_stored(worker)

    def test_uvicorn_cuts_off(self):
        support.require("fastapi")
        self.check_unknown(support.uvicorn("fastapi", node), signal.SIGINT)

    def test_gunicorn_cuts_off(self):
        support.require("flask")
        self.check_unknown(support.gunicorn("flask", node), signal.SIGQUIT)

    def test_lifespan(self):
        """The server learns that the application has shut down after the outcome is recorded."""
        async def run():
            started, events = asyncio.Event(), asyncio.Queue()

            async def app(scope, receive, send):
                if scope["type"] == "lifespan":
                    raise ValueError("not supported")
                started.set()
                await asyncio.Event().wait()

            middleware = onced.ASGIMiddleware(app, ["POST /charge"], nodes=[node.url], account=lambda _: "acme")
            sent = []

            async def send_event(message):
                sent.append(message["type"])

            lifespan = asyncio.ensure_future(middleware({"type": "lifespan"}, events.get, send_event))
            await events.put({"type": "lifespan.startup"})
            self.key = uuid.uuid4().hex
            scope = request_scope(self.key.encode())
            body = asyncio.Queue()
            await body.put({"type": "http.request"})
            request = asyncio.ensure_future(middleware(scope, body.get, send_event))
            await started.wait()
            request.cancel()  # The server does not wait for the request any longer.
            await events.put({"type": "lifespan.shutdown"})
            await lifespan
            self.assertEqual(sent, ["lifespan.startup.complete", "lifespan.shutdown.complete"])
            self.assertEqual(self.record()["state"], "unknown")

        with unittest.mock.patch.object(onced, "CALL_TIMEOUT", 0.5):
            asyncio.run(run())

    def test_timeout(self):
        """A handler that takes longer than the timeout is canceled, and its outcome is unknown."""
        async def app(*_):
            await asyncio.Event().wait()

        async def run():
            middleware = onced.ASGIMiddleware(app, ["POST /charge"], account="shared", nodes=[node.url], timeout=0.01)
            scope = request_scope(b"timeout")
            body = asyncio.Queue()
            await body.put({"type": "http.request"})
            with self.assertRaises(asyncio.TimeoutError):
                await middleware(scope, body.get, None)

        asyncio.run(run())
        self.assertEqual(onced.Client([node.url]).get("timeout")["state"], "unknown")

    def test_timeout_ends_with_the_response(self):
        """The timeout does not cancel what the application does after its response."""
        steps = []

        async def app(_scope, _receive, send):
            await send({"type": "http.response.start", "status": 201})
            await send({"type": "http.response.body"})
            await asyncio.sleep(0.02)
            steps.append("task")

        async def send_message(message):
            steps.append(message["type"])

        async def run():
            middleware = onced.ASGIMiddleware(app, ["POST /charge"], account="shared", nodes=[node.url], timeout=0.01)
            body = asyncio.Queue()
            await body.put({"type": "http.request"})
            await middleware(request_scope(b"after-timeout"), body.get, send_message)

        asyncio.run(run())
        self.assertEqual(steps, ["http.response.start", "http.response.body", "task"])

    def test_not_started(self):
        """If the server shuts down while the key is being reserved, the key is released."""
        async def app(*_):
            self.fail("the handler runs")

        async def run():
            middleware = onced.ASGIMiddleware(app, ["POST /charge"], account="shared", nodes=[node.url])
            reserved, release = asyncio.Event(), threading.Event()
            begin, loop = middleware.begin, asyncio.get_running_loop()

            def slow_begin(*args):
                operation = begin(*args)
                loop.call_soon_threadsafe(reserved.set)
                release.wait()
                return operation

            middleware.begin = slow_begin
            scope = request_scope(b"not-started")
            body = asyncio.Queue()
            await body.put({"type": "http.request"})
            request = asyncio.ensure_future(middleware(scope, body.get, None))
            await reserved.wait()
            for task in [request, *middleware.running]:
                task.cancel()
            await asyncio.wait([request, *middleware.running])
            release.set()

        asyncio.run(run())
        for thread in threading.enumerate():
            if thread.name == "onced-background":
                thread.join()
        with self.assertRaises(onced.OncedError) as error:
            onced.Client([node.url]).get("not-started")
        self.assertEqual(error.exception.code, "key_not_found")

    def test_fork(self):
        """A forked worker does not use the connections and threads of its parent."""
        client = onced.Client([node.url])
        self.assertEqual(client.once("fork", lambda: 1), 1)
        parent = client.nodes[0].idle[0][2].sock.getsockname()
        pid = os.fork()
        if pid == 0:
            connection = client.nodes[0].connect()
            separate = connection.sock.getsockname() != parent and not onced._process
            os._exit(0 if separate and client.once("fork", lambda: 2) == 1 else 1)
        self.assertEqual(os.waitpid(pid, 0)[1], 0)


if __name__ == "__main__":
    unittest.main()

"""Disconnects clients at moments that a server does not always notice, so these tests play the server."""

import asyncio
import io
import unittest

import support

import onced


def setUpModule():
    global node
    node = support.Node()


def tearDownModule():
    node.stop()


def state(key):
    return onced.Client([node.url]).get(key)["state"]


class Disconnect(unittest.TestCase):
    def start_wsgi(self, key, headers=()):
        """Returns the parts of a response that is too large to store."""
        def app(_environ, start_response):
            start_response("200 OK", list(headers))
            yield b"x" * 600
            yield b"x" * 600

        middleware = onced.WSGIMiddleware(app, ["POST /charge"], account="shared", nodes=[node.url], max_response=1000)
        environ = {"REQUEST_METHOD": "POST", "PATH_INFO": "/charge", "HTTP_IDEMPOTENCY_KEY": key,
                   "wsgi.input": io.BytesIO()}
        return middleware(environ, lambda *_: None)

    def test_last_byte(self):
        """The last byte of a large response is sent after the outcome is recorded."""
        parts = self.start_wsgi("last-byte")
        self.assertEqual((len(next(parts)), state("last-byte")), (1199, "in_progress"))
        self.assertEqual((len(next(parts)), state("last-byte")), (1, "completed"))

    def test_wsgi(self):
        """The handler continues if the server closes the response."""
        parts = self.start_wsgi("wsgi", [("Content-Type", "text/event-stream")])
        self.assertEqual((len(next(parts)), state("wsgi")), (600, "in_progress"))
        parts.close()
        self.assertEqual(state("wsgi"), "completed")

    def test_response_without_an_end(self):
        async def app(_scope, _receive, send):
            await send({"type": "http.response.start", "status": 201})
            await send({"type": "http.response.body", "body": b"{", "more_body": True})

        async def run():
            scope = {"type": "http", "method": "POST", "path": "/charge", "headers": [(b"idempotency-key", b"no-end")]}
            body, sent = asyncio.Queue(), asyncio.Queue()
            await body.put({"type": "http.request"})
            await onced.ASGIMiddleware(app, ["POST /charge"], account="shared", nodes=[node.url])(scope, body.get, sent.put)
            return (await sent.get())["status"]

        self.assertEqual((asyncio.run(run()), state("no-end")), (504, "unknown"))

    def test_asgi(self):
        """The handler continues if the task of the request is canceled, even if nobody reads the response."""
        async def run():
            started, go_on = asyncio.Event(), asyncio.Event()

            async def app(_scope, _receive, send):
                started.set()
                await go_on.wait()
                headers = [(b"content-type", b"text/event-stream")]
                await send({"type": "http.response.start", "status": 200, "headers": headers})
                for _ in range(5):
                    await send({"type": "http.response.body", "body": b"x", "more_body": True})
                await send({"type": "http.response.body"})

            middleware = onced.ASGIMiddleware(app, ["POST /charge"], account="shared", nodes=[node.url])
            scope = {"type": "http", "method": "POST", "path": "/charge", "headers": [(b"idempotency-key", b"asgi")]}
            body = asyncio.Queue()
            await body.put({"type": "http.request"})
            request = asyncio.ensure_future(middleware(scope, body.get, None))
            await started.wait()
            request.cancel()
            go_on.set()
            await asyncio.wait([request], timeout=support.TIMEOUT)
            self.assertTrue(request.cancelled())

        asyncio.run(run())
        self.assertEqual(state("asgi"), "completed")


if __name__ == "__main__":
    unittest.main()

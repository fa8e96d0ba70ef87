"""Sends requests to real servers with real frameworks and a real node."""

import http.client
import unittest
import urllib.request
import uuid

import support
from support import Gate, open_request, send

import onced


def setUpModule():
    global node
    node = support.Node()


def tearDownModule():
    node.stop()


class Framework:
    """The tests that each framework must pass."""

    @classmethod
    def tearDownClass(cls):
        cls.server.stop()

    def setUp(self):
        self.key = uuid.uuid4().hex
        self.runs = self.count()

    def count(self):
        return int(send(self.server, "/runs", method="GET").body)

    def charge(self, order=None, key=None, path="/charge", **options):
        return send(self.server, path, order, key or self.key, **options)

    def gate(self):
        gate = Gate()
        self.addCleanup(gate.close)
        return gate

    def test_replay(self):
        first, second = self.charge({"amount": 1}), self.charge({"amount": 1})
        self.assertEqual((first.status, first.replayed, second.status, second.replayed), (201, "false", 201, "true"))
        self.assertEqual(first.body, second.body)
        self.assertGreater(first.json()["token"], 0)
        self.assertEqual((first.headers["Set-Cookie"], second.headers["Set-Cookie"]), ("s=1", None))
        self.assertEqual(first.headers["Idempotency-Expires"], second.headers["Idempotency-Expires"])
        self.assertEqual(self.count(), self.runs + 1)

    def test_conflict(self):
        self.charge({"amount": 1})
        self.assertEqual(self.charge({"amount": 2}).json()["code"], "idempotency_conflict")
        self.assertEqual(self.charge({"amount": 1}, headers={"X-Account": "globex"}).replayed, "false")

    def test_no_key(self):
        self.assertEqual(send(self.server, "/charge").json()["code"], "idempotency_key_required")
        self.assertEqual(self.count(), self.runs)

    def test_running(self):
        gate = self.gate()
        first = open_request(self.server, "/charge", {"gate": gate.number}, self.key)
        gate.wait()
        self.assertEqual(self.charge({"gate": gate.number}).json()["code"], "request_in_progress")
        gate.open()
        self.assertEqual(support.Reply(first.getresponse()).replayed, "false")
        first.close()
        self.assertEqual(self.charge({"gate": gate.number}).replayed, "true")

    def test_exception(self):
        self.assertEqual(self.charge({"fail": True}).status, 500)
        self.assertEqual(self.charge({"fail": True}).json()["code"], "outcome_unknown")
        self.assertEqual(self.count(), self.runs + 1)

    def test_not_executed(self):
        order = {"status": 500, "headers": {"Onced-Outcome": "not-executed"}}
        first, second = self.charge(order), self.charge(order)
        self.assertEqual((first.status, first.headers["Onced-Outcome"], second.replayed), (500, None, "false"))
        self.assertEqual(self.count(), self.runs + 2)

    def test_disconnect(self):
        gate = self.gate()
        order = {"gate": gate.number}
        client = open_request(self.server, "/charge", order, self.key)
        gate.wait()
        client.close()
        self.charge(order)  # The server has time to notice the disconnect.
        gate.open()
        self.assertEqual(self.wait_for_end(order).replayed, "true")

    def wait_for_end(self, order):
        """Repeats a charge until the first one has ended."""
        while True:
            reply = self.charge(order)
            if reply.replayed or reply.json()["code"] != "request_in_progress":
                return reply

    def test_large_response(self):
        gate = self.gate()
        order = {"size": 5000, "stream": gate.number, "headers": {"Content-Type": "text/event-stream"}}
        client = open_request(self.server, "/charge", order, self.key)
        response = client.getresponse()
        self.assertEqual(response.read(10), b"x" * 10)  # The response is streamed.
        gate.wait()
        self.assertEqual(self.charge(order).json()["code"], "request_in_progress")
        gate.open()
        self.assertEqual(len(response.read()), 4990)
        client.close()
        self.assertEqual(self.charge(order).json()["code"], "response_not_kept")
        self.assertEqual(len(self.charge({"size": 5000}, uuid.uuid4().hex).body), 5000)

    def test_disconnect_from_stream(self):
        gate = self.gate()
        order = {"size": 5000, "stream": gate.number, "headers": {"Content-Type": "text/event-stream"}}
        client = open_request(self.server, "/charge", order, self.key)
        client.getresponse().read(10)
        gate.wait()
        client.close()
        self.charge(order)
        gate.open()
        self.assertEqual(self.wait_for_end(order).json()["code"], "response_not_kept")

    def test_chunked_request(self):
        """The handler gets the whole body of a request that has no Content-Length."""
        connection = http.client.HTTPConnection(self.server.address, timeout=support.TIMEOUT)
        headers = {"Content-Type": "application/json", "Idempotency-Key": self.key}
        connection.request("POST", "/charge", iter([b'{"status"', b": 202}"]), headers)
        self.assertEqual(support.Reply(connection.getresponse()).status, 202)
        connection.close()
        self.assertEqual(self.charge({"status": 202}).replayed, "true")

    def test_no_path_avoids_protection(self):
        for path in ("/charge", "//charge", "/charge/", "/%63harge", "/Charge", "/charge?a=1", "/accounts/7/charge",
                     "/accounts//7/charge", "///accounts/7/charge"):
            with self.subTest(path):
                self.assertEqual(send(self.server, path).json()["code"], "idempotency_key_required")
        self.assertEqual(self.count(), self.runs)
        self.assertEqual(send(self.server, "/other").status, 404)


class FastAPI(Framework, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        support.require("fastapi")
        cls.server = support.uvicorn("fastapi", node, BASE="1")

    def test_compression(self):
        """A client that does not accept compressed responses can repeat the request of one that does."""
        for headers in {"Accept-Encoding": "gzip"}, {}:
            self.assertIn("token", self.charge({}, headers=headers).json())

    def test_background_task(self):
        """The response is stored and sent before a background task ends."""
        gate = self.gate()
        first = self.charge({"task": gate.number})
        gate.wait()
        self.assertEqual((first.status, self.charge({"task": gate.number}).replayed), (201, "true"))

    def test_handler_in_thread(self):
        first, second = (self.charge({}, path="/accounts/7/charge-in-thread") for _ in range(2))
        self.assertEqual((first.replayed, second.replayed, second.body), ("false", "true", first.body))
        self.assertGreater(first.json()["token"], 0)

    def test_redirect(self):
        """A retry at a URL that redirects gets the redirect again, although the key is used at another URL."""
        for replayed in "false", "true":
            redirect = self.charge({}, path="/charge/")
            self.assertEqual((redirect.status, redirect.replayed), (307, replayed))
            self.assertEqual(self.charge({}).replayed, replayed)
        request = urllib.request.Request(f"http://{self.server.address}/charge/", b"{}",
                                         {"Content-Type": "application/json"})
        self.assertEqual(onced.send_once(request, self.key).status, 201)
        self.assertEqual(self.count(), self.runs + 1)

    def test_renewal(self):
        """The lease is renewed again and again while the handler runs."""
        gate, cluster, server = self.gate(), onced.Client([node.url]), support.uvicorn("fastapi", node, LEASE="3")
        self.addCleanup(server.stop)
        client = open_request(server, "/charge", {"gate": gate.number}, self.key)
        gate.wait()
        leases = set()
        while len(leases) < 3:
            record = cluster.get(self.key, account="acme")
            self.assertEqual(record["state"], "in_progress")
            leases.add(record["lease_expires_at"])
        gate.open()
        self.assertEqual(support.Reply(client.getresponse()).status, 201)
        client.close()


class Flask(Framework, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        support.require("flask")
        cls.server = support.gunicorn("flask", node, "--threads=8", "--preload")


class Gevent(Framework, unittest.TestCase):
    """gevent replaces threads and locks after the application is loaded."""

    @classmethod
    def setUpClass(cls):
        support.require("flask", "gevent")
        cls.server = support.gunicorn("flask", node, "--worker-class=gevent", "--preload")


class DjangoWSGI(Framework, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        support.require("django")
        cls.server = support.gunicorn("django_wsgi", node, "--threads=8")

    test_chunked_request = None  # Django ignores a body without a Content-Length.

    def test_large_response(self):
        """A stream without events arrives as a whole after the outcome is recorded."""
        gate = self.gate()
        order = {"size": 5000, "stream": gate.number}
        client = open_request(self.server, "/charge", order, self.key)
        gate.wait()
        self.assertEqual(self.charge(order).json()["code"], "request_in_progress")
        gate.open()
        first = support.Reply(client.getresponse())
        client.close()
        self.assertEqual((first.status, len(first.body), first.replayed), (201, 5000, "false"))
        self.assertEqual(self.charge(order).json()["code"], "response_not_kept")

    def test_refused_before_the_view(self):
        """If Django refuses a request, for example because of its CSRF token, the client can correct and repeat it."""
        for path, status in ("/accounts/7/charge-with-token", 403), ("/accounts/7/other", 404):
            for _ in range(2):
                reply = self.charge({}, path=path)
                self.assertEqual((reply.status, reply.replayed), (status, "false"))


class DjangoASGI(Framework, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        support.require("django")
        cls.server = support.uvicorn("django_asgi", node)

    # Older releases run the generators of views in the event loop, so they cannot wait for a gate.
    test_large_response = test_disconnect_from_stream = None


class DjangoMiddlewareOnASGI(unittest.TestCase):
    def test_event_stream(self) -> None:
        """Django cancels the task that sends an asynchronous stream if the client leaves."""
        support.require("django")
        server = support.uvicorn("django_middleware_asgi", node)
        self.addCleanup(server.stop)
        for runs, ending in enumerate(["complete", "leave", "break"], 1):
            gate, key = Gate(), uuid.uuid4().hex
            self.addCleanup(gate.close)
            order = {"size": 20, "stream": gate.number, ending: True, "headers": {"Content-Type": "text/event-stream"}}
            client = open_request(server, "/charge", order, key)
            response = client.getresponse()
            self.assertEqual(response.read(10), b"x" * 10)
            gate.wait()
            if ending == "leave":
                response.close()
                client.close()
            self.assertEqual(send(server, "/charge", order, key).json()["code"], "request_in_progress")
            gate.open()
            if ending == "complete":
                self.assertEqual(response.read(), b"x" * 10)
            elif ending == "break":
                self.assertRaises(http.client.IncompleteRead, response.read)
            client.close()
            while b"request_in_progress" in (retry := send(server, "/charge", order, key)).body:
                self.assertEqual(ending, "leave")
            self.assertIn(b"outcome_unknown" if ending == "break" else b"x" * 20, retry.body)
            self.assertEqual(int(send(server, "/runs", method="GET").body), runs)


class Routes(unittest.TestCase):
    def test_readings(self):
        """A request is protected if a framework could take it for a protected one."""
        middleware = onced.WSGIMiddleware(None, ["POST /charge", "/accounts/{id}/*"], account="shared", nodes=[node.url])
        for method, root, path, protected in [
            ("POST", "", "/charge", True), ("post", "", "charge", True), ("POST", "/api", "/charge", True),
            ("POST", "/charge", "", True), ("POST", "/charge", "/", True), ("GET", "", "/charge", False),
            ("PUT", "", "/charge", False), ("POST", "", "/charges", False), ("POST", "", "/charge/1", False),
            ("PATCH", "", "/accounts/7", True), ("PATCH", "", "/accounts/7/a/b", True),
            ("PATCH", "", "/accounts", False),
        ]:
            with self.subTest(f"{method} {root} {path}"):
                request = onced.Request({}, [], method, root, path, "", "")
                self.assertEqual(middleware.route(request) is not None, protected)
        request = onced.Request({}, [("x-http-method-override", "post")], "PUT", "", "/charge", "", "")
        self.assertIsNotNone(middleware.route(request))


if __name__ == "__main__":
    unittest.main()

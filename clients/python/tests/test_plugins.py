"""Tests the middleware with the exception handlers, decorators, and authentication of real frameworks."""

import base64
import gzip
import http.client
import json
import shutil
import socket
import subprocess
import sys
import tempfile
import unittest
import urllib.request
import uuid
import zlib
from pathlib import Path

import support
from support import Gate, onced, send


def setUpModule():
    global node
    support.require("stripe")
    node = support.Node()
    unittest.addModuleCleanup(node.stop)


def form(boundary, receipt=b"a receipt", amount=1299):
    """Returns a multipart form and its header."""
    start = f'--{boundary}\r\nContent-Disposition: form-data; name='
    head = f'{start}"amount"\r\n\r\n{amount}\r\n{start}"receipt"; filename="r.txt"\r\n\r\n'
    body = head.encode() + receipt + f"\r\n--{boundary}--\r\n".encode()
    return body, {"Content-Type": f"multipart/form-data; boundary={boundary}"}


class Service(unittest.TestCase):
    paths = ("/charge",)  # Only /charge supports all members of an order.

    @classmethod
    def use(cls, server):
        cls.server = server
        cls.addClassCleanup(server.stop)

    def setUp(self):
        self.key = uuid.uuid4().hex

    def count(self):
        return int(send(self.server, "/runs", method="GET").body)

    def charge(self, order=None, path="/charge", **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        return send(self.server, path, order, self.key, headers=headers)

    def check(self, order, want, runs, paths=None):
        """Sends an order twice. want is "unknown", or "stored" or "released" with the status."""
        for path in paths or self.paths:
            with self.subTest(order=order, path=path):
                self.key, before = uuid.uuid4().hex, self.count()
                first, retry = self.charge(order, path), self.charge(order, path)
                got = {"true": f"stored {retry.status}", "false": f"released {retry.status}"}.get(retry.replayed)
                self.assertEqual((got or retry.json()["code"], first.status, self.count() - before),
                                 ("outcome_unknown", 504, runs) if want == "unknown" else (want, retry.status, runs))


class Common:
    """The tests that each framework must pass."""

    def test_error_after_the_charge(self):
        for name in "stripe-401", "stripe-409", "stripe-429", "domain-409", "domain-429", "own-401", "own-429":
            self.check({"fail": name}, "unknown", 1)

    def test_failed_call_is_no_result(self):
        self.check({"fail": "network-402"}, "unknown", 1)

    def test_error_of_a_decorator_after_the_handler(self):
        for name in "own-401", "own-429", "stripe-429":
            self.check({"after": name}, "unknown", 1)

    def test_error_as_a_result(self):
        for name in "own-404", "stripe-402", "domain-404", "domain-422":
            self.check({"fail": name}, f"stored {name[-3:]}", 1)
        self.check({"fail": "own-409"}, "stored 409", 1, ["/charge"])

    def test_error_before_the_handler(self):
        for name in "own-401", "own-429", "domain-401", "domain-429":
            self.check({"guard": name}, f"released {name[-3:]}", 0)
            self.check({"before": name}, f"released {name[-3:]}", 0, ["/charge"])

    def test_failed_call_before_the_handler(self):
        """A dependency or a decorator that calls Stripe may have charged."""
        self.check({"before": "stripe-429"}, "unknown", 0, ["/charge"])

    def test_handler_decides(self):
        self.check({"fail": "harmless-429"}, "released 429", 2)
        self.check({"status": 429}, "released 429", 2, ["/charge"])

    def check_cleanup(self, path, status=201):
        """The response is stored and sent while the cleanup is running. Its failure changes nothing."""
        gate, self.key = Gate(), uuid.uuid4().hex
        self.addCleanup(gate.close)
        order = {"cleanup": gate.number, "status": status}
        first = self.charge(order, path)
        gate.wait()
        self.assertEqual((first.status, self.charge(order, path).replayed), (status, "true"))
        gate.open()
        self.assertEqual(self.charge(order, path).replayed, "true")

    def store(self, headers, body):
        """Stores a response for the usual request, as another client would."""
        cluster, self.key = onced.Client([node.url]), uuid.uuid4().hex
        digest = onced.fingerprint("POST", "/charge", "", [("content-type", "application/json")], b"{}")
        token = cluster.reserve(self.key, digest, account="acme")["token"]
        response = {"status": 201, "headers": headers, "body_base64": base64.b64encode(body).decode()}
        cluster.complete(self.key, token, response, account="acme")

    def test_compressed_record(self):
        text = b"paid" * 100
        for coding, body in [("gzip", gzip.compress(text)), ("deflate", zlib.compress(text)),
                             ("deflate", zlib.compress(text)[2:-4]), ("gzip", gzip.compress(text[:200]) * 2)]:
            self.store([["Content-Encoding", coding]], body)
            for accepted, want in [("identity", (None, text)), (f"*, {coding};q=0.0", (None, text)),
                                   (f"br, {coding};q=0.5", (coding, body)), ("*", (coding, body))]:
                reply = self.charge(Accept_Encoding=accepted)
                self.assertEqual((reply.headers["Content-Encoding"], reply.body), want, accepted)

    def test_unreadable_record(self):
        for coding, body in ("br", b"\x0b\x01\x80abc\x03"), ("gzip", gzip.compress(bytes(40 << 20), 1)):
            self.store([["Content-Encoding", coding]], body)
            reply = self.charge()
            self.assertEqual((reply.status, reply.replayed), (409, "true"))
            self.assertIn(f"Accept-Encoding: {coding}", reply.json()["detail"])
            self.assertEqual(self.charge(Accept_Encoding=coding).body, body)


class Accounts:
    """Tests an asynchronous account function."""

    def test_async_account(self):
        cluster = onced.Client([node.url])
        for name, tenant in ("ann", "ann"), ("number", "7"), ("uuid", str(uuid.UUID(int=7))):
            self.assertEqual([self.charge(X_Account=name).replayed for _ in range(2)], ["false", "true"])
            self.assertEqual(cluster.get(self.key, account=tenant)["tenant"], tenant)
        self.assertEqual(self.charge(X_Account="nobody").status, 401)

    def test_no_identity(self):
        before = self.count()
        for name, kind in ("true", "bool"), ("dict", "dict"), ("object", "object"), ("function", "method"):
            self.assertEqual(self.charge(X_Account=name).status, 503)
            self.server.expect(f"a value of type {kind} cannot identify an account")
        self.assertEqual(self.count(), before)


class FastAPI(Common, Accounts, Service):
    paths = "/charge", "/mounted/charge", "/middleware/charge", "/starlette/charge"

    @classmethod
    def setUpClass(cls):
        support.require("fastapi")
        cls.use(support.uvicorn("plugin_apps:fastapi", node))

    def test_loop_of_the_account(self):
        self.charge()
        self.assertIs(send(self.server, "/same-loop", method="GET").json(), True)

    def test_dependency_with_yield(self):
        """The code after yield can be a commit. If it fails, the 201 is not true."""
        for path in "/charge", "/mounted/charge":
            self.key, before = uuid.uuid4().hex, self.count()
            self.assertEqual(self.charge({"commit": "fails"}, path).status, 500)
            self.assertEqual(self.charge({"commit": "fails"}, path).json()["code"], "outcome_unknown")
            self.assertEqual(self.count() - before, 1)

    def test_background_task(self):
        self.check_cleanup("/task-and-dependency", 402)
        self.check_cleanup("/task")
        self.check_cleanup("/task", 402)

    def test_cut_short(self):
        """BaseHTTPMiddleware ends the response of a stream that has failed."""
        self.assertEqual(self.charge(path="/cut-short").status, 500)
        self.assertEqual(self.charge(path="/cut-short").json()["code"], "outcome_unknown")


class Flask(Common, Accounts, Service):
    paths = "/charge", "/class/charge"

    @classmethod
    def setUpClass(cls):
        support.require("flask")
        cls.use(support.gunicorn("plugin_apps:flask", node, "--threads=4"))

    def test_call_on_close(self):
        self.check_cleanup("/charge")

    test_cut_short = FastAPI.test_cut_short


class DjangoASGI(Common, Accounts, Service):
    paths = "/charge", "/plain/charge"

    @classmethod
    def setUpClass(cls):
        support.require("rest_framework", "rest_framework_simplejwt")
        cls.use(support.uvicorn("plugin_apps:django_asgi", node))

    def test_closers(self):
        self.check_cleanup("/plain/charge")


class Django(Common, Service):
    paths = "/charge", "/plain/charge"

    @classmethod
    def setUpClass(cls):
        support.require("rest_framework", "rest_framework_simplejwt")
        directory = tempfile.mkdtemp(prefix="onced-")
        cls.addClassCleanup(shutil.rmtree, directory)
        cls.use(support.gunicorn("plugin_apps:django_wsgi", node, "--threads=4", DATABASE=f"{directory}/db"))

    def sign_up(self):
        """Returns the ID of a new user, and the headers for a token, a JWT, and a session."""
        reply = send(self.server, f"/sign-up/{uuid.uuid4().hex}", method="GET")
        user = reply.json()
        cookies = "; ".join(line.partition(";")[0].strip() for line in reply.headers.get_all("Set-Cookie"))
        return user["id"], [{"Authorization": f"Token {user['token']}"}, {"Authorization": f"Bearer {user['jwt']}"},
                            {"Cookie": cookies, "X-CSRFToken": user["csrf"]}]

    def test_closers(self):
        self.check_cleanup("/plain/charge")

    def test_closers_of_a_replaced_response(self):
        gate = Gate()
        self.addCleanup(gate.close)
        self.assertEqual(self.charge({"cleanup": gate.number, "status": 408}, "/plain/charge").status, 504)
        gate.wait()

    def test_rest_framework_accounts(self):
        """Each user has one account, whatever the credentials are."""
        for _ in range(2):
            user, credentials = self.sign_up()
            replies = [self.charge({}, "/private/charge", **headers) for headers in credentials]
            self.assertEqual([(reply.replayed, reply.json().get("user")) for reply in replies],
                             [("false", user), ("true", user), ("true", user)])
            self.assertEqual(onced.Client([node.url]).get(self.key, account=user)["state"], "completed")
        for headers in {}, {"Authorization": "Token wrong"}, {"Authorization": "Bearer wrong"}:
            self.assertEqual(self.charge({}, "/private/charge", **headers).json()["code"], "unauthenticated")

    def test_user_as_the_account(self):
        _, (token, _, session) = self.sign_up()
        replies = [self.charge({}, "/private/charge?by=user", **headers) for headers in (session, token, {})]
        self.assertEqual([(reply.status, reply.replayed) for reply in replies],
                         [(201, "false"), (201, "true"), (401, None)])

    def test_anonymous_user(self):
        self.assertEqual(self.charge({}, "/private/other?by=user").status, 401)
        self.server.expect(r"returned an anonymous user \(AnonymousUser\)")

    def test_async_account(self):
        _, (_, _, session) = self.sign_up()
        replies = [self.charge({}, "/private/charge?by=async", **headers) for headers in (session, session, {})]
        self.assertEqual([reply.replayed for reply in replies], ["false", "true", None])

    def test_cookies(self):
        for replayed in "false", "true":
            reply = self.charge({}, "/plain/charge")
            self.assertEqual((reply.replayed, [line.strip() for line in reply.headers.get_all("Set-Cookie", [])]),
                             (replayed, ["a=1; HttpOnly; Path=/", "b=2; Path=/b"]))

    def test_repeated_headers(self):
        self.store([["Link", "<a>"], ["link", "<b>"], ["Set-Cookie", "a=1; Priority=High"], ["Set-Cookie", "a=2"]], b"")
        headers = self.charge().headers
        self.assertEqual((headers["Link"], headers.get_all("Set-Cookie")), ("<a>, <b>", ["a=1; Priority=High", "a=2"]))

    def test_compression_after_the_middleware(self):
        self.charge({}, "/plain/charge", Accept_Encoding="gzip")
        stored = onced.Client([node.url]).get(self.key, account="acme")["response"]
        self.assertIn('"terms"', stored.get("body", ""))

    def test_parsed_upload(self):
        """Other middleware has read the form. The file is larger than Django's limit for bodies in memory."""
        _, (token, _, session) = self.sign_up()
        receipt = b"x" * 200_000
        for path, credentials, member, want in [("/upload", session, "size", len(receipt)),
                                                ("/private/charge", token, "files", ["receipt"])]:
            self.key = uuid.uuid4().hex
            forms = form("one", receipt), form("two", receipt), form("one", receipt + b"x"), form("one", receipt, 1)
            first, retry, *others = (self.charge(body, path, **headers, **credentials) for body, headers in forms)
            self.assertEqual((first.status, retry.replayed), (201, "true"))
            self.assertEqual(first.json()[member], want)
            self.assertEqual([reply.json()["code"] for reply in others], ["idempotency_conflict"] * 2)

    def test_incomplete_parsed_upload(self):
        body, headers = form("one", b"x" * 1000)
        connection = support.open_request(self.server, "/upload", body[:-100], self.key,
                                          headers={**headers, "Content-Length": str(len(body))})
        self.addCleanup(connection.close)
        connection.sock.shutdown(socket.SHUT_WR)
        reply = support.Reply(connection.getresponse())
        self.assertEqual((reply.status, reply.replayed), (400, None))


# The workers need access to the test's directory. nginx ignores "user" unless it runs as root.
NGINX = """daemon off; user root; pid nginx.pid; error_log stderr notice; events {}
http {
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server { listen %s; location / { include %s; uwsgi_pass unix:%s; } }
}"""


class Nginx(Service):
    """nginx passes Content-Type to uWSGI as CONTENT_TYPE, and again as HTTP_CONTENT_TYPE."""

    @classmethod
    def setUpClass(cls):
        support.require("flask", "pyuwsgi")
        nginx = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin") or support.skip("nginx is missing")
        built = subprocess.run([nginx, "-V"], capture_output=True, text=True, check=True).stderr
        parameters = Path(built.partition("--conf-path=")[2].split()[0]).with_name("uwsgi_params")
        directory = Path(tempfile.mkdtemp(prefix="onced-"))
        cls.addClassCleanup(shutil.rmtree, directory)
        uwsgi = support.Process(
            [sys.executable, "-c", "import pyuwsgi; pyuwsgi.run()", f"--socket={directory}/socket", "--die-on-term",
             "--need-app", "--enable-threads", f"--chdir={support.TESTS}", "--eval",
             "import plugin_apps; application = plugin_apps.uwsgi"], "spawned uWSGI worker", ONCED_NODES=node.url)
        cls.addClassCleanup(uwsgi.stop)
        # nginx cannot choose a port. It takes over a socket whose number is in the variable NGINX.
        with socket.create_server(("127.0.0.1", 0)) as listener:
            address = f"127.0.0.1:{listener.getsockname()[1]}"
            (directory / "nginx.conf").write_text(NGINX % (address, parameters, directory / "socket"))
            cls.use(support.Process([nginx, "-e", "stderr", "-p", str(directory), "-c", "nginx.conf"],
                                    "start worker process ", [listener.fileno()], NGINX=f"{listener.fileno()};"))
        cls.server.address = address

    def charge(self, order=None, path="/charge/", **headers):
        return super().charge(order, path, **headers)

    def test_json(self):
        replies = [self.charge(body) for body in (b'{"a":1,"b":2}', b'{"b": 2, "a": 1}', b'{"a":1,"b":3}')]
        self.assertEqual([(reply.status, reply.replayed) for reply in replies],
                         [(201, "false"), (201, "true"), (409, None)])

    def test_form(self):
        replies = [self.charge(body, **headers) for body, headers in (form("one"), form("two"), form("one", b"other"))]
        self.assertEqual([(reply.status, reply.replayed) for reply in replies],
                         [(201, "false"), (201, "true"), (409, None)])

    def test_chunked(self):
        connection = http.client.HTTPConnection(self.server.address, timeout=support.TIMEOUT)
        self.addCleanup(connection.close)
        connection.request("POST", "/charge/", iter([b'{"a"', b": 1}"]),
                           {"Content-Type": "application/json", "Idempotency-Key": self.key})
        self.assertEqual(support.Reply(connection.getresponse()).status, 201)
        self.assertEqual(self.charge({"a": 1}).replayed, "true")

    def test_redirect(self):
        for (body, headers), replayed in (form("one"), "false"), (form("two"), "true"):
            replies = [self.charge(body, path, **headers) for path in ("/charge", "/charge/")]
            self.assertEqual([(reply.status, reply.replayed) for reply in replies], [(308, replayed), (201, replayed)])

    def test_erased_redirect(self):
        self.assertEqual([self.charge({}, path).status for path in ("/charge", "/charge/", "/charge")], [308, 201, 308])
        with urllib.request.urlopen(f"{node.url}/v1/keys?all_tenants=true&prefix={self.key}") as listed:
            [record] = json.load(listed)["records"]
        headers = {"Content-Type": "application/json", "Onced-Tenant": record["tenant"]}
        page = {"key": self.key, "scope": record["scope"], "reason": "a test"}
        urllib.request.urlopen(urllib.request.Request(f"{node.url}/v1/erase", json.dumps(page).encode(), headers)).close()
        self.assertEqual(self.charge({}, "/charge").status, 409)

    def test_first_release(self):
        """The fingerprint is that of the first release, so that both releases replay each other's records."""
        cluster = onced.Client([node.url])
        digest = onced.fingerprint("POST", "/charge/", "", [("content-type", "application/json")] * 2, b"{}")
        self.charge()
        self.assertTrue(cluster.reserve(self.key, digest)["replayed"])
        self.key = uuid.uuid4().hex
        cluster.complete(self.key, cluster.reserve(self.key, digest)["token"], {"status": 201, "body": "old"})
        self.assertEqual(self.charge().body, b"old")

    def test_tag(self):
        self.charge()
        corrected = onced.fingerprint("POST", "/charge/", "", [("content-type", "application/json")], b"{}")
        self.assertEqual(onced.Client([node.url]).get(self.key)["owner"][32:], "~" + corrected[3:25])


if __name__ == "__main__":
    unittest.main()

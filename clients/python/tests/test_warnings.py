"""Tests what the middleware reports when it protects nothing. django_project.py has the tests for Django."""

import json
import logging
import subprocess
import sys
import unittest
import urllib.request
import uuid

import support
from support import onced

PAY = "POST /orders/{order}/pay"
reports_of = getattr(onced, "_reports", onced)._reports_of


def setUpModule():
    support.require("fastapi", "flask")


def guarded(*patterns):
    guard = onced.Guard("order", name="payment")
    return [onced.Route(pattern, once_per=guard, labels=lambda _: {"order": uuid.uuid4().hex}) for pattern in patterns]


def post(client, path, method="POST", **headers):
    send = getattr(client, "request", None) or (lambda method, path, **rest: client.open(path, method=method, **rest))
    return send(method, path, headers={"Idempotency-Key": uuid.uuid4().hex, **headers})


class Service(unittest.TestCase):
    def setUp(self):
        self.records, log = [], logging.Logger("shop", logging.WARNING)
        log.handle = self.records.append
        self.client = onced.MemoryClient(log=log)

    def logged(self, text):
        return [record.args[0] for record in self.records if text in record.msg]

    def check(self, patterns=(), unmatched=()):
        self.assertEqual((self.logged("has a guard"), self.logged("matches no pattern")), (list(patterns), list(unmatched)))


class Common:
    """The application has POST /orders/{order}/pay, POST /carts/{cart}, and PUT /profile. serve returns its client."""

    def test_correct_patterns(self):
        client = self.serve([*guarded("POST /orders/8/pay", "/Orders/:order/pay", "POST /carts/*", "PUT /profile"),
                             "POST /has/no/guard"])
        self.assertEqual(post(client, "/orders/7/pay").status_code, 200)
        self.check()

    def test_wrong_patterns(self):
        wrong = ["POST /order/{order}/pay", "POST /orders/{order}", "POST /orders/{order}/pay/now", "POST /profile"]
        client = self.serve(guarded(*wrong))
        for _ in range(2):
            client.get("/health")
        self.check(wrong)

    def test_pattern_with_an_extra_prefix(self):
        """A proxy can name a root in some requests, so only a request without it is evidence."""
        client = self.serve(guarded("POST /api/orders/{order}/pay"))
        client.get("/health")
        self.check()
        post(client, "/orders/7/pay")
        self.check(["POST /api/orders/{order}/pay"], ["POST /orders/{id}/pay"])

    def test_request_without_a_route(self):
        client = self.serve(guarded("POST /api/orders/{order}/pay"))
        self.assertEqual(post(client, "/x/api/orders/7/pay").status_code, 404)
        self.assertEqual(post(client, "/orders/7/pay", "PUT").status_code, 405)
        self.check()
        self.assertEqual(reports_of(self.client).unmatched, {})

    def test_unmatched_requests(self):
        client = self.serve(["POST /carts/{cart}"])
        for path in "/orders/7/pay", "/orders/8/pay", "/carts/7":
            self.assertEqual(post(client, path).status_code, 200)
        post(client, "/profile", "GET")
        post(client, "/profile", "PUT", **{"Onced-Token": "7"})
        client.put("/profile")
        self.check([], ["POST /orders/{id}/pay"])

    def test_several_middlewares(self):
        client = self.serve([PAY], ["POST /carts/{cart}"])
        for path in "/orders/7/pay", "/carts/7":
            post(client, path)
        self.check()
        post(client, "/profile", "PUT")
        self.check([], ["PUT /profile"])
        self.assertEqual(reports_of(self.client).unmatched, {"PUT /profile": 1})

    def test_handler_calls_once(self):
        self.handle = lambda: self.client.once("order-7", lambda: "paid")
        post(self.serve([]), "/orders/7/pay")
        self.check()

    def handle(self):
        return "done"


class FastAPI(Common, Service):
    def create(self):
        import fastapi
        app, orders = fastapi.FastAPI(), fastapi.APIRouter()
        orders.post("/{order:int}/pay")(lambda: self.handle())
        app.include_router(orders, prefix="/orders")
        app.post("/carts/{cart}")(lambda: "")
        app.put("/profile")(lambda: "")
        app.middleware("http")(lambda request, call_next: call_next(request))
        return app

    def serve(self, *lists, app=None, **options):
        from fastapi.testclient import TestClient
        app = app or self.create()
        for protect in lists:
            app.add_middleware(onced.ASGIMiddleware, protect=protect, account="shared", client=self.client)
        return TestClient(app, **options)

    def test_warning_at_the_start(self):
        with self.serve(guarded(PAY, "POST /orders/{order}/charge/now")):
            self.check(["POST /orders/{order}/charge/now"])

    def test_root_path(self):
        with self.serve(guarded("POST /{shop}/orders/{order}/pay"), root_path="/acme") as client:
            self.assertEqual(post(client, "/acme/orders/7/pay").headers["Idempotency-Replayed"], "false")
        self.check()

    def test_mounted_applications(self):
        import fastapi
        from starlette.responses import Response
        app = fastapi.FastAPI()
        app.mount("/v1", self.create())
        app.mount("/unknown", Response())
        self.serve(guarded("POST /v1/orders/{order}/pay", "POST /unknown/pay", PAY), app=app).get("/")
        self.check([PAY])

    def test_middleware_of_a_mounted_application(self):
        import fastapi
        app = fastapi.FastAPI()
        app.mount("/v1", self.serve(guarded("POST /v1/orders/{order}/pay", "POST /carts/{cart}")).app)
        client = self.serve([], app=app)
        for path in "/v1/orders/7/pay", "/v1/carts/7":
            self.assertEqual(post(client, path).headers["Idempotency-Replayed"], "false")
        self.check()

    def test_route_that_is_added_late(self):
        client = self.serve(guarded("POST /late"))
        client.get("/")
        client.app.post("/late")(lambda: "")
        post(client, "/late")
        self.assertEqual(reports_of(self.client).warnings, {("pattern", "POST /late"): False})


class Flask(Common, Service):
    def create(self):
        import flask
        from werkzeug.middleware.proxy_fix import ProxyFix
        app, orders = flask.Flask("shop"), flask.Blueprint("orders", "shop")
        orders.post("/<int:order>/pay")(lambda order: self.handle())
        app.register_blueprint(orders, url_prefix="/orders")
        app.post("/carts/<cart>", endpoint="cart")(lambda cart: "")
        app.put("/profile")(lambda: "")
        app.wsgi_app = ProxyFix(app.wsgi_app)
        return app

    def serve(self, *lists, app=None):
        from werkzeug.test import Client
        app = app or self.create()
        for protect in lists:
            app = onced.WSGIMiddleware(app, protect, account="shared", client=self.client)
        return Client(app)

    def dispatcher(self):
        import flask
        from werkzeug.middleware.dispatcher import DispatcherMiddleware
        return DispatcherMiddleware(flask.Flask("site"), {"/api": self.create()})

    def test_routes_that_cannot_be_listed(self):
        client = self.serve(guarded("POST /api/carts/{cart}", PAY), app=self.dispatcher())
        post(client, "/api/profile", "PUT")
        self.check([], ["PUT /api/profile"])
        post(client, "/api/orders/7/pay")
        self.check([PAY], ["PUT /api/profile", "POST /api/orders/{id}/pay"])

    def test_generator_between_two_middlewares(self):
        inner = self.serve([PAY]).application

        def login(environ, start_response):
            if "HTTP_X_ANONYMOUS" in environ:
                start_response("401 Unauthorized", [])
            else:
                yield from inner(environ, start_response)

        client = self.serve([], app=login)
        self.assertEqual(post(client, "/orders/7/pay", **{"X-Anonymous": "1"}).status_code, 401)
        self.assertEqual(post(client, "/orders/7/pay").text, "done")
        self.check()
        post(client, "/profile", "PUT")
        self.check([], ["PUT /profile"])

    def serve_all_paths(self, protect):
        from werkzeug.wrappers import Response
        return self.serve(protect, app=Response())

    def test_suggested_patterns_work(self):
        paths = ["/", "/orders/7/pay/", "/a//b", "/a/7:cancel", "/b/$ship", "/c/7/8/", "/d" * 14]
        for path in paths:
            post(self.serve_all_paths([]), path)
        patterns = self.logged("matches no pattern")
        self.assertEqual((len(patterns), patterns[1]), (len(paths), "POST /orders/{id}/pay"))
        self.assertIn(patterns[1], reports_of(self.client).unmatched)
        for path, pattern in zip(paths, patterns, strict=True):
            self.assertEqual(post(self.serve_all_paths([pattern]), path).headers["Idempotency-Replayed"], "false")

    def test_names_are_limited(self):
        client = self.serve_all_paths([])
        paths = [f"/{first}/{second}" for first in "abcdefgh" for second in "abcdefgh"]
        for path in ["/a/7:cancel", *paths]:
            post(client, path)
        names = list(reports_of(self.client).unmatched)
        self.assertEqual(self.logged("matches no pattern")[50:], ["other requests"])
        self.assertEqual((names[0], len(names), names[-1]), ("POST /a/{id}:cancel", 51, "other"))

    def test_warnings_are_repeated_and_counts_are_not(self):
        """An older node refuses the warnings."""
        post(self.serve(guarded("POST /order/{order}/pay")), "/orders/7/pay")
        sent = []

        def call(method, path, fields, *_, **__):
            sent.append(list(fields))
            if "warnings" in fields:
                raise onced.OncedError("invalid_request", "unknown field")

        self.client._call = call
        for _ in range(2):
            reports_of(self.client).report()
        self.assertEqual(sent, [["warnings"], ["unmatched"], ["warnings"]])

    def test_status_of_the_cluster(self):
        node = support.Node()
        self.addCleanup(node.stop)
        self.client = onced.Client(node.url, log=self.client.log)
        post(self.serve(guarded("POST /order/{order}/pay")), "/orders/7/pay")

        def is_reported():
            with urllib.request.urlopen(f"{node.url}/v1/cluster", timeout=support.TIMEOUT) as response:
                status = json.load(response)
            warnings = [(warning["kind"], warning["subject"]) for warning in status.get("warnings") or ()]
            return warnings == [("pattern", "POST /order/{order}/pay")] and "POST /orders/{id}/pay" in json.dumps(status)

        support.eventually(is_reported)


class Django(unittest.TestCase):
    def test_project(self):
        support.require("ninja", "rest_framework")
        result = subprocess.run([sys.executable, "django_project.py"], cwd=support.TESTS, capture_output=True, text=True,
                                timeout=support.TIMEOUT)
        self.assertEqual(result.returncode, 0, result.stderr)


if __name__ == "__main__":
    unittest.main()

"""The same small shop in Flask, FastAPI, and Django, whose one view gets every path and method."""

import logging
import unittest
import uuid

import support
from support import onced

QUIET = logging.Logger("quiet", logging.CRITICAL)
METHODS = ["GET", "POST", "PUT", "PATCH", "DELETE"]


def flask_shop(view, layers):
    import flask
    app = flask.Flask("shop")
    app.add_url_rule("/<path:path>", "view", lambda path: ("", *view()), methods=METHODS)
    for options in layers:
        app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **options)
    client = app.test_client()
    return lambda method, path, headers: client.open(path, method=method, headers=headers, buffered=True)


def fastapi_shop(view, layers):
    import fastapi.testclient
    app = fastapi.FastAPI()
    app.add_api_route("/{path:path}", lambda: fastapi.Response("", *view()), methods=METHODS)
    for options in layers:
        app.add_middleware(onced.ASGIMiddleware, **options)
    client = fastapi.testclient.TestClient(app)
    return lambda method, path, headers: client.request(method, path, headers=headers)


def django_shop(view, layers):
    from django.conf import settings
    from django.http import HttpResponse
    from django.test import RequestFactory
    if not settings.configured:
        settings.configure(ROOT_URLCONF=__name__)

    def app(_):
        status, headers = view()
        return HttpResponse(status=status, headers=headers)

    for options in layers:
        app = onced.DjangoMiddleware(app, **options)

    def send(method, path, headers):
        request = RequestFactory().generic(method, path, headers=headers)
        request.resolver_match = True  # The middleware decorates the view.
        return app(request)

    return send


urlpatterns = []


class Shop(unittest.TestCase):
    """A subclass sets create to one of the functions above."""

    @classmethod
    def setUpClass(cls):
        support.require("flask", "fastapi", "django")
        cls.node = support.Node()
        cls.addClassCleanup(cls.node.stop)
        cls.client = onced.Client(cls.node.url, log=QUIET)

    def setUp(self):
        self.key, self.runs, self.response = uuid.uuid4().hex, 0, (201, {})

    def view(self):
        self.runs += 1
        return self.response

    def serve(self, *protect, layers=1, **options):
        options = {"protect": protect, "account": "shared", "client": self.client, **options}
        self.app = type(self).create(self.view, [options] * layers)

    def send(self, request, key=..., **headers):
        """Returns the status of the response, or the code of a problem."""
        key = self.key if key is ... else key
        response = self.app(*request.split(), {**headers, "Idempotency-Key": key} if key else headers)
        if response.headers.get("Content-Type") != "application/problem+json":
            return response.status_code
        return response.text.partition('"code": "')[2].partition('"')[0]

    def twice(self, request, key=None):
        """Sends a request and its retry. Returns both results, and the number of runs."""
        self.runs, key = 0, uuid.uuid4().hex if key is None else key
        return self.send(request, key), self.send(request, key), self.runs

"""Tests ways of adding the middleware that are easy to overlook, with the real frameworks."""

import asyncio
import itertools
import subprocess
import sys
import unittest
import uuid
from pathlib import Path

import support
from support import onced

# Django's settings are global, so this project has its own process.
DJANGO = """
import sys, django
from django.conf import settings
from support import onced

def run_once(get_response):
    return onced.DjangoMiddleware(get_response, ["POST /payments"], account="shared", nodes=sys.argv[1])

settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], MIDDLEWARE=["__main__.run_once"],
                   REST_FRAMEWORK={"UNAUTHENTICATED_USER": None, "DEFAULT_AUTHENTICATION_CLASSES": []})
django.setup()
from django.test import Client
from rest_framework import response, routers, viewsets

class Payments(viewsets.ViewSet):
    def create(self, request, format=None):
        print("charged")
        return response.Response({}, 201)

router = routers.DefaultRouter()
router.register("payments", Payments, "payment")
urlpatterns = router.urls
for key, path in enumerate(["/payments/", "/payments.json", "/payments.json/"]):
    for _ in range(2):
        print(Client().post(path, "{}", "application/json", HTTP_IDEMPOTENCY_KEY=f"format-{key}").status_code)
"""


class Setup(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        support.require("flask", "fastapi", "rest_framework")
        cls.node = support.Node()
        cls.addClassCleanup(cls.node.stop)

    def setUp(self):
        self.key, self.charges = uuid.uuid4().hex, itertools.count(1)
        self.options = {"protect": ["POST /charge"], "account": "shared", "nodes": self.node.url}

    def flask_app(self):
        import flask
        app = flask.Flask("shop")
        app.post("/charge")(lambda: ({"charge": next(self.charges), **flask.request.json}, 201))
        return app

    def check_flask(self, app):
        for replayed in "false", "true":
            reply = app.test_client().post("/charge", json={"user": "alice"}, headers={"Idempotency-Key": self.key})
            self.assertEqual((reply.status_code, reply.json, reply.headers.getlist("Idempotency-Replayed")),
                             (201, {"charge": 1, "user": "alice"}, [replayed]))

    def test_flask_with_two_middlewares(self):
        app = self.flask_app()
        app.wsgi_app = onced.WSGIMiddleware(onced.WSGIMiddleware(app.wsgi_app, **self.options), **self.options)
        self.check_flask(app)

    def test_flask_account_reads_the_body(self):
        import flask
        app = self.flask_app()

        def account(request):
            with app.request_context(request.context):
                return flask.request.json["user"]

        app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **{**self.options, "account": account})
        self.check_flask(app)

    def test_fastapi_with_two_middlewares(self):
        import fastapi
        app = fastapi.FastAPI()
        app.post("/charge", status_code=201)(lambda: next(self.charges))
        for _ in range(2):
            app.add_middleware(onced.ASGIMiddleware, **self.options)
        scope = {"type": "http", "method": "POST", "path": "/charge", "query_string": b"",
                 "headers": [(b"idempotency-key", self.key.encode())]}
        sent = []

        async def receive():
            return {"type": "http.request"}

        async def send(message):
            sent.append(message.get("status") or message["body"])

        for _ in range(2):
            asyncio.run(app(dict(scope), receive, send))
        self.assertEqual(sent, [201, b"1"] * 2)

    def test_format_suffix_of_rest_framework(self):
        output = subprocess.check_output([sys.executable, "-c", DJANGO, self.node.url], cwd=Path(__file__).parent)
        self.assertEqual(output.split(), [b"charged", b"201", b"201"] * 3)

    def test_key_is_no_string(self):
        for key in None, 7:
            with self.assertRaisesRegex(TypeError, "expected a string"):
                onced.Client(self.node.url).once(key, self.fail)

"""Nobody shares keys by accident."""

import asyncio
import subprocess
import sys
import unittest

import support
from support import onced

WITHOUT_ACCOUNT = """
import fastapi, uvicorn
from support import onced
app = fastapi.FastAPI()
app.add_middleware(onced.ASGIMiddleware, protect=["POST /charge"])
uvicorn.run(app, host="127.0.0.1", port=0)
"""
BOTH_CHOICES = 'a function .* or "shared" .* "shared" still finds the keys .* A function hides them'


class Middleware(unittest.TestCase):
    def test_account_is_required(self):
        for kind in onced.ASGIMiddleware, onced.WSGIMiddleware, onced.DjangoMiddleware:
            for options in {}, {"account": None}, {"account": ""}, {"mode": "observe"}:
                self.assertRaisesRegex(ValueError, BOTH_CHOICES, kind, None, ["POST /charge"], **options)

    def test_fastapi_does_not_start(self):
        support.require("fastapi", "uvicorn")
        result = subprocess.run([sys.executable, "-c", WITHOUT_ACCOUNT], cwd=support.TESTS, capture_output=True, text=True,
                                timeout=support.TIMEOUT)
        self.assertNotEqual(result.returncode, 0)
        self.assertRegex(result.stderr, BOTH_CHOICES)

    def test_text_of_a_missing_id_is_no_account(self):
        support.require("flask")
        from werkzeug.test import Client
        app = onced.WSGIMiddleware(self.fail, ["POST /"], account=lambda request: str(request.header("X-Account")),
                                   client=onced.MemoryClient())
        self.assertEqual(Client(app).post("/", headers={"Idempotency-Key": "k"}).status_code, 401)


class Once(unittest.TestCase):
    def test_empty_account_is_refused(self):
        for account in None, "", " ", "None":
            with self.assertRaisesRegex(ValueError, "omit the option"):
                onced.MemoryClient().once("k", self.fail, account=account)
            with self.assertRaisesRegex(ValueError, "omit the option"):
                asyncio.run(onced.AsyncMemoryClient().once("k", self.fail, account=account))

    def test_call_without_an_account_keeps_its_tenant(self):
        client = onced.MemoryClient()
        self.assertEqual([client.once("k", lambda: "job"), client.once("k", lambda: "customer", account=0)], ["job", "customer"])
        self.assertEqual(client.get("k")["tenant"], "default")

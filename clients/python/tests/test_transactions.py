"""Tests steps in the transactions of a real Django project."""

import subprocess
import sys
import unittest

import support

# Django's settings are global, so this project has its own process.
PROJECT = """
import asyncio, contextvars, sys, unittest
from support import onced

def once(work):
    return onced.MemoryClient().once("key", work, steps=True)

assert once(lambda operation: operation.step("s", lambda _: 1)) == 1 and "django" not in sys.modules
import django.test
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.db import connection, transaction
from django.http import JsonResponse
from django.urls import path
assert once(lambda operation: operation.step("s", lambda _: 1)) == 1 and not settings.configured

def run_once(get_response):
    return onced.DjangoMiddleware(get_response, ["POST /*"], account="shared", steps=True, client=onced.MemoryClient())

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], MIDDLEWARE=["__main__.run_once"], SECRET_KEY="test",
                   DATABASES={"default": {**database, "ATOMIC_REQUESTS": True}, "other": dict(database)})
django.setup()
runs = []

@transaction.atomic
def charge(_):
    runs.append(connection.in_atomic_block)
    return "ch_1"

def step(operation):
    return operation.step("charge", charge)

@async_to_sync
async def astep(operation):
    return await operation.astep("charge", sync_to_async(charge))

def view(request):
    try:
        return JsonResponse({"charge": step(onced.current_operation())})
    except RuntimeError as error:
        return JsonResponse({"caught": str(error)})

urlpatterns = [path("atomic", view), path("fixed", transaction.non_atomic_requests(lambda request: view(request)))]

class Checks:
    databases = {"default", "other"}

    def setUp(self):
        runs.clear()

    def test_requests(self):
        reply = self.client.post("/atomic", HTTP_IDEMPOTENCY_KEY="a")
        self.assertEqual((reply.json().get("code"), runs), ("outcome_unknown", []))
        reply = self.client.post("/fixed", HTTP_IDEMPOTENCY_KEY="b")
        self.assertEqual((reply.json(), runs), ({"charge": "ch_1"}, [True]))

    def test_once(self):
        for work in step, astep:
            for alias in self.databases:
                with self.assertRaisesRegex(RuntimeError, f"the step.*inside it.*non_atomic_requests.using='{alias}'"):
                    once(transaction.atomic(alias)(work))
        self.assertEqual(runs, [])
        self.assertEqual([once(step), once(astep)], ["ch_1"] * 2)

class AsInProduction(Checks, django.test.SimpleTestCase):
    def test_task_that_outlasts_its_view(self):
        async def view():
            return asyncio.get_running_loop(), contextvars.copy_context()

        def work(operation):
            loop, context = async_to_sync(view)()
            return context.run(asyncio.run_coroutine_threadsafe, operation.astep("s", lambda _: 1), loop).result()

        self.assertEqual(asyncio.run(sync_to_async(once)(work)), 1)

class InTestCase(Checks, django.test.TestCase):
    pass

unittest.main()
"""


class Transactions(unittest.TestCase):
    def test_django(self):
        support.require("django")
        result = subprocess.run([sys.executable, "-c", PROJECT], cwd=support.TESTS, capture_output=True, text=True,
                                timeout=support.TIMEOUT)
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn("Ran 5 tests", result.stderr)


if __name__ == "__main__":
    unittest.main()

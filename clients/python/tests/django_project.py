"""Tests unseen exceptions and warnings in a project with Django, REST framework, and Ninja.

Django's settings are global, so test_warnings.py runs this file in its own process.
"""

import asyncio
import functools
import json
import logging
import re
import types
import unittest.mock
import uuid

import django
import django.test
from asgiref.sync import async_to_sync, sync_to_async
from django.conf import settings
from django.core.exceptions import PermissionDenied
from django.core.handlers.asgi import ASGIHandler
from django.db import transaction
from django.http import HttpResponse
from django.urls import include, path, re_path
from support import TESTS, onced

settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test", MIDDLEWARE=[f"{__name__}.run_once"], LOGGING_CONFIG=None,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    REST_FRAMEWORK={"UNAUTHENTICATED_USER": None, "DEFAULT_AUTHENTICATION_CLASSES": []})
django.setup()
logging.getLogger("django").addHandler(logging.NullHandler())

# These packages read the settings when they are imported.
import ninja  # noqa: E402
from django.conf.urls.i18n import i18n_patterns  # noqa: E402
from django.views import View  # noqa: E402
from ninja.decorators import decorate_view  # noqa: E402
from ninja.errors import HttpError  # noqa: E402
from ninja.throttling import BaseThrottle  # noqa: E402
from rest_framework import routers, viewsets  # noqa: E402
from rest_framework.decorators import action, api_view  # noqa: E402

charges, options = [], {}


class Limited(Exception):
    pass


def run_once(get_response):
    return onced.DjangoMiddleware(get_response, **options)


def wrapped_run_once(get_response):
    return run_once(get_response).__call__


def atomic(get_response):
    return transaction.atomic(get_response)


def limit_afterward(get_response):
    def limit(request):
        get_response(request)
        raise PermissionDenied

    return limit


def handler403(request, exception):
    return HttpResponse(status=429)


def charge(request, **_):
    charges.append(request.path)
    if name := request.GET.get("raise"):
        raise HttpError(int(name), "no") if name.isdigit() else Limited
    return HttpResponse(status=int(request.GET.get("return", 201)))


async def charge_async(request):
    return charge(request)


def login(request):
    if request.GET.get("login") == "raise":
        raise HttpError(401, "expired")
    return request.GET.get("login") != "no"


class Throttle(BaseThrottle):
    def allow_request(self, request):
        return "throttle" not in request.GET


class OwnAPI(ninja.NinjaAPI):
    def on_exception(self, request, exc):
        return HttpResponse(status=getattr(exc, "status_code", 429))


def create_api(kind):
    api, router = kind(urls_namespace=kind.__name__, auth=login, throttle=Throttle()), ninja.Router()
    api.add_exception_handler(Limited, lambda *_: HttpResponse(status=429))
    router.post("/sync")(lambda request: charge(request))
    router.post("/async")(charge_async)
    router.post("/decorated")(decorate_view(lambda run: functools.partial(run))(lambda request: charge(request)))
    api.add_router("/pay", router)
    return api


class Catching(View):
    def dispatch(self, request):
        try:
            return super().dispatch(request)
        except Limited:
            return HttpResponse(status=429)

    def post(self, request):
        return charge(request)


class Invoices(viewsets.ViewSet):
    def create(self, request):
        return charge(request)

    @action(["POST"], detail=True)
    def pay(self, request, pk):
        return charge(request)


def catching(function):
    @functools.wraps(function)
    def wrapper(request):
        try:
            return function(request)
        except Limited:
            return HttpResponse(status=429)

    return wrapper


def save():
    return "saved"


def calls_once(request):
    return HttpResponse(options["client"].once("order-7", save))


rest = routers.DefaultRouter()
rest.register("invoices", Invoices, "invoice")
urlpatterns = [
    path("orders/<int:order>/pay", charge),
    path("class", Catching.as_view()),
    path("function", api_view(["POST"])(catching(charge))),
    path("once", calls_once),
    path("ninja/", create_api(ninja.NinjaAPI).urls),
    path("own/", create_api(OwnAPI).urls),
    path("files/<path:name>", charge),
    path("tokens/<uuid:token>/<slug:use>/", charge),
    re_path(r"^(?P<kind>gifts|loans)/(?P<id>\d+)/pay-now/?$", charge),
    re_path(r"^old/(?:v1/)?pay$", charge),
    path("", include(rest.urls)),
    *i18n_patterns(path("shop/checkout", charge)),
]
NINJA = [f"/{api}/pay/{view}" for api in ("ninja", "own") for view in ("sync", "async", "decorated")]


class Project:
    databases = {"default"}

    def setUp(self):
        self.records, log = [], logging.Logger("shop", logging.WARNING)
        log.handle = self.records.append
        options.update(protect=["POST /*"], account="shared", client=onced.MemoryClient(log=log))

    def post(self, path, key=None):
        return self.client.post(path, json.dumps({}), "application/json", HTTP_IDEMPOTENCY_KEY=key or uuid.uuid4().hex)

    def logged(self, text):
        return [record.args[0] for record in self.records if text in record.msg]


class Exceptions(Project, django.test.SimpleTestCase):
    def check(self, paths, query, want):
        for url in paths:
            with self.subTest(path=url, query=query):
                charges.clear()
                key = uuid.uuid4().hex
                self.assertEqual((*[self.post(f"{url}?{query}", key).status_code for _ in range(2)], len(charges)), want)

    def test_ninja_after_the_charge(self):
        for name in "429", "401", "own":
            self.check(NINJA, f"raise={name}", (504, 409, 1))

    def test_ninja_result(self):
        self.check(NINJA, "raise=409", (409, 409, 1))
        self.check(NINJA, "return=429", (429, 429, 2))

    def test_ninja_before_the_handler(self):
        for query, status in ("login=no", 401), ("login=raise", 401), ("throttle", 429):
            self.check(NINJA, query, (status, status, 0))

    def test_dispatch_of_a_class(self):
        self.check(["/class"], "raise=own", (504, 409, 1))

    def test_decorator_below_api_view(self):
        self.check(["/function"], "raise=own", (504, 409, 1))

    def test_error_of_later_middleware(self):
        with self.modify_settings(MIDDLEWARE={"append": f"{__name__}.limit_afterward"}):
            self.check(["/orders/7/pay"], "", (504, 409, 1))

    def test_wrapped_middleware(self):
        with self.settings(MIDDLEWARE=[f"{__name__}.wrapped_run_once"]):
            self.check(["/class"], "raise=own", (504, 409, 1))
            self.check(["/class"], "return=402", (402, 402, 1))


class ExceptionsWithASGI(Exceptions):
    test_wrapped_middleware = None

    def post(self, path, key=None):
        from starlette.testclient import TestClient
        with self.modify_settings(MIDDLEWARE={"remove": f"{__name__}.run_once"}):
            app = onced.ASGIMiddleware(ASGIHandler(), **options)
        return TestClient(app).post(path, headers={"Idempotency-Key": key})


class Patterns(Project, django.test.SimpleTestCase):
    def guard(self, *patterns):
        guard = onced.Guard("order", name="payment")
        options["protect"] = [onced.Route(pattern, once_per=guard, labels=lambda _: {"order": 7}) for pattern in patterns]

    def test_typing_error(self):
        options["protect"] = [onced.Route("/order/{order}/pay", once_per="order")]
        for _ in range(2):
            self.assertEqual(self.post("/orders/7/pay").status_code, 201)
        self.assertEqual((self.logged("has a guard"), self.logged("matches no pattern")),
                         (["/order/{order}/pay"], ["POST /orders/{id}/pay"]))

    def test_routes(self):
        correct = ["/orders/{order}/pay", "/class", "/ninja/pay/sync", "/files/a/b/c", "/tokens/{token}/spend",
                   "/gifts/{id}/pay-now", "/old/v1/pay", "/old/pay", "/invoices", "/invoices/{id}/pay", "/shop/checkout",
                   "/de/shop/checkout", "/ninja/pay/async", "/ninja/pay/decorated"]
        wrong = ["/chekout", "/gifts/{id}/pay", "/invoices/{id}/refund", "/pay/sync", "/tokens/{token}", "PUT /class",
                 "PUT /invoices", "PUT /ninja/pay/async", "PUT /ninja/pay/sync"]
        self.guard(*correct, *wrong)
        self.client.get("/ninja/openapi.json")
        self.assertEqual(self.logged("has a guard"), wrong)


class Transactions(Project):
    def refusal(self, subject="once"):
        return self.assertRaisesRegex(RuntimeError, f"^{subject} cannot start in a transaction.*recipes.md#django-transactions")

    def test_atomic_requests(self):
        options["protect"] = []
        with unittest.mock.patch.dict(django.db.connection.settings_dict, ATOMIC_REQUESTS=True), self.refusal():
            self.post("/once")
        self.assertRaisesRegex(onced.OncedError, "key_not_found", options["client"].get, "order-7")
        self.assertEqual(self.post("/once").content, b"saved")

    def test_recipe_for_atomic_requests(self):
        recipe = (TESTS.resolve().parents[2] / "docs" / "recipes.md").read_text(encoding="utf-8")
        urls, api = types.ModuleType("urls"), ninja.NinjaAPI(urls_namespace=type(self).__name__)
        api.get("/orders/{order}/pay")(lambda request: "unpaid")  # Django uses the first view of a path for all methods.
        for route in "/orders/{order}/pay", "/atomic":
            api.post(route)(lambda request: calls_once(request))
        vars(urls).update(api=api, charge=calls_once)
        exec(re.search("(?s)### Django transactions.*?```python\n(.*?)```", recipe)[1], vars(urls))
        options["protect"] = []
        with self.settings(ROOT_URLCONF=urls), unittest.mock.patch.dict(django.db.connection.settings_dict, ATOMIC_REQUESTS=True):
            for url in "/function", "/class", "/api/orders/7/pay":
                self.assertEqual(self.post(url).content, b"saved")
            with self.refusal():
                self.post("/api/atomic")

    def test_middleware(self):
        with unittest.mock.patch.dict(django.db.connection.settings_dict, ATOMIC_REQUESTS=True):
            self.assertEqual(self.post("/orders/7/pay").status_code, 201)
        with self.modify_settings(MIDDLEWARE={"prepend": f"{__name__}.atomic"}):
            self.client = self.client_class()
            with self.refusal("DjangoMiddleware"):
                self.post("/orders/7/pay")
            with unittest.mock.patch.dict(options, mode="observe"):
                self.client = self.client_class()
                self.assertEqual(self.post("/orders/7/pay").status_code, 201)

    def test_transaction_inside(self):
        self.assertEqual(options["client"].once("order-7", transaction.atomic(save)), "saved")

    def test_asynchronous_once(self):
        once = async_to_sync(onced.AsyncMemoryClient(log=options["client"].log).once)
        self.assertEqual(once("order-7", functools.partial(sync_to_async(save))), "saved")
        with self.refusal():
            transaction.atomic(once)("order-8", self.fail)

    def test_thread_of_the_queries_waits_for_once(self):
        def wait_for_once(loop):
            call = onced.AsyncMemoryClient().once("order-7", save)
            return asyncio.run_coroutine_threadsafe(call, loop).result(10)

        async def view():
            return await sync_to_async(wait_for_once)(asyncio.get_running_loop())

        self.assertEqual(async_to_sync(view)(), "saved")

    def test_named_operations(self):
        def finish(operation, order):
            return order

        async def finish_async(operation, order):
            return order

        call = options["client"].operation("finish", finish, timeout=30)
        call_async = onced.AsyncMemoryClient(log=options["client"].log).operation("finish", finish_async, timeout=30)

        async def view():
            return await call_async("order-7", 7, account="acme")

        for run in lambda: call("order-7", 7, account="acme"), async_to_sync(view):
            with transaction.atomic(), self.refusal("finish"):
                run()
            self.assertEqual(run(), 7)


class TransactionsInProduction(Transactions, django.test.SimpleTestCase):
    pass


class TransactionsInTestCase(Transactions, django.test.TestCase):
    pass


if __name__ == "__main__":
    unittest.main()

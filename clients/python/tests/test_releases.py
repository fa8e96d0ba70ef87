"""A 401 or a 429 releases a key only if it cannot follow an effect, as far as the middleware can find out."""

import asyncio
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import shops
import support
from support import onced

KEY = {"Idempotency-Key": "k"}
FOUND = {"status": 201, "body": "ch_1"}


class Lookups:
    def serve_with(self, *answers):
        self.lookup = mock.Mock(side_effect=answers)
        self.serve("POST /charge", lookup=self.lookup, lookup_name=onced.new_key(), timeout=600, account=lambda _: "ann")

    def test_found(self):
        for status in 401, 429:
            self.serve_with(FOUND)
            self.response, key = (status, {}), onced.new_key()
            self.assertEqual(self.twice("POST /charge", key), (status, 201, 1))
            question, = self.lookup.call_args.args
            self.assertEqual((question.key, question.account, question.request), (key, "ann", "POST /charge"))

    def test_not_found(self):
        self.serve_with(onced.NOT_FOUND, onced.NOT_FOUND)
        self.response = 401, {}
        self.assertEqual((*self.twice("POST /charge"), self.lookup.call_count), (401, 401, 2, 2))

    def test_lookup_fails(self):
        self.serve_with(ConnectionError)
        self.response = 429, {}
        self.assertEqual(self.twice("POST /charge", self.key), (429, "outcome_unknown", 1))
        self.assertEqual(self.client.get(self.key, account="ann")["state"], "unknown")

    def test_returned_429_releases_without_a_lookup(self):
        self.serve("POST /charge")
        self.response = 429, {}
        self.assertEqual(self.twice("POST /charge"), (429, 429, 2))

    def test_header_needs_no_lookup(self):
        self.serve_with(FOUND)
        self.response = 429, {"Onced-Outcome": "not-executed"}
        self.assertEqual((*self.twice("POST /charge"), self.lookup.call_count), (429, 429, 2, 0))


class FlaskLookups(Lookups, shops.Shop):
    create = shops.flask_shop


class FastAPILookups(Lookups, shops.Shop):
    create = shops.fastapi_shop


class DjangoLookups(Lookups, shops.Shop):
    create = shops.django_shop


class Service(unittest.TestCase):
    def setUp(self):
        support.require("flask", "fastapi")
        self.runs = 0

    def options(self, **options):
        return {"protect": ["POST /*"], "account": "shared", "client": onced.MemoryClient(log=shops.QUIET), **options}

    def charge(self, error=None):
        self.runs += 1
        if error:
            raise error

    def twice(self, client, path="/charge"):
        self.runs = 0
        return *[client.post(path, headers=KEY).status_code for _ in range(2)], self.runs

    def flask(self, view):
        import flask
        app = flask.Flask("shop")
        app.add_url_rule("/charge", "charge", view, methods=["POST"])
        app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **self.options())
        return app.test_client()

    def fastapi(self, view):
        import fastapi.testclient
        app = fastapi.FastAPI()
        app.post("/charge")(view)
        app.add_middleware(onced.ASGIMiddleware, **self.options())
        return fastapi.testclient.TestClient(app)


class FrameworkWithoutHooks(Service):
    def werkzeug(self, status, **options):
        from werkzeug import Request, exceptions, test
        app = Request.application(lambda _: self.charge(exceptions.default_exceptions[status]()))
        return test.Client(onced.WSGIMiddleware(app, **self.options(**options)))

    def test_429_is_unknown_and_401_releases(self):
        self.assertEqual([self.twice(self.werkzeug(status)) for status in (429, 401)], [(504, 409, 1), (401, 401, 2)])

    def test_lookup_decides(self):
        for answer, want in (FOUND, (429, 201, 1)), (onced.NOT_FOUND, (429, 429, 2)):
            client = self.werkzeug(429, lookup=mock.Mock(return_value=answer), lookup_name="charge", timeout=30)
            self.assertEqual(self.twice(client), want)

    def test_mounted_in_fastapi(self):
        import fastapi.testclient

        async def throttled(scope, receive, send):
            self.charge()
            await fastapi.Response("", 429)(scope, receive, send)

        app = fastapi.FastAPI()
        app.mount("/shop", throttled)
        app.add_middleware(onced.ASGIMiddleware, **self.options())
        self.assertEqual(self.twice(fastapi.testclient.TestClient(app), "/shop/charge"), (504, 409, 1))

    def test_rate_limiter_before_the_router_releases_without_a_lookup(self):
        import fastapi.testclient
        lookup = mock.Mock(return_value=FOUND)
        for options in {}, {"lookup": lookup, "lookup_name": "charge", "timeout": 30}:
            inside, around = fastapi.FastAPI(), fastapi.FastAPI()
            for app in inside, around:
                app.add_middleware(lambda _: fastapi.Response("", 429))
            inside.add_middleware(onced.ASGIMiddleware, **self.options(**options))
            for app in inside, onced.ASGIMiddleware(around, **self.options(**options)):
                self.assertEqual(self.twice(fastapi.testclient.TestClient(app)), (429, 429, 0))
        lookup.assert_not_called()


class Limiter:
    """Refuses every request to an ASGI application."""

    def __init__(self, app, **settings):
        self.app = app
        vars(self).update(settings)

    async def __call__(self, scope, receive, send):
        import fastapi
        await fastapi.Response("", 429)(scope, receive, send)


class RateLimiterBeforeTheFramework(Service):
    def twice_asgi(self, app, path="/charge"):
        import fastapi.testclient
        return self.twice(fastapi.testclient.TestClient(app), path)

    def test_around_fastapi(self):
        import fastapi
        app = onced.ASGIMiddleware(Limiter(fastapi.FastAPI()), **self.options())
        self.assertEqual(self.twice_asgi(app), (429, 429, 0))

    def test_subclass_and_factory(self):
        import fastapi
        options = self.options()

        class Subclass(onced.ASGIMiddleware):
            def __init__(self, app):
                super().__init__(app, **options)

        for middleware, settings in (Subclass, {"key": str}), (lambda app: onced.ASGIMiddleware(app, **options), {}):
            app = fastapi.FastAPI()
            app.add_middleware(Limiter, **settings)
            app.add_middleware(middleware)
            self.assertEqual(self.twice_asgi(app), (429, 429, 0))

    def test_around_flask(self):
        import flask
        from werkzeug import Response, test

        class WSGILimiter(Limiter):
            def __call__(self, environ, start_response):
                return Response("", 429)(environ, start_response)

        app = onced.WSGIMiddleware(WSGILimiter(flask.Flask("shop").wsgi_app), **self.options())
        self.assertEqual(self.twice(test.Client(app)), (429, 429, 0))

    def test_application_without_hooks_stays_unknown(self):
        import fastapi

        async def throttled(scope, receive, send):
            self.charge()
            await fastapi.Response("", 429)(scope, receive, send)

        class Dispatcher(Limiter):
            async def __call__(self, *arguments):
                await self.other(*arguments)

        mounting = fastapi.FastAPI()
        mounting.mount("/shop", throttled)
        for app in throttled, mounting, Dispatcher(fastapi.FastAPI(), other=throttled):
            self.assertEqual(self.twice_asgi(onced.ASGIMiddleware(app, **self.options()), "/shop/charge"), (504, 409, 1))


class DecoratorWithoutWraps(Service):
    def test_function_in_a_closure_keeps_its_identity(self):
        prices = {}

        def priced(function):
            prices[function] = 500
            return lambda *_: function(prices.get(function, 0))

        client = self.flask(priced(lambda cents: f"charged {cents}"))
        self.assertEqual(client.post("/charge", headers=KEY).text, "charged 500")


class InnerCallInAThreadPool(Service):
    def setUp(self):
        super().setUp()
        self.pool = ThreadPoolExecutor(1)
        self.addCleanup(self.pool.shutdown)

    def inner(self):
        onced.MemoryClient().once("receipt", mock.Mock(side_effect=onced.NotExecuted))

    def test_submit(self):
        def view():
            self.charge()
            return "", 429 if self.pool.submit(self.inner).exception() else 201

        self.assertEqual(self.twice(self.flask(view)), (504, 409, 1))
        self.assertIsNone(self.pool.submit(onced.current_operation).result())

    def test_run_in_executor(self):
        import fastapi

        async def view():
            self.charge()
            try:
                await asyncio.get_running_loop().run_in_executor(None, self.inner)
            except onced.NotExecuted:
                return fastapi.Response("", 429)

        self.assertEqual(self.twice(self.fastapi(view)), (504, 409, 1))

"""Tests places in which real frameworks turn an exception into a response. django_project.py has those of Django."""

import functools
import logging
import subprocess
import sys
import unittest

import support
from support import onced

KEY = {"Idempotency-Key": "order-7"}

# A process in which a framework is imported late, or differs from the tested one. Hooks last as long as their process.
CHANGED = """
import importlib.abc, importlib.machinery, logging, sys
from support import onced
logging.basicConfig(stream=sys.stdout, format="log: %(message)s")
framework, *renamed = sys.argv[1:]
runs = []

def get_code(loader, name, original=importlib.machinery.SourceFileLoader.get_code):
    source = loader.get_source(name) if name.startswith(("fastapi", "flask", "starlette")) else ""
    if renamed and renamed[0] in source:
        return compile(source.replace(renamed[0], renamed[0] + "_2"), loader.path, "exec")
    return original(loader, name)

importlib.machinery.SourceFileLoader.get_code = get_code

def respond(how, error, response):
    runs.append(how)
    if how == "raise":
        raise error
    return response(int(how[-3:]), {"Onced-Outcome": "not-executed"} if how.startswith("header") else {})

def flask_app():
    import flask, werkzeug.exceptions
    app = flask.Flask("shop")
    app.post("/<how>")(lambda how: respond(how, werkzeug.exceptions.TooManyRequests(), lambda *rest: ("", *rest)))
    return app

options = {"protect": [onced.Route("POST /{how}", once_per="how")], "account": "shared", "client": onced.MemoryClient()}
if framework == "fastapi":
    import fastapi, fastapi.testclient
    app = fastapi.FastAPI()
    app.post("/{how}")(lambda how: respond(how, fastapi.HTTPException(429), lambda *rest: fastapi.Response("", *rest)))
    client = fastapi.testclient.TestClient(onced.ASGIMiddleware(app, **options))
else:
    import werkzeug.test
    app = (lambda *args: flask_app()(*args)) if framework == "late" else flask_app()
    client = werkzeug.test.Client(onced.WSGIMiddleware(app, **options))
for how in "raise", "429", "header-429", "400", "402", "201":
    statuses = [client.post(f"/{how}", headers={"Idempotency-Key": how}).status_code for _ in range(2)]
    print(how, *statuses, runs.count(how))
"""


def setUpModule():
    support.require("fastapi", "flask")


class Limited(Exception):
    pass


class Service(unittest.TestCase):
    def setUp(self):
        self.charges = 0
        log = logging.Logger("quiet", logging.CRITICAL)
        self.options = {"protect": ["POST /*"], "account": "shared", "client": onced.MemoryClient(log=log)}

    def charge(self, error=None):
        self.charges += 1
        if error:
            raise error

    def check(self, client, path="/charge", want=(504, 409, 1)):
        self.assertEqual((*[client.post(path, headers=KEY).status_code for _ in range(2)], self.charges), want)


class Starlette(Service):
    def serve(self, *routes):
        from starlette.applications import Starlette
        from starlette.testclient import TestClient
        return TestClient(onced.ASGIMiddleware(Starlette(routes=routes), **self.options))

    def serve_route(self, endpoint):
        """Gives the middleware to a single route."""
        from starlette.applications import Starlette
        from starlette.middleware import Middleware
        from starlette.routing import Route
        from starlette.testclient import TestClient
        middleware = [Middleware(onced.ASGIMiddleware, **self.options)]
        return TestClient(Starlette(routes=[Route("/charge", endpoint, methods=["POST"], middleware=middleware)]))

    def test_middleware_of_a_route(self):
        from starlette.exceptions import HTTPException
        self.check(self.serve_route(lambda _: self.charge(HTTPException(429))))

    def test_login_inside_the_middleware_of_a_route(self):
        from starlette.exceptions import HTTPException

        def login_required(function):
            @functools.wraps(function)
            def wrapper(request):
                if "authorization" not in request.headers:
                    raise HTTPException(401)
                return function(request)
            return wrapper

        self.check(self.serve_route(login_required(lambda _: self.charge())), want=(401, 401, 0))

    def test_dispatch_of_a_class(self):
        from starlette.endpoints import HTTPEndpoint
        from starlette.responses import Response
        from starlette.routing import Route

        class Charge(HTTPEndpoint):
            async def dispatch(self):
                try:
                    await super().dispatch()
                except Limited:
                    await Response("", 429)(self.scope, self.receive, self.send)

            def post(_, request):
                self.charge(Limited())

        self.check(self.serve(Route("/charge", Charge)))

    def test_exception_that_the_handler_catches(self):
        from starlette.responses import Response
        from starlette.routing import Route

        async def charge(_):
            try:
                self.charge(Limited())
            except Limited:
                return Response("", 429)

        self.check(self.serve(Route("/charge", charge, methods=["POST"])), want=(429, 429, 2))

    def test_class_of_routes_maps_an_invalid_response(self):
        """The 422 must not let a new key pay the order."""
        import fastapi
        from starlette.routing import Mount

        class Mapping(fastapi.routing.APIRoute):
            def get_route_handler(self):
                async def handle(request, inner=super().get_route_handler()):  # noqa: B008
                    try:
                        return await inner(request)
                    except fastapi.exceptions.ResponseValidationError:
                        return fastapi.Response("", 422)
                return handle

        router = fastapi.APIRouter(route_class=Mapping)
        router.post("/{order}", response_model=int)(lambda: self.charge())
        app = fastapi.FastAPI()
        app.include_router(router)
        self.options["protect"] = [onced.Route("POST /pay/{order}", once_per="order")]
        self.check(self.serve(Mount("/pay", app)), "/pay/7")


class Flask(Service):
    def serve(self, app):
        app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **self.options)
        return app.test_client()

    def test_subclass_that_calls_the_view_itself(self):
        import flask
        from werkzeug.exceptions import TooManyRequests

        class Shop(flask.Flask):
            def dispatch_request(self, *_):
                return self.view_functions[flask.request.endpoint]()

        app = Shop("shop")
        app.post("/charge")(lambda: self.charge(TooManyRequests()))
        self.check(self.serve(app))

    def test_replaced_handle_exception(self):
        import flask
        app = flask.Flask("shop")
        app.post("/charge")(lambda: self.charge() or "")
        app.after_request(lambda _: flask.abort(429))
        app.handle_exception = lambda *args: args[-1].get_response()
        self.check(self.serve(app))

    def test_dispatch_of_a_class(self):
        import flask.views

        class Charge(flask.views.MethodView):
            def dispatch_request(self):
                try:
                    return super().dispatch_request()
                except Limited:
                    return "", 429

            def post(_):
                self.charge(Limited())

        app, blueprint = flask.Flask("shop"), flask.Blueprint("shop", "shop")
        blueprint.add_url_rule("/charge", view_func=Charge.as_view("charge"))
        app.register_blueprint(blueprint)
        self.check(self.serve(app))


class ChangedFrameworks(unittest.TestCase):
    WATCHED = ["raise 504 409 1", "429 429 429 2", "header-429 429 429 2", "400 400 400 1", "402 402 402 1", "201 201 201 1"]
    UNWATCHED = [WATCHED[0], "429 504 409 1", WATCHED[2], "400 504 409 1", *WATCHED[4:]]

    def check(self, arguments, want, warnings):
        lines = subprocess.check_output([sys.executable, "-c", CHANGED, *arguments], cwd=support.TESTS, text=True,
                                        timeout=support.TIMEOUT).splitlines()
        self.assertEqual([line for line in lines if not line.startswith("log:")], want)
        self.assertEqual([line.split("version of ")[1].split()[0] for line in lines if "cannot see" in line], warnings)

    def test_missing_hook(self):
        self.check(["flask", "preprocess_request"], self.UNWATCHED, ["Flask"])
        self.check(["fastapi", "run_endpoint_function"], self.UNWATCHED, ["FastAPI"])

    def test_hook_with_other_arguments(self):
        self.check(["fastapi", "dependant"], self.UNWATCHED, ["FastAPI"])

    def test_import_during_the_first_request(self):
        self.check(["late"], self.WATCHED, [])


if __name__ == "__main__":
    unittest.main()

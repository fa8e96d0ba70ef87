"""Services that use exception handlers, decorators, and authentication. GET /runs returns how many charges ran.

The members "before", "fail", and "after" of an order name an error to raise before, in, or after the handler.
"""

import asyncio
import functools
import inspect
import itertools
import json
import os
import uuid

import apps
import stripe
from apps import onced

PROTECT = ["POST /*"]
runs = []


class DomainError(Exception):
    def __init__(self, status, headers=None):
        self.http_code, self.reply_headers = status, headers


def raise_error(name, http_error):
    """Raises the error for a name such as "stripe-429". http_error returns the framework's own error for a status."""
    if not name:
        return
    kind, _, status = name.partition("-")
    status = int(status)
    if kind == "own":
        raise http_error(status)
    if kind == "stripe":
        raise stripe.StripeError("Stripe refuses the call", http_status=status)
    if kind == "network":
        raise DomainError(status) from ConnectionResetError()
    raise DomainError(status, {"Onced-Outcome": "not-executed"} if kind == "harmless" else None)


def status_of(error):
    return getattr(error, "http_status", None) or error.http_code


def headers_of(error):
    return getattr(error, "reply_headers", None) or {}


def charge(order, http_error):
    runs.append(order)
    raise_error(order.get("fail"), http_error)
    return {"run": len(runs)}


def guard(get_order, http_error):
    """Returns a decorator that can raise an error before or after the function, as login_required does."""

    def decorate(function):
        def wrapper(*args, **kwargs):
            order = get_order(*args, **kwargs)
            if "guard" not in order:
                response = function(*args, **kwargs)
                raise_error(order.get("after"), http_error)
                return response
            raise_error(order["guard"], http_error)

        async def async_wrapper(*args, **kwargs):
            order = await get_order(*args, **kwargs)
            raise_error(order.get("guard"), http_error)
            response = await function(*args, **kwargs)
            raise_error(order.get("after"), http_error)
            return response

        return functools.wraps(function)(async_wrapper if inspect.iscoroutinefunction(function) else wrapper)

    return decorate


async def account(request):
    """Returns the value that the header X-Account names."""
    await asyncio.sleep(0)
    name = request.header("X-Account") or "acme"
    return {"nobody": None, "true": True, "dict": {"id": 7}, "object": object(), "function": request.header,
            "uuid": uuid.UUID(int=7), "number": 7}.get(name, name)


def create_fastapi():
    from typing import Annotated

    from fastapi import BackgroundTasks, Depends, FastAPI, HTTPException, Request
    from fastapi.responses import JSONResponse, StreamingResponse

    def respond_to_error(_request, error):
        return JSONResponse({}, status_of(error), headers_of(error))

    async def pass_on(request, call_next):
        try:
            return await call_next(request)
        except (DomainError, stripe.StripeError) as error:
            return respond_to_error(request, error)

    async def check(request: Request):
        order = await request.json()
        raise_error(order.get("before"), HTTPException)
        yield order
        if "commit" in order:
            raise RuntimeError("the commit fails")

    @guard(lambda request, **_: request.json(), HTTPException)
    async def charge_order(request: Request, order: Annotated[dict, Depends(check)]):
        return JSONResponse(charge(order, HTTPException), order.get("status", 201))

    @guard(lambda request: request.json(), HTTPException)
    async def starlette_charge(request):
        return JSONResponse(charge(await request.json(), HTTPException), 201)

    def create_app(handled=(DomainError, stripe.StripeError)):
        app = FastAPI(exception_handlers=dict.fromkeys(handled, respond_to_error))
        app.middleware("http")(pass_on)
        app.post("/charge")(charge_order)
        return app

    app, loops = create_app(), []

    async def account_on_loop(request):
        loops.append(asyncio.get_running_loop())
        return await account(request)

    app.add_middleware(onced.ASGIMiddleware, protect=PROTECT, account=account_on_loop)
    app.add_route("/starlette/charge", starlette_charge, ["POST"])
    app.mount("/mounted", create_app())
    app.mount("/middleware", create_app(handled=()))
    app.get("/runs")(lambda: len(runs))

    @app.get("/same-loop")
    async def same_loop():
        return set(loops) == {asyncio.get_running_loop()}

    @app.post("/cut-short")
    def cut_short(order: dict):
        def parts():
            yield json.dumps(charge(order, HTTPException))
            raise RuntimeError("the stream fails")

        return StreamingResponse(parts(), 201)

    @app.post("/task")
    @app.post("/task-and-dependency", dependencies=[Depends(check)])
    def task(order: dict, tasks: BackgroundTasks):
        tasks.add_task(apps.pass_gate, order, "cleanup")
        tasks.add_task(raise_error, "own-429", HTTPException)
        return JSONResponse(charge(order, HTTPException), order.get("status", 201))

    return app


def create_flask():
    import flask
    from flask.views import MethodView
    from werkzeug.exceptions import HTTPException

    def http_error(status):
        return type("Error", (HTTPException,), {"code": status})()

    app = flask.Flask("shop")
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, protect=PROTECT, account=account)
    app.get("/runs")(lambda: str(len(runs)))
    guarded = guard(lambda *_: flask.request.json, http_error)
    for kind in DomainError, stripe.StripeError:
        app.register_error_handler(kind, lambda error: ({}, status_of(error), headers_of(error)))

    @app.before_request
    def check():
        raise_error((flask.request.get_json(silent=True) or {}).get("before"), http_error)

    @app.post("/charge")
    @guarded
    def charge_order():
        order = flask.request.json
        response = flask.make_response(charge(order, http_error), order.get("status", 201))
        if "cleanup" in order:
            response.call_on_close(lambda: apps.pass_gate(order, "cleanup") or 1 / 0)
        return response

    class Charge(MethodView):
        @guarded
        def post(self):
            return charge(flask.request.json, http_error), 201

    app.add_url_rule("/class/charge", view_func=Charge.as_view("class"))

    @app.post("/cut-short")
    def cut_short():
        return flask.Response(itertools.chain([json.dumps(charge({}, http_error))], (1 / n for n in [0])), 201)

    return app


def create_uwsgi():
    import flask

    app = flask.Flask("shop")
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, protect=PROTECT, account="shared")
    app.post("/charge/")(lambda: (charge({}, None), 201))
    return app


class MapErrors:
    """Django middleware that turns errors into responses, and that reads forms, as a request log would."""

    def __init__(self, get_response):
        self.get_response = get_response

    def __call__(self, request):
        request.POST.get("amount")
        return self.get_response(request)

    def process_exception(self, _request, error):
        from django.http import JsonResponse
        if isinstance(error, (DomainError, stripe.StripeError)):
            return JsonResponse({}, status=status_of(error), headers=headers_of(error))
        return None


def rest_errors(error, context):
    from rest_framework.views import exception_handler
    return MapErrors(None).process_exception(None, error) or exception_handler(error, context)


def run_once(get_response):
    async def async_account(request):
        return (await request.auser()).pk

    def find_account(request):
        if not request.path.startswith("/private/"):
            return "acme"
        by = request.GET.get("by")
        return async_account(request) if by == "async" else request.user if by == "user" else request.user.pk

    return onced.DjangoMiddleware(get_response, PROTECT, account=find_account, keep_headers=["Set-Cookie"])


def configure_django(*middleware):
    import django
    from django.conf import settings
    from django.core.management import call_command

    settings.configure(
        ALLOWED_HOSTS=["*"], SECRET_KEY="test" * 10, ROOT_URLCONF="plugin_urls", DATA_UPLOAD_MAX_MEMORY_SIZE=100_000,
        INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "rest_framework.authtoken"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ.get("DATABASE", "")}},
        SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware",
                    "django.middleware.csrf.CsrfViewMiddleware",
                    "django.contrib.auth.middleware.AuthenticationMiddleware", f"{__name__}.MapErrors", *middleware],
        REST_FRAMEWORK={"EXCEPTION_HANDLER": f"{__name__}.rest_errors"})
    django.setup()
    if "DATABASE" in os.environ:
        call_command("migrate", verbosity=0)


def create_django_wsgi():
    from django.core.wsgi import get_wsgi_application
    configure_django(f"{__name__}.run_once", "django.middleware.gzip.GZipMiddleware")
    return get_wsgi_application()


def create_django_asgi():
    from django.core.asgi import get_asgi_application
    configure_django()
    return onced.ASGIMiddleware(get_asgi_application(), PROTECT, account=account)


def __getattr__(name):
    """Creates the application that a server imports."""
    if f"create_{name}" not in globals():
        raise AttributeError(name)
    globals()[name] = globals()[f"create_{name}"]()
    return globals()[name]

"""A service with lookups and steps for several frameworks. The directory PROVIDER has a file for each key, with a line
for each effect.

POST /charge has a lookup, and POST /checkout has steps. The first time that an order with {"fault": [POINT, KIND]}
reaches the point, such as "before charge", it raises an exception or kills its process.
"""

import asyncio
import json
import os
import signal
from pathlib import Path

from support import onced

PROVIDER = Path(os.environ["PROVIDER"])
loops = []  # that of the application


def write(name, line):
    with open(PROVIDER / name, "a") as file:
        print(line, file=file)


def reach(order, point):
    marker = PROVIDER / f"{order['id']}.failed"
    if order.get("fault", [None])[0] == point and not marker.exists():
        marker.touch()
        if order["fault"][1] == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        raise ConnectionError("the provider does not respond")


def perform(order, name, key):
    reach(order, f"before {name}")
    write(key, name)
    write(f"{order['id']}.effects", name)
    reach(order, f"after {name}")
    return {"id": key}


def find(question):
    return {"id": question.key} if (PROVIDER / question.key).exists() else onced.NOT_FOUND


def find_response(question):
    write("askers", os.getpid())
    found = find(question)
    return found if found is onced.NOT_FOUND else {"status": 201, "body": {**found, "account": question.account}}


async def find_response_async(question):
    assert loops == [asyncio.get_running_loop()]
    return find_response(question)


def options(path, account, lookup=find_response):
    common = {"protect": [f"POST {path}"], "account": account, "lease": 1,
              "on_unknown": lambda outcome: write(f"{outcome.key}.unknown", outcome.step)}
    if path == "/checkout":
        return {**common, "steps": True}
    return {**common, "lookup": lookup, "lookup_name": PROVIDER.name, "timeout": 3}


def charge(order):
    return perform(order, "charge", onced.current_operation().key)


def steps(order):
    for name in "stock", "charge":
        lookup = {"lookup": find, "timeout": 1} if order.get("lookup") else {}
        yield name, lambda step, name=name: perform(order, name, step.key), lookup


def checkout(order):
    try:
        return [onced.current_operation().step(name, work, **lookup) for name, work, lookup in steps(order)]
    except Exception:
        if not order.get("catch"):
            raise
        return ["caught"]


def create_fastapi():
    import contextlib

    from fastapi import FastAPI

    @contextlib.asynccontextmanager
    async def lifespan(_):
        loops.append(asyncio.get_running_loop())
        yield

    app = FastAPI(lifespan=lifespan)
    for path in "/charge", "/checkout":
        app.add_middleware(onced.ASGIMiddleware, **options(path, lambda r: r.header("X-Account"), find_response_async))

    @app.post("/charge", status_code=201)
    def post_charge(order: dict):
        return charge(order)

    @app.post("/checkout", status_code=201)
    async def post_checkout(order: dict):
        if order.get("catch"):
            return await asyncio.to_thread(checkout, order)
        return [await onced.current_operation().astep(name, work, **lookup) for name, work, lookup in steps(order)]

    return app


def create_flask():
    import flask

    app = flask.Flask("shop")
    for path, handle in ("/charge", charge), ("/checkout", checkout):
        app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **options(path, lambda r: r.header("X-Account")))
        app.post(path, endpoint=path)(lambda handle=handle: (handle(flask.request.json), 201))
    return app


def protect_django(get_response):
    for path in "/charge", "/checkout":
        get_response = onced.DjangoMiddleware(get_response, **options(path, lambda r: r.headers["X-Account"]))
    return get_response


def create_django():
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.http import JsonResponse
    from django.urls import path

    global urlpatterns
    urlpatterns = [path(handle.__name__, lambda r, handle=handle: JsonResponse(handle(json.loads(r.body)), safe=False, status=201))
                   for handle in (charge, checkout)]
    settings.configure(MIDDLEWARE=[f"{__name__}.protect_django"], ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test")
    return get_wsgi_application()


app = globals()["create_" + os.environ["FRAMEWORK"]]()

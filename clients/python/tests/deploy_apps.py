"""Programs for test_deploys. Each runs the operation in NAME, and shuts down in the shortest way that is right."""

import asyncio
import contextlib
import http.client
import os
import signal
import sys
import threading
import time

from support import eventually, onced

NAME = os.environ["NAME"]
POLLING = getattr(onced, "_polling", onced)
POLLING._FIRST_POLL = 0.05


def say(text):
    os.write(1, f"{text}\n".encode())


def work(_):
    """Ends only after the shutdown has begun, and later than a process that does not wait."""
    say("working")
    is_call = onced.current_operation().key == "call"
    eventually(lambda: is_call and NAME == "gunicorn" or not checkout._named.turn)  # gunicorn itself waits for calls.
    time.sleep(0.4 if is_call == NAME.startswith("django") else 0.2)  # Each kind of attempt is the last one somewhere.
    if NAME == "celery":  # Its child always sleeps for a second before it exits.
        time.sleep(1)
    return "done"


def register():
    global checkout
    if "async" in NAME:
        checkout = onced.AsyncClient().operation(
            NAME, lambda operation, _: operation.astep("work", lambda step: asyncio.to_thread(work, step)), timeout=30)
    else:
        checkout = onced.Client().operation(NAME, lambda operation, _: operation.step("work", work), timeout=30)


def call():
    return checkout("call", 1, account=NAME)


async def view(_):
    await (call() if "async" in NAME else asyncio.to_thread(call))


def fastapi():
    from fastapi import FastAPI

    @contextlib.asynccontextmanager
    async def lifespan(_):
        register()
        yield
        await checkout.close()

    app = FastAPI(lifespan=lifespan)
    app.add_route("/", view, ["POST"])
    return app


def django():
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.urls import path

    settings.configure(ROOT_URLCONF=(path("", view),), ALLOWED_HOSTS=["*"])
    django_app = get_asgi_application()

    async def application(scope, receive, send):
        if scope["type"] != "lifespan":
            return await django_app(scope, receive, send)
        await receive()
        register()
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await checkout.close()
        await send({"type": "lifespan.shutdown.complete"})

    return application


def wsgi():
    def app(_, start_response):
        start_response("200 OK", [])
        return [call().encode()]

    register()
    return app


def script():
    register()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        threading.Event().wait()
    finally:
        checkout.close()


def frozen():
    """Freezes inside its charge, with an open connection to the provider."""
    def charge(step):
        provider = http.client.HTTPConnection(os.environ["PROVIDER"])
        provider.connect()
        signal.raise_signal(signal.SIGSTOP)
        if step.signal.is_set():
            raise TimeoutError("the time of the step is over")
        provider.sock.settimeout(step.signal.remaining())
        provider.request("POST", "/charge")

    def pay(operation, _):
        return operation.step("charge", charge, lookup=lambda _: onced.NOT_FOUND)

    operation = onced.Client().operation(NAME, pay, timeout=1, lease=1, resumes=False)
    while True:  # On a busy machine, the time can be over before the charge begins.
        with contextlib.suppress(onced.OncedError):
            return operation("call", 1, account=NAME)


if __name__ == "__main__":
    say("started")
    globals()[NAME]()
elif "celery" in sys.modules:
    register()
    app = sys.modules["celery"].Celery(broker="memory://")

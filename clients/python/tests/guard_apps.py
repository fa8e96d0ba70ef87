"""The same shop with guards for several frameworks. A handler does what the body says. GET /runs returns how many ran."""

import json
import os

import apps
from apps import onced

runs = []


def body_of(request):
    return json.loads(request.body) if hasattr(request, "META") else request.json()


async def labels_of_invoice(request):
    body = body_of(request)
    if body.get("outage"):
        raise ConnectionError("the database is down")
    return {"invoice": body["invoice"], "customer": body.get("customer"), **request.path_params}


ORDER = onced.Guard("order", name="order")
MOUNTED = [onced.Route("POST /{order}/pay", once_per="order"), onced.Route("POST /{order}/capture", once_per=ORDER),
           onced.Route("POST /mounted/{order}/refund", once_per="order")]
OPTIONS = {
    "protect": [
        "POST /orders",
        onced.Route("POST /orders/{order}/pay", once_per="order"),
        onced.Route("POST /orders/<order>/refund", once_per="order"),
        onced.Route("POST /orders/:order/capture", one_at_a_time=ORDER),
        onced.Route("POST /orders/:order/cancel", one_at_a_time=ORDER),
        onced.Route("POST /orders/{order}/gift", once_per=onced.Guard("order", across_accounts=True)),
        onced.Route("POST /orders/{order}/note", labels=labels_of_invoice),
        onced.Route("POST /numbers/{order:int}/pay", once_per="order"),
        onced.Route("POST /shops/{shop}/invoices", labels=labels_of_invoice, once_per="invoice"),
        onced.Route("POST /carts/{cart}", once_per="cart"),
    ],
    "account": lambda request: (request.headers.get if hasattr(request, "META") else request.header)("X-Account") or "acme",
    "optional": True, "max_response": 1000, "mode": os.environ.get("MODE", "protect"),
    "wait": float(os.environ.get("WAIT", 0)),
}


def handle(body):
    """Returns the body, the status, and the headers of the response."""
    runs.append(body)
    apps.pass_gate(body)
    if body.get("fail"):
        raise RuntimeError("the charge fails")
    status, headers = body.get("status", 201), body.get("headers", {})
    if "inner" in body:
        try:
            onced.Client().once(onced.new_key(), lambda: 1, labels={"order": body["inner"]}, once_per=ORDER)
        except onced.OncedError:
            if not body.get("catch"):
                raise
    return "x" * body.get("size", 1), status, headers


def create_fastapi():
    from fastapi import FastAPI, Response

    app = FastAPI()
    app.add_middleware(onced.ASGIMiddleware, **OPTIONS)
    app.add_exception_handler(onced.OncedError, lambda _request, error: Response("", error.status))
    app.get("/runs")(lambda: len(runs))
    app.mount("/mounted", onced.ASGIMiddleware(Response("", 201), MOUNTED, account="shared"))

    @app.post("/{path:path}")
    def post(body: dict):
        return Response(*handle(body))

    return app


def create_flask():
    import flask
    from werkzeug.middleware.dispatcher import DispatcherMiddleware

    app = flask.Flask("shop")
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **OPTIONS)
    app.wsgi_app = DispatcherMiddleware(app.wsgi_app, {"/mounted": onced.WSGIMiddleware(flask.Response("", 201), MOUNTED, account="shared")})
    app.register_error_handler(onced.OncedError, lambda error: ("", error.status))
    app.add_url_rule("/runs", "runs", lambda: str(len(runs)))
    app.add_url_rule("/<path:path>", "post", lambda path: handle(flask.request.get_json()), methods=["POST"])
    return app


def run_once(get_response):
    return onced.DjangoMiddleware(get_response, **OPTIONS)


def create_django():
    import django
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse
    from django.urls import path

    settings.configure(MIDDLEWARE=[f"{__name__}.run_once"], ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test",
                       REST_FRAMEWORK={"UNAUTHENTICATED_USER": None, "DEFAULT_AUTHENTICATION_CLASSES": []})
    django.setup()
    from rest_framework.urlpatterns import format_suffix_patterns
    from rest_framework.views import APIView

    class Post(APIView):
        def post(self, request, **_):
            text, status, headers = handle(request.data)
            return HttpResponse(text, status=status, headers=headers)

        def handle_exception(self, error):
            return HttpResponse(status=error.status) if isinstance(error, onced.OncedError) else super().handle_exception(error)

    global urlpatterns
    urlpatterns = [path("runs", lambda _: HttpResponse(str(len(runs)))),
                   *format_suffix_patterns([path("carts/<slug:cart>", Post.as_view())]), path("<path:path>", Post.as_view())]
    return get_wsgi_application()


def __getattr__(name):
    """Creates the application that a server imports."""
    if name not in ("fastapi", "flask", "django"):
        raise AttributeError(name)
    globals()[name] = globals()["create_" + name]()
    return globals()[name]

"""The shop for Django with REST framework in the tests of pays."""

from typing import Any

import common
import pays
from common import onced
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=[f"{__name__}.pay_once"],
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": [],
        "UNAUTHENTICATED_USER": None,
        "EXCEPTION_HANDLER": f"{__name__}.map_error",
    },
)

# REST framework reads the settings when it is imported.
from rest_framework import exceptions, views  # noqa: E402
from rest_framework.decorators import api_view  # noqa: E402
from rest_framework.response import Response  # noqa: E402

HTTP_ERRORS = {400: exceptions.ValidationError, 429: exceptions.Throttled}


def pay_once(get_response: Any) -> Any:
    for options in pays.routes():
        get_response = onced.DjangoMiddleware(get_response, account=lambda request: request.headers["X-Account"], **options)
    return get_response


def map_error(error: Exception, context: Any) -> Any:
    return Response({}, error.args[0]) if isinstance(error, pays.SaveError) else views.exception_handler(error, context)


@api_view(["POST"])
def job(request: Any, shop: str, order: str) -> Any:
    return Response(*pays.job(request.GET, order))


@api_view(["POST"])
def pay(request: Any, **_: str) -> Any:
    body, status, headers = pays.pay(request.GET, lambda status: HTTP_ERRORS[status]())
    return Response(body, status, headers=headers)


urlpatterns = [
    path("ready", lambda _: JsonResponse({})),
    path("status/<order>", lambda _, order: JsonResponse({"status": pays.lookup(order)})),
    path("job/<shop>/<order>", job),
    path("<route>/<shop>/<order>", pay),
]

if __name__ == "__main__":
    common.run_gunicorn(get_wsgi_application())

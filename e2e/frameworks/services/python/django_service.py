"""The test service for Django with REST framework, on gunicorn."""

import json
from typing import Any

import common
import django
from common import onced
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import include, path

settings.configure(
    ALLOWED_HOSTS=["*"],
    SECRET_KEY=common.JWT_SECRET,
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "rest_framework"],
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
    MIDDLEWARE=[
        "django.middleware.gzip.GZipMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        f"{__name__}.run_once_without_account",
        f"{__name__}.run_once_by_id",
        f"{__name__}.run_once",
    ],
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": ["rest_framework_simplejwt.authentication.JWTStatelessUserAuthentication"],
        "DEFAULT_PERMISSION_CLASSES": ["rest_framework.permissions.IsAuthenticated"],
        "DEFAULT_RENDERER_CLASSES": ["rest_framework.renderers.JSONRenderer"],
        "EXCEPTION_HANDLER": f"{__name__}.pass_on_status",
    },
    SIMPLE_JWT={"USER_ID_CLAIM": "sub"},
)
django.setup()

# REST framework reads the settings when it is imported.
from rest_framework import exceptions, serializers, views  # noqa: E402
from rest_framework.decorators import api_view  # noqa: E402
from rest_framework.response import Response  # noqa: E402


class PaymentRequired(exceptions.APIException):
    status_code = 402


class Order(serializers.Serializer):
    amount = serializers.IntegerField()


PROTECT = ["POST /json", "POST /upload", "POST /charges/json", "POST /refunds/json"]
HTTP_ERRORS = {401: exceptions.AuthenticationFailed, 402: PaymentRequired, 429: exceptions.Throttled}


def account(request: Any) -> Any:
    return common.account_of(request.headers.get("Authorization")) if common.OLD_CLIENT else request.user.pk


def run_once(get_response: Any) -> Any:
    return onced.DjangoMiddleware(get_response, protect=PROTECT, account=account, **common.OPTIONS)


def run_once_without_account(get_response: Any) -> Any:
    return onced.DjangoMiddleware(get_response, protect=["POST /late"], account=common.SHARED, **common.OPTIONS)


async def id_of(request: Any) -> Any:
    if request.content_type == "application/json":
        return common.id_in(json.load(request))
    return common.id_in({name: values if values[1:] else values[0] for name, values in request.POST.lists()})


def run_once_by_id(get_response: Any) -> Any:
    for options in common.by_id(id_of):
        get_response = onced.DjangoMiddleware(get_response, **options)

    def parse_first(request: Any) -> Any:
        if request.path == "/id/parsed":
            request.POST.get("id")
        return get_response(request)

    return parse_first


def pass_on_status(error: Exception, context: Any) -> Any:
    response = views.exception_handler(error, context)
    if response is None and (status := common.stripe_status(error)):
        return Response({"message": str(error)}, status)
    return response


@api_view(["POST"])
def charge(request: Any) -> Any:
    Order(data=request.data).is_valid(raise_exception=True)
    key, then = common.key_of(request.headers), request.query_params.get("then", "")
    charge_id = common.call_provider("charge", key)
    common.raise_if_asked(then, lambda status: HTTP_ERRORS[status]())
    if then == "empty":
        return Response(status=204)
    if then in common.STREAMS:
        return StreamingHttpResponse(common.stream(then, charge_id, key), common.STREAMS[then], 201)
    if then == "return-429":
        return Response({"message": "too many requests"}, 429)
    if then == "decline":
        return Response({"message": "declined"}, 402, headers={"Onced-Outcome": "not-executed"})
    size = len(request.FILES["receipt"].read()) if request.FILES else None
    size = len(request.data["note"]) if "note" in request.data else size
    response = Response(common.receipt(charge_id, size), 201, headers={"X-Charge": charge_id})
    response.set_cookie("last_charge", charge_id)
    if then == "background":
        response._resource_closers.append(lambda: common.failing_task(key))
    return response


mounted = [path("json", charge)]
urlpatterns = [
    path("ready", lambda _: HttpResponse("ready")),
    path("json", charge),
    path("upload", charge),
    path("late", charge),
    *(path(f"id/{kind}", charge) for kind in ("parsed", "unparsed", "optional")),
    path("charges/", include(mounted)),
    path("refunds/", include(mounted)),
]

if __name__ == "__main__":
    common.run_gunicorn(get_wsgi_application())

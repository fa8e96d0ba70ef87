"""The views of the Django services in plugin_apps.py. Django imports them during the first request."""

import json

import apps
from django.contrib.auth import login
from django.contrib.auth.models import User
from django.http import Http404, HttpResponse, JsonResponse
from django.middleware.csrf import get_token
from django.urls import path
from django.views.decorators.csrf import csrf_exempt
from plugin_apps import DomainError, charge, guard, raise_error, runs
from rest_framework import authentication, exceptions, permissions, views, viewsets
from rest_framework.authtoken.models import Token
from rest_framework.response import Response
from rest_framework_simplejwt.authentication import JWTAuthentication
from rest_framework_simplejwt.tokens import AccessToken


def django_error(status):
    return Http404() if status == 404 else DomainError(status)


def rest_error(status):
    return type("Error", (exceptions.APIException,), {"status_code": status})()


@csrf_exempt
@guard(lambda request: json.loads(request.body), django_error)
def plain(request):
    order = json.loads(request.body)
    response = JsonResponse({**charge(order, django_error), "terms": "x" * 500}, status=order.get("status", 201))
    response.set_cookie("a", "1", httponly=True)
    response.set_cookie("b", "2", path="/b")
    if "cleanup" in order:
        response._resource_closers.append(lambda: apps.pass_gate(order, "cleanup") or 1 / 0)
    return response


def upload(request):
    charge({}, None)
    return JsonResponse({"amount": request.POST["amount"], "size": len(request.FILES["receipt"].read())}, status=201)


class Check(permissions.BasePermission):
    def has_permission(self, request, view):
        raise_error(request.data.get("before"), rest_error)
        return True


class Charge(views.APIView):
    authentication_classes = ()
    permission_classes = (Check,)

    @guard(lambda _view, request: request.data, rest_error)
    def post(self, request):
        return Response(charge(request.data, rest_error), request.data.get("status", 201))


class Private(viewsets.ViewSet):
    authentication_classes = (authentication.TokenAuthentication, JWTAuthentication,
                              authentication.SessionAuthentication)
    permission_classes = (permissions.IsAuthenticated,)

    def create(self, request):
        return Response({**charge({}, None), "user": request.user.pk, "files": list(request.FILES)}, 201)


def sign_up(request, name):
    """Creates a user, and returns each kind of credentials."""
    user = User.objects.create(username=name)
    login(request, user)
    return JsonResponse({"id": user.pk, "token": Token.objects.create(user=user).key, "csrf": get_token(request),
                         "jwt": str(AccessToken.for_user(user))})


urlpatterns = [
    path("charge", Charge.as_view()),
    path("plain/charge", plain),
    path("upload", upload),
    path("private/charge", Private.as_view({"post": "create"})),
    path("sign-up/<name>", sign_up),
    path("runs", lambda _: HttpResponse(str(len(runs)))),
]

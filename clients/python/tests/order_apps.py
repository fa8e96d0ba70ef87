"""A shop with pays for Django. Its lookups use the ORM, which stores a payment as a group with the name of its order."""

import asyncio
import os
import threading

import django
from apps import onced
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connections
from django.urls import path

settings.configure(
    MIDDLEWARE=[f"{__name__}.choose_shop", f"{__name__}.run_once"], ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test",
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"], REST_FRAMEWORK={"DEFAULT_AUTHENTICATION_CLASSES": []},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["DATABASE"]}})
django.setup()

from django.contrib.auth.models import Group  # noqa: E402 (These need the settings.)
from rest_framework.decorators import api_view  # noqa: E402
from rest_framework.exceptions import ValidationError  # noqa: E402


def choose_shop(get_response):
    """Changes the connection of the request, as middleware for several tenants does."""
    def call(request):
        connections["default"].shop = "north"
        return get_response(request)
    return call


def status(order):
    assert connections["default"].shop == "north"
    return "paid" if Group.objects.filter(name=order).exists() else "unpaid"


async def status_async(order):
    await asyncio.sleep(0)
    return "paid" if await Group.objects.filter(name=order).aexists() else "unpaid"


def run_once(get_response):
    return onced.DjangoMiddleware(get_response, account="shared", timeout=30, protect=[
        onced.Route("POST /sync/{order}", pays=onced.Pays("order", status, proof=True)),
        onced.Route("POST /async/{id}", pays=onced.Pays(lambda request: request.path_params["id"], status_async, proof=True))])


@api_view(["POST"])
def pay(request, kind, order):
    if request.data.get("card"):
        Group.objects.get_or_create(name=order)
    raise ValidationError("the order is invalid")


urlpatterns = [path("<kind>/<order>", pay)]
migration = threading.Thread(target=call_command, args=["migrate", "--verbosity=0"])  # uvicorn imports in its event loop.
migration.start()
migration.join()
wsgi, asgi = get_wsgi_application(), get_asgi_application()

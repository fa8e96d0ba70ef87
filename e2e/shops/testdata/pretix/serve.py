"""Serves pretix and its static files in one process, with a thread for each request."""

import os

from django.conf import settings
from django.contrib.staticfiles.handlers import StaticFilesHandler
from django.core.servers.basehttp import run
from django.http import HttpRequest, HttpResponseBase
from django.views import static
from pretix.wsgi import application


class Handler(StaticFilesHandler):
    def serve(self, request: HttpRequest) -> HttpResponseBase:
        return static.serve(request, self.file_path(request.path), settings.STATIC_ROOT)


run("127.0.0.1", int(os.environ["PORT"]), Handler(application), threading=True)

"""The middleware for Django."""

from __future__ import annotations

import asyncio
import collections
import copy
import functools
import inspect
import io
import json
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

from ._asgi import _Channel
from ._background import _awaited
from ._declines import _passed_marks
from ._errors import OncedError, _Unprotected, _incomplete_body, _too_large
from ._hooks import _current, _is_rest_framework
from ._keys import _is_nobody
from ._middleware import _Middleware, _running
from ._observe import _Observation
from ._recorder import _Recorder, _Reply
from ._refusals import _own_error
from ._request import Request
from ._responses import _values
from ._transactions import _atomic_database, _refuse_transaction
from ._unmatched import _Passage, _passage_of
from ._wsgi import _request_of_environ
from ._workers import _in_thread


class DjangoMiddleware(_Middleware):
    """Makes the protected requests of a Django project happen once. Add this function to the end of MIDDLEWARE:

        def run_once(get_response):
            return onced.DjangoMiddleware(get_response, ["POST /charge"], account=lambda request: request.user.pk)

    The options are those of ASGIMiddleware, but account, key, labels, and order receive Django's request. For the last
    two, it has path_params.

    If account finds none for a view of REST framework, it is called again with the user that the view's
    authentication classes find. A streamed response is sent when it is complete, unless it is an event stream. With
    ASGI, Django 5 cancels the view if the client disconnects, and the outcome is then unknown.
    """

    _looks_up_in_thread = False  # Other middleware can have chosen a database or a schema for the thread of the request.

    def __init__(self, get_response, protect, *, account=None, **options):
        account = functools.partial(_django_account, account) if callable(account) else account
        super().__init__(get_response, protect, account=account, **options)

    def process_view(self, request, *_):
        request.onced_started = True  # Django has accepted the URL and the CSRF token, and now calls the view.

    def __call__(self, request):
        root = request.path[:len(request.path) - len(request.path_info)]
        found = _request_of_environ(request, request.META, root, request.path_info)
        route = self.route(found, *_without_format(request))
        if route is None:
            passage = _passage_of(self._patterns, found)
            return _pass_django(self.app, passage, request) if passage else self.app(request)
        if getattr(request, "resolver_match", None):  # The middleware decorates the view.
            self.process_view(request)
        if self.observes:
            return _observe_django(self, _Observation(self, route, found))
        _refuse_transaction("DjangoMiddleware", _atomic_database())
        try:
            found.body = self.read_body(request)
            operation = self.begin(route, found, self.admit(found))
        except OncedError as error:
            operation = self.refuse(error, request=found)
        except _Unprotected:
            operation = None
        if operation is None:
            return self.app(request)
        if isinstance(operation, _Reply):
            return self.respond(operation)

        if found.key:
            request.META["HTTP_IDEMPOTENCY_KEY"] = found.key
        recorder = _Recorder(self.max_response, operation)
        with _running(operation):
            response = self.call_view(request)
            self.start(recorder, request, response)
            # Django itself buffers an asynchronous iterator under WSGI, and any other under ASGI.
            can_stream = response.streaming and getattr(response, "is_async", False) == hasattr(request, "scope")
            if can_stream and recorder.has_events() and recorder.outcome(complete=False)[0] == "executed":
                return _DjangoEvents(self, recorder, found).attach(response)
            body = b"" if operation.stopped else b"".join(response)
            recorder.write_all(body)
            reply = self.end(operation, recorder, found)
        if (reply.status, reply.body) != (response.status_code, body):
            replacement = self.respond(reply)
            replacement._resource_closers += response._resource_closers
            return replacement
        if response.streaming:
            response.streaming_content = [body]
        del response["Onced-Outcome"]
        for name, value in reply.headers:
            if name.lower() != "set-cookie":  # The response has its cookies.
                response[name] = value
        return response

    def call_with_body(self, function: Callable, request: Request) -> Any:
        from asgiref.sync import async_to_sync
        if request.route.labeler:
            request.context.path_params = request.path_params
        result = function(request.context)
        result = async_to_sync(_awaited)(result) if inspect.isawaitable(result) else result
        if hasattr(request.context, "_body"):  # The function can have called read.
            request.context._stream = io.BytesIO(request.context._body)
        return result

    def _run_lookup(self, call: Callable[[], Any], limit: float) -> Any:
        from asgiref.sync import async_to_sync
        result = call()
        return async_to_sync(asyncio.wait_for)(_awaited(result), limit) if inspect.isawaitable(result) else result

    def start(self, recorder: _Recorder, request: Any, response: Any) -> None:
        cookies = [("Set-Cookie", cookie.OutputString()) for cookie in response.cookies.values()]
        recorder.start(response.status_code, [*response.items(), *cookies])
        # Django does not call process_view if a function in MIDDLEWARE wraps this object.
        watch = recorder.operation.watch
        watch.has_view = watch.has_view or hasattr(request, "onced_started")
        if 400 <= response.status_code < 500 and not watch.has_view and not watch.unwatched():
            recorder.headers.append(("onced-outcome", "not-executed"))

    def read_body(self, request: Any) -> bytes:
        from django.core.exceptions import RequestDataTooBig
        from django.http.request import RawPostDataException
        length = int(request.META.get("CONTENT_LENGTH") or 0)
        if length > self.max_request:
            raise _too_large(self.max_request)
        try:
            body = request.body
            received = len(body)
        except (RawPostDataException, RequestDataTooBig):  # Django keeps only the parsed form of such uploads.
            if request.content_type != "multipart/form-data" or not (request.POST or request.FILES):
                raise
            body, received = _django_form(request), getattr(request._stream, "_pos", length)
        if received < length:
            raise _incomplete_body()
        return body

    def call_view(self, request: Any) -> Any:
        """Hides Accept-Encoding from the view, because a retry may not accept a compressed response. Middleware that
        comes earlier in the list still compresses each response for its client."""
        accepted = request.META.pop("HTTP_ACCEPT_ENCODING", None)
        vars(request).pop("headers", None)  # a cached copy
        try:
            return self.app(request)
        finally:
            if accepted is not None:
                request.META["HTTP_ACCEPT_ENCODING"] = accepted
                vars(request).pop("headers", None)

    def respond(self, reply):
        from django.http import HttpResponse
        response = HttpResponse(reply.body, status=reply.status)
        del response["Content-Type"]
        cookies = [("Set-Cookie", value) for value in _values(reply.headers, "set-cookie")]
        for name, _ in reply.headers:
            if name.lower() != "set-cookie":
                response[name] = ", ".join(_values(reply.headers, name.lower()))
        if cookies:  # Django has one line for each header, and its cookies do not support all attributes.
            response.items = lambda: [*response.headers.items(), *cookies]
        return response


class _DjangoEvents:
    """Sends the events of a streaming response as they are produced. If the client leaves, the rest is still recorded."""

    def __init__(self, middleware: DjangoMiddleware, recorder: _Recorder, request: Request) -> None:
        self.recorder, self.operation = recorder, recorder.operation
        self.end = functools.partial(middleware.end, self.operation, recorder, request)
        self.log, self.request = middleware.log, request
        self.producer: tuple[_Channel, asyncio.Future] | None = None

    def attach(self, response: Any) -> Any:
        self.recorder.streaming = True
        self.source = response.streaming_content
        if not _passed_marks(self.request, self.recorder.status, self.recorder.headers):
            del response["Onced-Outcome"]
        response["Idempotency-Replayed"] = "false"
        if getattr(response, "is_async", False):
            from asgiref.sync import async_to_sync
            response.streaming_content, drain = self.relay_async(), async_to_sync(self.drain_async)
        else:
            response.streaming_content = parts = self.relay()
            drain = functools.partial(collections.deque, parts, 0)
        # This comes first, because a source that Django has closed ends like a complete one.
        response._resource_closers.insert(0, functools.partial(self.close, drain))
        return response

    def close(self, drain: Callable[[], Any]) -> None:
        try:
            drain()
        except Exception:
            self.log.exception("an event stream failed after its client had left")

    def relay(self) -> Iterator[bytes]:
        with _running(self.operation):
            yield from map(self.recorder.write, self.source)
            rest = self.end().body
        yield rest

    def produce(self) -> tuple[_Channel, asyncio.Future]:
        """Reads the source in a task of its own, because Django cancels that of the request after a disconnect."""
        async def run(channel: _Channel) -> None:
            _current.set(self.operation)
            try:
                async for data in self.source:
                    await channel.put(self.recorder.write(data))
                await channel.put((await _in_thread(self.end)).body)
            except BaseException as error:
                await _in_thread(self.operation.fail, _own_error(self.operation, error))
                raise
            finally:
                channel.queue.put_nowait(None)

        if not self.producer:
            channel = _Channel()
            self.producer = channel, asyncio.ensure_future(run(channel))
        return self.producer

    async def relay_async(self) -> AsyncIterator[bytes]:
        channel, task = self.produce()
        try:
            while (data := await channel.queue.get()) is not None:
                yield data
                channel.sent.set()
        finally:
            channel.disconnect()
        await asyncio.shield(task)

    async def drain_async(self) -> None:
        channel, task = self.produce()
        channel.disconnect()
        await asyncio.shield(task)


def _django_account(function: Callable, found: Request) -> Any:
    """Calls the account function for a request of Django.

    REST framework authenticates in the view, so request.user is still anonymous. Its user only counts if the function
    finds no account otherwise. A request whose account changed with an upgrade would run again.
    """
    from asgiref.sync import async_to_sync
    request = found.context

    def call(request: Any) -> Any:
        account = function(request)
        return async_to_sync(_awaited)(account) if inspect.isawaitable(account) else account

    try:
        account = call(request)
        if not _is_nobody(account):
            return account
    except AttributeError:  # The request has no user, or an anonymous one without the attribute.
        account = None
        if _rest_framework_view(request) is None:
            raise
    view = _rest_framework_view(request)
    if view is None:
        return account
    from rest_framework.exceptions import APIException
    try:
        user = view.initialize_request(view.request, *view.args, **view.kwargs).user  # sets view.request.user
    except APIException:
        return None
    return None if _is_nobody(user) else call(view.request)


def _rest_framework_view(request: Any) -> Any:
    """Returns a view of REST framework for a copy of the request, or None if the URL has no such view."""
    from django.urls import Resolver404, resolve
    try:
        function, args, kwargs = resolve(request.path_info, getattr(request, "urlconf", None))
    except Resolver404:
        return None
    if not _is_rest_framework(function):
        return None
    view = function.cls(**function.initkwargs)
    view.action_map = getattr(function, "actions", {})
    view.setup(copy.copy(request), *args, **kwargs)
    return view


def _without_format(request: Any) -> list[str]:
    """Returns ["/charge"] for /charge.json, if that is the suffix with which REST framework selects a format."""
    path, dot, suffix = request.path_info.rstrip("/").rpartition(".")
    view = _rest_framework_view(request) if dot and request.method not in ("GET", "HEAD") else None
    return [path] if view and view.get_format_suffix(**view.kwargs) == suffix else []


def _django_form(request: Any) -> bytes:
    """Returns a multipart body with the fields and files of a form that Django has parsed."""
    parts = []
    for name, values in request.POST.lists():
        parts += [f"name={json.dumps(name)}\r\n\r\n{value}".encode() for value in values]
    for name, files in request.FILES.lists():
        for file in files:
            head = f"name={json.dumps(name)}; filename={json.dumps(file.name)}\r\nContent-Type: {file.content_type}"
            position = file.tell()
            parts.append(f"{head}\r\n\r\n".encode() + b"".join(file.chunks()))
            file.seek(position)
    start = f"--{request.content_params['boundary']}".encode()
    return b"".join(b"%s\r\nContent-Disposition: form-data; %s\r\n" % (start, part) for part in parts) + start + b"--"


def _pass_django(app: Callable, passage: _Passage, request: Any) -> Any:
    with passage.running():
        response = app(request)
        passage.status = response.status_code
    return response


def _observe_django(middleware: DjangoMiddleware, observation: _Observation) -> Any:
    found = observation.request
    try:
        with observation.identifying():
            observation.check_key()
            found.body = middleware.read_body(found.context)
            observation.admit(middleware.admit(found))
        observation.begin()
    except OncedError as error:
        return middleware.respond(middleware.refuse(error, request=found))
    if not observation.operation:
        return middleware.app(found.context)
    with observation.running():
        response = middleware.app(found.context)
    middleware.start(observation.recorder, found.context, response)
    if response.streaming:
        tap = observation.tap_async if getattr(response, "is_async", False) else observation.tap
        response.streaming_content = tap(response.streaming_content)
        response._resource_closers.append(observation.interrupt)
    else:
        observation.recorder.copy(response.content)
        observation.finish()
    return response

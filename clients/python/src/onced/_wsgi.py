"""The middleware for WSGI, such as Flask."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import io
import itertools
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any

from ._background import _awaited
from ._errors import OncedError, _Unprotected, _incomplete_body, _too_large
from ._middleware import _Middleware, _running
from ._observe import _Observation
from ._operation import Operation
from ._recorder import _Recorder, _Reply, _status_line
from ._request import Request
from ._unmatched import _Passage, _passage_of


class WSGIMiddleware(_Middleware):
    __doc__ = _Middleware.__doc__

    def __call__(self, environ, start_response):
        root, path = (environ.get(name, "").encode("latin-1").decode("utf-8", "replace")
                      for name in ("SCRIPT_NAME", "PATH_INFO"))
        request = _request_of_environ(environ, environ, root, path)
        route = self.route(request)
        if route is None:
            passage = _passage_of(self._patterns, request)
            return _pass_wsgi(self.app, passage, environ, start_response) if passage else self.app(environ, start_response)
        if self.observes:
            return _observe_wsgi(self, _Observation(self, route, request), start_response)
        source = environ.get("wsgi.input")
        try:
            request.body = self.read_body(environ)
            account = self.admit(request)
        except OncedError as error:
            return [self.refuse(error, request=request).start_wsgi(start_response)]
        except _Unprotected:
            environ["wsgi.input"] = io.BytesIO(request.body) if request.body else source
        else:
            cleanup = contextlib.ExitStack()
            return _WSGIResponse(self.protect(route, request, start_response, cleanup, account), cleanup)
        return self.app(environ, start_response)

    def protect(self, route, request, start_response, cleanup, account=None):
        """Handles a protected request. This is a generator, so that it can send a large response in parts."""
        environ = request.context
        operation = self.begin(route, request, account)
        if isinstance(operation, _Reply):
            yield operation.start_wsgi(start_response)
            return

        environ.update({"wsgi.input": io.BytesIO(request.body), "CONTENT_LENGTH": str(len(request.body)),
                        "HTTP_IDEMPOTENCY_KEY": operation.key})
        for name in "HTTP_TRANSFER_ENCODING", "HTTP_ACCEPT_ENCODING":  # A retry may not accept a compressed response.
            environ.pop(name, None)
        recorder = _Recorder(self.max_response, operation)

        def start(status, headers, exc_info=None):
            if exc_info:
                operation.watch.note(exc_info[1])
            recorder.start(int(status[:3]), headers)

        connected = True
        try:
            with _running(operation):
                result = self.app(environ, start)
                if hasattr(result, "close"):
                    cleanup.callback(self.close_response, operation, result)
                for data in itertools.chain(result, [b""]):
                    streaming = recorder.streaming
                    data = recorder.write(data)
                    if recorder.streaming and not streaming:
                        start_response(_status_line(recorder.status), recorder.head(request))
                    if data and connected:
                        try:
                            yield data
                        except GeneratorExit:  # The client has disconnected, but the handler continues.
                            connected = False
                reply = self.end(operation, recorder, request)
        except Exception as error:
            reply = self.refuse_stopped(recorder, request, error)
            if not reply:
                raise
        if connected:
            yield reply.start_wsgi(start_response)

    def find_account(self, request: Request) -> Any:
        return self.call_with_body(self.identify, request)

    def call_with_body(self, function: Callable, request: Request) -> Any:
        request.context["wsgi.input"] = io.BytesIO(request.body)
        result = function(request)
        return asyncio.run(_awaited(result)) if inspect.isawaitable(result) else result

    def _run_lookup(self, call: Callable[[], Any], limit: float) -> Any:
        with _app_context(self.app):
            return super()._run_lookup(call, limit)

    def close_response(self, operation: Operation, result: Any) -> None:
        """Closes the application's response. After an exception, some servers would cut off the client's connection."""
        try:
            with _running(operation):
                result.close()
        except Exception:
            self.log.exception("closing a response failed; the outcome of its operation does not change")

    def read_body(self, environ) -> bytes:
        length = environ.get("CONTENT_LENGTH")
        if not length and not environ.get("wsgi.input_terminated"):
            return b""
        left = min(int(length or self.max_request + 1), self.max_request + 1)
        parts = []
        try:
            while left > 0:
                parts.append(environ["wsgi.input"].read(left))
                left -= len(parts[-1])
                if not parts[-1]:
                    break
        except Exception as error:  # Servers have their own types.
            raise _incomplete_body() from error
        if length and left > 0:
            raise _incomplete_body()
        return b"".join(parts)


def _app_context(app: Any) -> Any:
    """Returns a new context of the Flask application inside app, which can be other middleware, or one without an effect."""
    for _ in range(20):  # An object can refer to itself.
        app = getattr(app, "__self__", app)
        if hasattr(app, "app_context"):
            return app.app_context()
        app = next((getattr(app, name) for name in ("app", "wsgi_app", "application", "__wrapped__") if hasattr(app, name)), None)
    return contextlib.nullcontext()


class _WSGIResponse:
    """The parts of a response, and what has to run after the server has sent them."""

    def __init__(self, parts: Generator[bytes, None, None], cleanup: contextlib.ExitStack) -> None:
        self.parts, self.cleanup = parts, cleanup

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return next(self.parts)

    def close(self) -> None:
        with self.cleanup:
            self.parts.close()


def _request_of_environ(context, environ, root, path) -> Request:
    headers = [(name[5:].replace("_", "-").lower(), value)
               for name, value in environ.items() if name.startswith("HTTP_")]
    repeated: tuple = ()
    if environ.get("CONTENT_TYPE"):
        if "HTTP_CONTENT_TYPE" in environ:  # nginx sets both for uWSGI.
            repeated = (("content-type", environ["CONTENT_TYPE"]),)
        else:
            headers.append(("content-type", environ["CONTENT_TYPE"]))
    raw_path = (environ.get("RAW_URI") or environ.get("REQUEST_URI") or "").partition("?")[0]
    return Request(context, headers, environ["REQUEST_METHOD"], root, path, raw_path, environ.get("QUERY_STRING", ""),
                   repeated=repeated)


class _Rewindable(io.RawIOBase):
    """Reads a stream. After rewind, it returns the same data again, and then the same error or the rest."""

    def __init__(self, stream: Any) -> None:
        self.stream, self.head, self.rewound = stream, io.BytesIO(), False
        self.error: Exception | None = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self.head.read(len(buffer))
        if not data and self.error:
            raise self.error
        if not data:
            try:
                data = self.stream.read(len(buffer))
            except Exception as error:
                self.error = error
                raise
            if not self.rewound:
                self.head.write(data)
        buffer[:len(data)] = data
        return len(data)

    def rewind(self) -> Any:
        """Returns a stream that starts at the beginning."""
        if not self.head.tell() and not self.error:
            return self.stream
        self.head.seek(0)
        self.rewound = True
        return io.BufferedReader(self)


def _pass_wsgi(app: Callable, passage: _Passage, environ: dict, start_response: Callable) -> Iterable[bytes]:
    def start(status: str, *rest: Any, **named: Any) -> Any:
        passage.status = int(status[:3])
        return start_response(status, *rest, **named)

    def parts() -> Generator[bytes, None, None]:
        with passage.running():
            iterator = iter(result)
            first = list(itertools.islice(iterator, 1))
        yield from itertools.chain(first, iterator)

    with passage.running():
        result = app(environ, start)
    if passage.status or passage.is_protected:
        return result
    cleanup = contextlib.ExitStack()  # The application is a generator, and has not run yet.
    if hasattr(result, "close"):
        cleanup.callback(result.close)
    return _WSGIResponse(parts(), cleanup)


def _observe_wsgi(middleware: WSGIMiddleware, observation: _Observation, start_response: Callable) -> Iterable[bytes]:
    request, recorder = observation.request, observation.recorder
    environ = request.context
    source = environ["wsgi.input"] = _Rewindable(environ["wsgi.input"])
    try:
        with observation.identifying():
            observation.check_key()
            if int(environ.get("CONTENT_LENGTH") or 0) > middleware.max_request:
                raise _too_large(middleware.max_request)
            request.body = middleware.read_body(environ)
            observation.admit(middleware.admit(request))
        observation.begin()
    except OncedError as error:
        return [middleware.refuse(error, request=request).start_wsgi(start_response)]
    is_whole = 0 < len(request.body) <= middleware.max_request
    environ["wsgi.input"] = io.BytesIO(request.body) if is_whole else source.rewind()
    if not observation.operation:
        return middleware.app(environ, start_response)

    def start(status: str, headers: list, exc_info: Any = None) -> Callable[[bytes], Any]:
        if exc_info:
            observation.watch.note(exc_info[1])
        if recorder.size:
            observation.interrupt()
        else:
            recorder.start(int(status[:3]), headers)
        write = start_response(status, headers, *([exc_info] if exc_info else []))
        return lambda data: recorder.copy(data) or write(data)

    with observation.running():
        result = middleware.app(environ, start)
    if type(result) in (list, tuple):  # Servers compute the Content-Length of a list with one element.
        return type(result)(observation.tap(result))
    cleanup = contextlib.ExitStack()
    if hasattr(result, "close"):
        cleanup.callback(result.close)
    cleanup.callback(observation.interrupt)
    return _WSGIResponse(observation.tap(result), cleanup)

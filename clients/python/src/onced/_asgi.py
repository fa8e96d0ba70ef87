"""The middleware for ASGI, such as FastAPI and Starlette."""

from __future__ import annotations

import asyncio
import collections
import inspect
import sys
import threading
from collections.abc import Callable, Iterable
from typing import Any

from ._ahead import _begin_async, _end_async
from ._background import _awaited, _join, _outlast, _shared, _threads
from ._callbacks import _loop
from ._errors import OncedError, _Unprotected, _incomplete_body, _too_large
from ._hooks import _current, _watch_route
from ._limits import CALL_TIMEOUT
from ._middleware import _Middleware
from ._observe import _Observation
from ._recorder import _Recorder, _Reply
from ._refusals import _own_error
from ._request import Request
from ._stale import _confirm_in_turn, _is_stale
from ._unmatched import _Passage, _passage_of
from ._workers import _in_thread


class ASGIMiddleware(_Middleware):
    __doc__ = _Middleware.__doc__

    def __init__(self, app, protect, **options):
        creator = sys._getframe(1)
        while creator.f_code.co_name == "__init__" and creator.f_locals.get("self") is self:  # of a subclass
            creator = creator.f_back
        # Starlette creates its middleware during the first event. A server takes an exception there to mean that the
        # application has no lifespan, and starts anyway.
        self.in_starlette = creator.f_code.co_name == "build_middleware_stack"
        self.invalid = None  # what is wrong with the options
        try:
            super().__init__(app, protect, **options)
        except ValueError as error:
            if not self.in_starlette:
                raise
            self.invalid = str(error)
            return
        self.running = set()  # the tasks of protected requests
        self._account_blocks = self.account and not inspect.iscoroutinefunction(self.account)

    async def __call__(self, scope, receive, send):
        if self.invalid:
            if scope["type"] == "lifespan":
                await send({"type": "lifespan.startup.failed", "message": self.invalid})
            raise ValueError(self.invalid)
        if scope["type"] == "lifespan":
            return await self.lifespan(scope, receive, send)
        if scope["type"] != "http":
            return await self.app(scope, receive, send)
        headers = [(name.decode("latin-1").lower(), value.decode("latin-1")) for name, value in scope["headers"]]
        raw_path = (scope.get("raw_path") or b"").decode("latin-1").partition("?")[0]
        root, path = scope.get("root_path", ""), scope["path"]
        path = path[len(root):] if path.startswith(root) else path  # Releases of servers and frameworks differ.
        query = scope.get("query_string", b"").decode("latin-1")
        request = Request(scope, headers, scope["method"], root, path, raw_path, query)
        route = self.route(request)
        if route is None:
            passage = _passage_of(self._patterns, request)
            return await (_pass_asgi(self.app, passage, scope, receive, send) if passage else self.app(scope, receive, send))
        if self.observes:
            return await _observe_asgi(self, _Observation(self, route, request), receive, send)

        body, more = bytearray(), True
        while more and len(body) <= self.max_request:
            message = await receive()
            if message["type"] == "http.disconnect":
                return
            body += message.get("body", b"")
            more = message.get("more_body", False)
        request.body = bytes(body)
        try:
            admitted = await self.admit_async(request)
        except OncedError as error:
            admitted = self.refuse(error, request=request)
        except _Unprotected:
            admitted = _Unprotected
        if admitted is _Unprotected:
            ahead = [{"type": "http.request", "body": request.body, "more_body": False}]
            return await self.app(scope, lambda: _awaited(ahead.pop() if ahead else receive()), send)
        # Other middleware can cancel this task if the client disconnects, so the operation has a task of its own.
        channel = _Channel()
        task = asyncio.ensure_future(self.protect(route, request, channel, admitted))
        self.running.add(task)
        task.add_done_callback(self.running.discard)
        task.add_done_callback(lambda _: channel.queue.put_nowait(None))
        try:
            await channel.forward(send)
        except (Exception, asyncio.CancelledError):
            await _outlast(task)  # A server that shuts down waits only for its own tasks.
            raise
        await task

    async def protect(self, route, request, channel, admitted=None):
        """Handles a protected request, and sends the response to the channel. admitted is its account, or a refusal."""
        threads = []
        if not self.policy.is_plain():
            _loop.set(asyncio.get_running_loop())
        _threads.set(threads)
        try:
            operation = admitted
            if not isinstance(admitted, _Reply):
                operation = await _begin_async(self, route, request, admitted)
            if _is_stale(operation):
                operation = await _confirm_in_turn(self, operation, request)
            if isinstance(operation, _Reply):
                await channel.send_reply(operation)
            else:
                await self.run(operation, request, channel)
        finally:
            if channel.replied:  # After its last request, uvicorn ends the process without waiting for threads.
                await _join(threads)

    async def admit_async(self, request: Request) -> Any:
        """Is like admit. Synchronous functions run in a thread."""
        if request._key_function and self.optional:
            await self.find_key_async(request)
        account = await _awaited(await _in_thread(self.identify, request) if self._account_blocks else self.identify(request))
        if request._key_function:
            name = self.check_account(account) if self.account else None
            if not self.optional:
                await self.find_key_async(request)
            self.pass_if_inside(request, name)
        if labeler := self.labeler_of(request, account):
            found = {}
            with labeler.calling():
                found = labeler.check(labeler.function and await _awaited(await _in_thread(labeler.function, request)))
            request.label_fields = labeler.fields(request, found)
            if labeler.pays:
                _loop.set(asyncio.get_running_loop())
                with labeler.finding_order():
                    order = await _awaited(await _in_thread(labeler.order_function, request))
                self._use_order(request, order)
        return account

    async def find_key_async(self, request: Request) -> None:
        with self.finding_key(request):
            self.use_key(request, await _awaited(await _in_thread(self.key, request)))

    async def run(self, operation, request, channel) -> None:
        """Performs steps 3 to 5, and waits for what the application does after its response."""
        recorder, ended = _Recorder(self.max_response, operation), asyncio.Event()
        finishing = None  # the task of steps 4 and 5, if they start before the application returns
        complete = False  # The application has ended its response.
        is_sent = False  # The client has the response, although it is not stored yet.
        messages = [{"type": "http.request", "body": request.body, "more_body": False}]

        async def receive():
            if messages:
                return messages.pop()
            await ended.wait()  # The handler does not learn that its client has disconnected, so that it continues.
            return {"type": "http.disconnect"}

        async def finish() -> None:
            await channel.send_reply(await _end_async(self, operation, recorder, request))

        async def finish_if_final() -> None:
            nonlocal finishing, is_sent
            if finishing or is_sent or not complete:
                return
            if operation.watch.is_final(recorder.status, recorder.headers):
                finishing = asyncio.ensure_future(finish())
                await asyncio.wait([finishing])
            elif operation.watch.in_background and recorder.outcome()[0] == "executed":
                # FastAPI commits only after the background tasks. The record waits for that, but the client does not.
                is_sent = operation.outlasts_timeout = True
                await channel.send_reply(recorder.reply(request))
                channel.disconnect()

        async def send(message):
            nonlocal complete
            if finishing:
                return
            if message["type"] == "http.response.start":
                recorder.start(message["status"], _decode_headers(message.get("headers", ())))
            elif message["type"] == "http.response.body":
                started = recorder.streaming
                data = recorder.write(message.get("body", b""))
                if recorder.streaming and not started:
                    await channel.put(_start_message(recorder.status, recorder.head(request)))
                if data:
                    await channel.put({"type": "http.response.body", "body": data, "more_body": True})
                if not message.get("more_body") and not complete:
                    complete = True
                    await finish_if_final()
                    ended.set()

        scope = request.context
        # A retry may not accept a compressed response.
        removed = b"idempotency-key", b"accept-encoding"
        scope["headers"] = [header for header in scope["headers"] if header[0].lower() not in removed]
        scope["headers"].append((b"idempotency-key", operation.key.encode()))
        # Some extensions send responses in ways that the recorder does not know.
        scope["extensions"] = {name: value for name, value in (scope.get("extensions") or {}).items()
                               if not name.startswith("http.response.")}
        _current.set(operation)
        operation.watch.before_background = finish_if_final
        _watch_route(scope, operation.watch, self.in_starlette)
        handler = asyncio.ensure_future(self.app(scope, receive, send))
        try:
            await asyncio.wait([handler], timeout=self.timeout)
            await asyncio.wait_for(handler, None if finishing or is_sent else 0)  # The timeout ends with the response.
        except BaseException as error:  # A server that shuts down can cancel the task.
            handler.cancel()
            ended.set()
            own = _own_error(operation, error)
            failure = RuntimeError(own) if is_sent else own  # The NotExecuted of a task must not release the key.
            await (finishing or _in_thread(operation.fail, failure))
            reply = None if finishing else self.refuse_stopped(recorder, request, error)
            if not reply:
                if own is error:
                    raise
                raise own from error
            return await channel.send_reply(reply)
        recorder.cut_short = not ended.is_set()
        await (finishing or finish())

    async def lifespan(self, scope, receive, send):
        """Passes the events of the server on. The server shuts down after the outcomes of all operations are recorded.

        If the application does not support these events, the middleware responds to them.
        """
        supported = False
        for poller in self.pollers:
            poller.open()  # A test can start an application again.
            poller.use()

        async def receive_event():
            nonlocal supported
            supported = True
            message = await receive()
            if message["type"] == "lifespan.shutdown":
                await self.shut_down()
            return message

        async def send_event(message):
            if message["type"] == "lifespan.startup.complete":  # The application can add routes until now.
                self._patterns.check(None)
            await send(message)

        try:
            await self.app(scope, receive_event, send_event)
        except Exception:
            if supported:
                raise
        if not supported:
            for event in "startup", "shutdown":
                await receive_event()
                await send({"type": f"lifespan.{event}.complete"})

    async def shut_down(self) -> None:
        """Ends the operations that are still running after the grace period of the server."""
        self.close()
        if self.running:
            await asyncio.wait(self.running, timeout=CALL_TIMEOUT)
        for task in self.running:
            task.cancel()
        threads = [thread for thread in threading.enumerate() if thread.name == "onced-background"]
        joining = asyncio.ensure_future(_join(threads))
        await asyncio.wait([joining, *self.running], timeout=CALL_TIMEOUT)
        joining.cancel()
        if self.observes:
            await _in_thread(_shared(self.observer).tally.close)


class _Channel:
    """Passes the response of an operation to the task of its client, as long as the client is connected."""

    def __init__(self):
        self.queue, self.sent = asyncio.Queue(), asyncio.Event()
        self.connected, self.replied = True, False

    async def put(self, message):
        if self.connected:
            self.sent.clear()
            self.queue.put_nowait(message)
            await self.sent.wait()

    async def forward(self, send: Callable) -> None:
        """Sends the messages to the client, until the queue contains None."""
        try:
            while (message := await self.queue.get()) is not None:
                await send(message)
                self.sent.set()
        finally:
            self.disconnect()

    def disconnect(self) -> None:
        self.connected = False
        self.sent.set()

    async def send_reply(self, reply: _Reply) -> None:
        for message in _messages_of(reply):
            await self.put(message)
        self.replied = True


def _start_message(status: int, headers: list) -> dict:
    encoded = [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in headers]
    return {"type": "http.response.start", "status": status, "headers": encoded}


def _messages_of(reply: _Reply) -> list[dict]:
    start = [] if reply.streamed else [_start_message(reply.status, reply.all_headers())]
    return [*start, {"type": "http.response.body", "body": reply.body, "more_body": False}]


async def _pass_asgi(app: Callable, passage: _Passage, scope: dict, receive: Callable, send: Callable) -> None:
    async def send_and_note(message: dict) -> None:
        passage.status = message.get("status", passage.status)
        await send(message)

    with passage.running():
        await app(scope, receive, send_and_note)


async def _observe_asgi(middleware: ASGIMiddleware, observation: _Observation, receive: Callable,
                        send: Callable) -> None:
    request, recorder, watch = observation.request, observation.recorder, observation.watch
    ahead: collections.deque = collections.deque()  # the messages that were read ahead, or the error instead
    gone = complete = has_parts = False

    async def read_body() -> bytes:
        body = bytearray()
        while len(body) <= middleware.max_request and (not ahead or ahead[-1].get("more_body")):
            try:
                ahead.append(await receive())
            except Exception as error:
                ahead.append(error)
                raise _incomplete_body() from error
            if ahead[-1]["type"] == "http.disconnect":
                raise _incomplete_body()
            body += ahead[-1].get("body", b"")
        return bytes(body)

    async def receive_again() -> dict:
        nonlocal gone
        message = ahead.popleft() if ahead else await receive()
        if isinstance(message, Exception):
            raise message
        gone = gone or message["type"] == "http.disconnect"
        return message

    async def finish_if_final() -> None:
        if complete and watch.is_final(recorder.status, recorder.headers):
            await _in_thread(observation.finish)

    async def tap(message: dict) -> None:
        nonlocal complete, has_parts
        if message["type"] == "http.response.start":
            message = {**message, "headers": list(message.get("headers", ()))}
            recorder.start(message["status"], _decode_headers(message["headers"]))
        elif message["type"] == "http.response.body" and not complete:
            recorder.copy(message.get("body", b""))
            complete = not message.get("more_body")
            has_parts = has_parts or not complete
            if complete and gone and (has_parts or recorder.status >= 400):  # The handler may have given up.
                observation.interrupt()
            await finish_if_final()
        await send(message)

    try:
        with observation.identifying():
            observation.check_key()
            length = request.header("Content-Length") or ""
            if length.isdecimal() and int(length) > middleware.max_request:
                raise _too_large(middleware.max_request)
            request.body = await read_body()
            observation.admit(await middleware.admit_async(request))
        if observation.checks_order:
            _loop.set(asyncio.get_running_loop())
        await _in_thread(observation.begin)
    except OncedError as error:
        for message in _messages_of(middleware.refuse(error, request=request)):
            await send(message)
        return
    except BaseException:
        observation.end("not-executed")
        raise
    if not observation.operation:
        return await middleware.app(request.context, receive_again, send)
    watch.before_background = watch.before_background or finish_if_final
    _watch_route(request.context, watch, middleware.in_starlette)
    with observation.running():
        await middleware.app(request.context, receive_again, tap)
    recorder.cut_short = not complete
    await _in_thread(observation.finish)


def _decode_headers(headers: Iterable) -> list[tuple[str, str]]:
    return [(bytes(name).decode("latin-1"), bytes(value).decode("latin-1")) for name, value in headers]

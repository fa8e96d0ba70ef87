"""Exceptions that a framework turns into responses."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import socket
import sys
import traceback
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ._errors import NotExecuted, OncedError, _is_guard_refusal
from ._nesting import _current as _current, _Frame
from ._responses import _values

# The errors with which a handler chooses its response.
_HTTP_ERRORS = {"starlette.exceptions.HTTPException", "fastapi.exceptions.RequestValidationError",
                "werkzeug.exceptions.HTTPException", "rest_framework.exceptions.APIException",
                "django.http.response.Http404", "django.core.exceptions.PermissionDenied",
                "ninja.errors.HttpError", "ninja.errors.ValidationError"}
_STATUS_FIELDS = "status", "status_code", "http_status"


class _Watch(_Frame):
    """What has happened inside the framework during an operation. The hooks below report it."""

    def __init__(self) -> None:
        super().__init__()
        self.raised_inner = False  # An error handler would take the error of an inner call for that of the handler.
        self.started: bool | None = None  # whether the handler has started, or None if no hook can tell
        self.code: Any = None  # of a handler whose decorators run before it starts
        self.errors: list[tuple[str, bool, bool, bool]] = []  # (name, started, foreign, remote)
        self.answered: int | None = None  # the status of a complete response of Starlette's router, or 0 before that
        self.may_commit = False  # The response is complete, and FastAPI's dependencies still have code to run.
        self.in_background = False  # A background task has started.
        self.before_background: Callable[[], Awaitable[None]] | None = None  # is awaited before a background task
        self.refusal: OncedError | None = None  # of a guard, if that is how the handler's last call of once has ended
        self.surprises: list[tuple[str, tuple]] = []  # the handler's exceptions other than HTTP errors: (name, statuses)
        self.hooked: set[str] | None = None  # the modules in _HOOKS that had their hooks before the handler
        self.has_view = False  # Django has called a view.
        self.leads_to_hooks: Callable[[], bool] = lambda: False  # whether a hook would report any handler's start

    def prepare(self, /, *_: Any, **__: Any) -> None:
        """Notes that the framework checks the request, and that another hook will report the start of the handler."""
        self.started = bool(self.started)

    def start(self, /, *_: Any, **__: Any) -> None:
        self.started = True

    def enter(self, view: Any, method: str = "") -> None:
        """Notes that the framework calls a view. If the view has decorators, the handler starts after them."""
        view_class = getattr(view, "view_class", view)
        self.code = _report_start(getattr(view_class, method.lower(), None)) or _report_start(view)
        self.started = bool(self.started or not self.code)

    def note(self, error: BaseException) -> None:
        """Notes an exception."""
        if self.is_inner(error):
            self.raised_inner = True
        elif isinstance(error, NotExecuted):
            return
        causes = _causes(error)
        self.last_error = next(filter(_is_guard_refusal, causes), self.last_error)  # Its call can have lost the context.
        frames = (frame for cause in causes for frame, _ in traceback.walk_tb(cause.__traceback__))
        started = self.started is not False or any(frame.f_code is self.code for frame in frames)
        foreign = _HTTP_ERRORS.isdisjoint(f"{kind.__module__}.{kind.__name__}" for kind in type(error).__mro__)
        if _is_guard_refusal(error) and error.retry == "stop":  # Unlike the 409 of a provider, this one is a result.
            foreign = False
        self.errors.append((type(error).__name__, started, foreign, foreign and any(map(_is_failed_call, causes))))
        if started and foreign:
            self.surprises.append((type(error).__name__, tuple(vars(error).get(name) for name in _STATUS_FIELDS)))

    def unwatched(self) -> str | None:
        """Returns the name of a framework that can have handled an exception unseen, or None. Either its hooks do not
        work, or it was imported during the operation, as an application is that loads with its first request."""
        if self.hooked is None:
            return None
        late = [] if self.started is False else [name for module, (name, _) in _HOOKS.items()
                                                 if module not in self.hooked and sys.modules.get(module)]
        return next(iter(_unhookable_frameworks() + late), None)

    def may_miss_error(self) -> bool:
        """Reports whether code without hooks can have turned an exception of the handler into a response."""
        if self.started is not None or self.has_view:
            return False
        return self.answered is not None or not self.leads_to_hooks()  # Starlette's router can mount any application.

    def surprise(self, status: int) -> str | None:
        """Returns the name of an exception that does not mean a decline, although it has become this 4xx, or None."""
        return next((name for name, statuses in self.surprises if status not in (402, *statuses)), None)

    def doubt(self, status: int, releases: bool) -> str | None:
        """Returns the name of an exception because of which a status does not tell the outcome, or None."""
        for name, started, foreign, remote in self.errors:
            if started and (releases or foreign and status == 409) or remote and (started or status != 401):
                return name
        return None

    def is_final(self, status: int, headers: list) -> bool:
        """Reports whether a response that has ended counts, even if the ASGI application raises an exception later.

        Starlette's middleware ends a response that was cut short, or sends an error page, before it raises the cause.
        """
        if status >= 400 and _values(headers, "onced-outcome"):
            return True
        if self.errors or self.may_commit:
            return False
        return status < 400 if self.answered is None else status == self.answered


def _causes(error: BaseException) -> list[BaseException]:
    """Returns an exception and all that led to it."""
    found = [error]
    for known in found:
        found += [cause for cause in (known.__cause__, known.__context__)
                  if cause is not None and not any(cause is other for other in found)]
    return found


def _is_failed_call(error: BaseException) -> bool:
    """Reports whether an exception is from a call to another service that has not given a final result."""
    if isinstance(error, (ConnectionError, TimeoutError, socket.timeout, asyncio.TimeoutError)):
        return True
    fields = vars(error)  # Stripe's errors have http_status. Those of requests and httpx have a response.
    status = fields.get("http_status") or getattr(fields.get("response"), "status_code", None)
    return isinstance(status, int) and (status in (401, 408, 409, 429) or status >= 500)


def _observed(function: Callable, on_call: Callable) -> Callable:
    """Wraps a function. During an operation, on_call first receives the _Watch and the arguments, and an exception of
    the function is noted. At other times, the wrapper only calls the function."""

    def begin(args: tuple, kwargs: dict) -> Callable:
        operation = _current.get()
        if operation is None:
            return lambda error: None
        on_call(operation.watch, *args, **kwargs)
        return operation.watch.note

    def wrapper(*args: Any, **kwargs: Any) -> Any:
        note = begin(args, kwargs)
        try:
            return function(*args, **kwargs)
        except Exception as error:
            note(error)
            raise

    async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
        note = begin(args, kwargs)
        try:
            return await function(*args, **kwargs)
        except Exception as error:
            note(error)
            raise

    observed = functools.wraps(function)(async_wrapper if inspect.iscoroutinefunction(function) else wrapper)
    vars(observed)["onced_wrapper"] = observed  # not True, which another decorator would copy
    return observed


def _report_start(view: Any) -> Any:
    """Makes the function inside the decorators of a view report its start. Returns its code, or None if that fails.

    A decorator such as login_required raises its 401 before the function, but another one can raise an error after it.
    To tell them apart, the innermost decorator gets a wrapper in place of the function in its closure.
    """
    decorator = None
    while hasattr(view, "__wrapped__"):
        decorator, view = view, view.__wrapped__
    if not inspect.isfunction(view) or inspect.isgeneratorfunction(view) or inspect.isasyncgenfunction(view):
        return None
    code, found = view.__code__, False
    for cell in getattr(decorator, "__closure__", None) or ():
        with contextlib.suppress(ValueError):  # The cell is empty.
            if cell.cell_contents is view:
                reporter = _observed(view, _Watch.start)
                vars(reporter)["onced_reports"] = view
                cell.cell_contents = reporter
            if inspect.isfunction(cell.cell_contents) and vars(cell.cell_contents).get("onced_reports") is view:
                found = True
    return code if found else None


def _watch_router(call: Callable, _module: str) -> Callable:
    """Wraps the entry to Starlette's router. Whatever handles an exception inside it either looks up an exception
    handler, or starts the response while it handles the exception."""

    @functools.wraps(call)
    async def wrapper(router: Any, scope: dict, receive: Callable, send: Callable) -> None:
        operation = _current.get()
        if operation is None:
            return await call(router, scope, receive, send)
        watch, status, answered = operation.watch, 0, False
        earlier = sys.exc_info()[1]
        watch.answered = 0
        watch.started = watch.started or None  # until the hook of a route is called, which a mounted application can lack

        async def send_and_watch(message: dict) -> None:
            nonlocal status, answered
            status = message.get("status", status)
            if message["type"] == "http.response.start":
                note()
            if message["type"] == "http.response.body" and not message.get("more_body"):
                watch.answered, answered = status, True
                dependencies = scope.get("fastapi_inner_astack") or scope.get("fastapi_astack")
                watch.may_commit = bool(getattr(dependencies, "_exit_callbacks", None))
            await send(message)

        def note() -> None:
            error = sys.exc_info()[1]
            if error is not None and error is not earlier and not answered:
                watch.note(error)

        _watch_tables(scope, note)
        try:
            await call(router, scope, receive, send_and_watch)
        except Exception:
            note()
            raise

    return wrapper


def _watch_tables(scope: dict, note: Callable[[], None]) -> None:
    """Makes each lookup of an exception handler of Starlette call a function."""
    tables = scope.get("starlette.exception_handlers", ({}, {}))
    scope["starlette.exception_handlers"] = tuple(_WatchedTable(table, note) for table in tables)


def _watch_route(scope: dict, watch: _Watch, in_starlette: bool) -> None:
    """Makes up for the hooks that come before a middleware inside an application, a router, or a single route."""
    if in_starlette:
        watch.prepare()
    if "starlette.exception_handlers" in scope or "router" in scope:
        _watch_tables(scope, lambda: None if watch.answered else _on_error(watch, sys.exc_info()[1]))
    if inspect.isroutine(getattr(scope.get("route"), "endpoint", None)):
        _on_starlette_route(watch, scope["route"], scope)


def _watch_background(call: Callable, _module: str) -> Callable:
    """Wraps a background task of Starlette, so that the response does not wait for it."""

    @functools.wraps(call)
    async def wrapper(task: Any) -> None:
        operation = _current.get()
        if operation is not None and operation.watch.before_background:
            watch = operation.watch
            watch.in_background = True
            watch.may_commit = watch.may_commit and watch.answered < 307  # Only a success depends on the commit.
            await watch.before_background()
        await call(task)

    return wrapper


def _watch_executor(submit: Callable, _module: str) -> Callable:
    """Wraps the submit of a thread pool, which loses the context. A handler must learn of the errors of its inner calls."""

    @functools.wraps(submit)
    def wrapper(pool: Any, function: Callable, /, *args: Any, **kwargs: Any) -> Any:
        operation = _current.get()
        if operation is not None and type(pool) is ThreadPoolExecutor:  # A subclass can pickle the function.
            function = functools.partial(_call_for, operation, function)
        return submit(pool, function, *args, **kwargs)

    return wrapper


def _call_for(operation: Any, function: Callable, /, *args: Any, **kwargs: Any) -> Any:
    token = _current.set(operation)
    try:
        return function(*args, **kwargs)
    finally:
        _current.reset(token)


class _WatchedTable(dict):
    """A dictionary that calls a function at each lookup."""

    def __init__(self, table: dict, on_lookup: Callable[[], None]) -> None:
        super().__init__(table)
        self.on_lookup = on_lookup

    def __contains__(self, key: object) -> bool:
        self.on_lookup()
        return super().__contains__(key)

    def get(self, key: Any, default: Any = None) -> Any:
        self.on_lookup()
        return super().get(key, default)


def _on_starlette_route(watch: _Watch, route: Any, scope: dict, *_: Any) -> None:
    if not hasattr(route, "dependant"):  # FastAPI has its own hooks.
        watch.enter(route.endpoint, scope.get("method", ""))


def _on_fastapi_dependencies(watch: _Watch, *_: Any, dependant: Any, **__: Any) -> None:
    if "fastapi.routing.run_endpoint_function" in _installed:  # Otherwise, nothing would report the start.
        watch.prepare()
        watch.code = getattr(inspect.unwrap(dependant.call), "__code__", None)  # A class of routes can call it directly.


def _on_flask_request(watch: _Watch, app: Any, *_: Any) -> None:
    """A subclass or an extension, such as Flask-RESTful, can have replaced the methods that have hooks."""
    watch.prepare()
    _observe_attribute(app, "dispatch_request", _on_flask_view)
    _observe_attribute(app, "handle_exception", _on_error)


def _on_flask_view(watch: _Watch, *_: Any) -> None:
    flask = sys.modules["flask"]
    if flask.request.routing_exception is None:
        watch.enter(flask.current_app.view_functions.get(flask.request.endpoint), flask.request.method)


def _on_django_view(watch: _Watch, _handler: Any, view: Callable) -> None:
    watch.hooked, watch.has_view = _install_hooks(), True  # Django imports the views during the first request.
    if _is_rest_framework(view) or getattr(view, "__module__", "") == "ninja.operation":
        watch.started = watch.started or None  # until their own hooks are called
    else:
        watch.enter(view)


def _on_django_error(watch: _Watch, *args: Any) -> None:
    if watch.has_view:
        _on_error(watch, *args)


def _on_django_class(watch: _Watch, view: Any, /, request: Any = None, *_: Any, **__: Any) -> None:
    """Wraps the handler of a class-based view, which exists only for this request. Its dispatch can catch errors."""
    method = str(getattr(request, "method", "")).lower()
    if method in view.http_method_names and getattr(view, method, None):
        _observe_handler(view, method)
    handler = getattr(type(view), method, None)
    if getattr(handler, "__module__", "") == "rest_framework.decorators":  # api_view hides the function in a closure.
        for cell in handler.__closure__ or ():
            _report_start(cell.cell_contents)


def _on_rest_framework_view(watch: _Watch, view: Any, /, request: Any, *_: Any, **__: Any) -> None:
    watch.prepare()
    _on_django_class(watch, view, request)
    _observe_attribute(view, "handle_exception", _on_error)


def _on_ninja_view(watch: _Watch, view: Any, *_: Any) -> None:
    watch.prepare()
    for operation in view.operations:
        _observe_handler(operation, "view_func")
        _observe_attribute(operation.api, "on_exception", _on_error)


def _on_error(watch: _Watch, *args: Any, **named: Any) -> None:
    """Notes the exception among the arguments of a function that turns it into a response."""
    for value in (*args, *named.values()):
        if isinstance(value, BaseException):
            watch.note(value)


def _observe_attribute(owner: Any, name: str, on_call: Callable) -> None:
    """Wraps the function that one object has under a name, unless it is already a wrapper from _observed."""
    function = getattr(owner, name)
    if getattr(function, "onced_wrapper", None) is not getattr(function, "__func__", function):
        setattr(owner, name, _observed(function, on_call))


def _observe_handler(owner: Any, name: str) -> None:
    handler = getattr(owner, name)
    _observe_attribute(owner, name, lambda watch, /, *_, **__: watch.enter(handler))


def _is_rest_framework(view: Callable) -> bool:
    return hasattr(getattr(view, "cls", None), "initialize_request")


def _hook(on_call: Callable = lambda *_, **__: None) -> Callable:
    """Returns what wraps a function of a framework. If on_call fails, the framework is not as it was tested."""

    def wrap(function: Callable, module: str) -> Callable:
        def try_call(*args: Any, **kwargs: Any) -> None:
            try:
                on_call(*args, **kwargs)
            except Exception:
                _unhookable.add(module)

        return _observed(function, try_call)

    return wrap


# Exception handlers run inside the middleware, and the public hooks of the frameworks do not report an exception that
# has a handler. So these functions are wrapped when an operation first needs them. For each module that shows that a
# framework is in use, the table has the name of the framework, and what returns the wrapper for each function.
_HOOKS: dict[str, tuple[str, dict[str, Callable]]] = {
    "concurrent.futures": ("Python", {"concurrent.futures.ThreadPoolExecutor.submit": _watch_executor}),
    "starlette.routing": ("Starlette", {
        "starlette.routing.Router.__call__": _watch_router,
        "starlette.routing.Route.handle": _hook(_on_starlette_route),
        "starlette.background.BackgroundTask.__call__": _watch_background}),
    "starlette.applications": ("Starlette", {"starlette.applications.Starlette.__call__": _hook(_Watch.prepare)}),
    "fastapi": ("FastAPI", {
        "fastapi.routing.solve_dependencies": _hook(_on_fastapi_dependencies),
        "fastapi.routing.run_endpoint_function": _hook(lambda watch, dependant, **_: watch.enter(dependant.call)),
        "fastapi.routing.serialize_response": _hook()}),
    "flask": ("Flask", {
        "flask.Flask.preprocess_request": _hook(_on_flask_request),
        "flask.Flask.dispatch_request": _hook(_on_flask_view),
        "flask.Flask.handle_exception": _hook(_on_error)}),
    "flask.views": ("Flask", {"flask.views.MethodView.dispatch_request": _hook()}),
    "django.core.handlers.base": ("Django", {
        "django.core.handlers.base.BaseHandler.get_response": _hook(_Watch.prepare),
        "django.core.handlers.base.BaseHandler.get_response_async": _hook(_Watch.prepare),
        "django.core.handlers.base.BaseHandler.resolve_request": _hook(_Watch.prepare),
        "django.core.handlers.base.BaseHandler.make_view_atomic": _hook(_on_django_view),
        "django.core.handlers.base.BaseHandler.process_exception_by_middleware": _hook(_on_error),
        "django.core.handlers.exception.response_for_exception": _hook(_on_django_error),
        "django.views.View.setup": _hook(_on_django_class)}),
    "rest_framework.views": ("Django REST framework", {
        "rest_framework.views.APIView.initialize_request": _hook(_on_rest_framework_view)}),
    "ninja.errors": ("Django Ninja", {  # A build tool also has the package ninja.
        "ninja.NinjaAPI.on_exception": _hook(_on_error),
        "ninja.operation.PathView._find_operation": _hook(_on_ninja_view)}),
}
_installed: set[str] = set()  # functions
_unhookable: set[str] = set()  # modules in _HOOKS


def _install_hooks() -> set[str]:
    """Installs the hooks for the frameworks that the process has imported, and returns their modules. Installing one
    twice is harmless."""
    modules = {module for module in _HOOKS if _is_imported(module) and _is_imported(module.partition(".")[0])}
    for module in modules:
        for path, wrap in _HOOKS[module][1].items():
            if path not in _installed:
                package, *names, name = path.split(".")
                try:
                    owner = functools.reduce(_member, names, sys.modules[package])
                    setattr(owner, name, wrap(getattr(owner, name), module))
                    _installed.add(path)
                except (AttributeError, TypeError):
                    _unhookable.add(module)
    return modules


def _member(owner: Any, name: str) -> Any:
    """Is like getattr. A module is in sys.modules before it becomes an attribute of its package."""
    return sys.modules.get(f"{owner.__name__}.{name}") or getattr(owner, name)


def _is_imported(name: str) -> bool:
    """Reports whether a module is complete. Another thread can still be importing it."""
    module = sys.modules.get(name)
    return module is not None and not getattr(getattr(module, "__spec__", None), "_initializing", False)


def _unhookable_frameworks() -> list[str]:
    return sorted({_HOOKS[module][0] for module in _unhookable.copy()})

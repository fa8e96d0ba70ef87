"""Prints what the module onced offers, one item on each line: python3 list_python.py URL

URL is the address of a node. It shows which options a method of the client passes on with **options.
"""
import asyncio
import dis
import inspect
import itertools
import sys

import onced

# The documented members of these classes. Their other members are for the rest of the module.
MEMBERS = {
    "ASGIMiddleware": ["__call__"],
    "WSGIMiddleware": ["__call__"],
    "DjangoMiddleware": ["__call__", "process_view"],
    "Operation": ["key", "token", "attempt", "lost"],
    "OncedError": ["code", "detail", "status", "title", "retry", "retry_after", "record"],
}

# A valid value for each option that a method can take without naming it.
OPTIONS = {"scope": "", "account": "ann", "timeout": 60, "lease": 60, "retention": 60, "tombstone": 60, "wait": 0,
           "on_lapse": "retry", "owner": "a", "route": "POST /a"}

keys = (f"key-{i}" for i in itertools.count())


def is_own(value):
    return getattr(value, "__module__", "").split(".")[0] == "onced"


def arguments(name, function, skip=0):
    """Yields the position and the name of each argument of a function, and whether it is optional."""
    yield name + (" is asynchronous" if inspect.iscoroutinefunction(function) else "")
    for i, p in enumerate(list(inspect.signature(function).parameters.values())[skip:], 1):
        if p.name.startswith("_") or p.kind in (p.VAR_POSITIONAL, p.VAR_KEYWORD):
            continue
        yield f"{name}({p.name})"
        if p.kind != p.KEYWORD_ONLY:
            yield f"{name}({p.name}) is argument {i}"
        if p.default is not p.empty:
            yield f"{name}({p.name}) is optional"


def takes_options(function):
    return any(p.kind == p.VAR_KEYWORD for p in inspect.signature(function).parameters.values())


def constructors(cls):
    return [vars(base)["__init__"] for base in cls.__mro__ if is_own(base) and "__init__" in vars(base)]


def constructor_arguments(name, cls):
    """Yields the arguments of a constructor, and those that it passes on to a base class."""
    for depth, init in enumerate(constructors(cls)):
        yield from (item for item in arguments(name, init, skip=1) if depth == 0 or item.endswith(" is optional"))
        if depth > 0:
            yield from (f"{name}({p.name})" for p in inspect.signature(init).parameters.values()
                        if p.default is not p.empty)
        if not takes_options(init):
            break


def members(name, cls):
    attributes = {i.argval for init in constructors(cls) for i in dis.get_instructions(init) if i.opname == "STORE_ATTR"}
    attributes |= set(getattr(cls, "__dataclass_fields__", ()))
    own = {member for base in cls.__mro__ if is_own(base) for member in vars(base)}
    public = own | set(getattr(cls, "__dataclass_fields__", ()))
    for member in MEMBERS.get(name) or [member for member in public if not member.startswith("_")]:
        if member in own or member in attributes:
            yield f"{name}.{member}"
        if inspect.isfunction(getattr(cls, member, None)):
            yield from arguments(f"{name}.{member}", getattr(cls, member), skip=1)


async def call(client, method, options):
    """Calls a method of a client with a new key, which is reserved if the method requires that."""
    key, function = next(keys), getattr(client, method)
    operation = (lambda: asyncio.sleep(0)) if inspect.iscoroutinefunction(function) else (lambda: None)
    args = {"once": [operation], "reserve": []}.get(method)
    if args is None:
        token = onced.Client(sys.argv[1]).reserve(key, account=options.get("account"))["token"]
        args = {"complete": [token, {"status": 200}], "get": []}.get(method, [token])
    result = function(key, *args, **options)
    if inspect.isawaitable(result):
        await result


def client_options(name):
    """Yields the methods of a client that work, and the options that they accept."""
    client = getattr(onced, name)(sys.argv[1])
    for method in ["once", "reserve", "complete", "release", "renew", "get"]:
        for option in [None, *OPTIONS]:
            try:
                asyncio.run(call(client, method, {option: OPTIONS[option]} if option else {}))
            except (AttributeError, TypeError):
                continue
            except onced.OncedError as error:
                if error.code != "invalid_request":
                    raise
                continue
            yield from [f"{name}.{method}({option})", f"{name}.{method}({option}) is optional"] if option else [f"{name}.{method}"]


def items():
    for name in dir(onced):
        value = getattr(onced, name)
        if name in onced.__all__:
            yield f"{name} is in __all__"
        if name.startswith("_") or not is_own(value):
            continue
        yield name
        if inspect.isclass(value):
            yield from (f"{name} is a {base.__name__}" for base in value.__mro__[1:-1] if not base.__name__.startswith("_"))
            yield from members(name, value)
            if name != "Operation":  # Only the module creates operations.
                yield from constructor_arguments(name, value)
        elif inspect.isfunction(value):
            yield from arguments(name, value)
        if name in ("Client", "AsyncClient"):
            yield from client_options(name)


print("\n".join(items()))

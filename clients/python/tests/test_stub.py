"""Compares the stub with onced.py where mypy's stubtest cannot: names, attributes, and options that pass through
**kwargs. e2e/packaging runs stubtest."""

import ast
import inspect
import re
import unittest

from support import TESTS, onced

STUB = ast.parse((TESTS.parent / "onced-stubs" / "__init__.pyi").read_text(encoding="utf-8"))
CLASSES = {node.name: node for node in STUB.body if isinstance(node, ast.ClassDef)}
MIDDLEWARE = "ASGIMiddleware", "WSGIMiddleware", "DjangoMiddleware"
WITH_INTERNAL_MEMBERS = "Operation", "Request", *MIDDLEWARE


def public(names):
    return {name for name in names if not name.startswith("_")}


def declared(body):
    """Returns the names that the statements of a module or a class define."""
    return {node.target.id if isinstance(node, ast.AnnAssign) else node.name for node in body
            if isinstance(node, (ast.AnnAssign, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef))}


def members(name):
    """Returns the members of a class in the stub, with those of its bases."""
    bases = [members(base.id) for base in CLASSES[name].bases if getattr(base, "id", None) in CLASSES]
    return declared(CLASSES[name].body).union(*bases)


def methods():
    """Yields the name and the parameters of each method in the stub, and of each overload."""
    for name, kind in CLASSES.items():
        for node in kind.body:
            if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
                yield f"{name}.{node.name}", node.args


def parameters(*functions):
    return public(name for function in functions for name, parameter in inspect.signature(function).parameters.items()
                  if parameter.kind != parameter.VAR_KEYWORD and name != "self")


def fields_of_reserve():
    api = (TESTS.resolve().parents[2] / "httpapi" / "openapi.yaml").read_text(encoding="utf-8")
    return set(re.findall(r"(?m)^ {8}(\w+):", re.search(r"(?m)^    Reserve:\n((?: {6}.*\n)+)", api)[1]))


def own_options_of_once():
    """Returns the options that once does not pass on to reserve."""
    taken = set()

    class Options(dict):
        def pop(self, name, default):
            taken.add(name)
            return default

    onced._once_policy(onced.MemoryClient(), "", Options(), False)
    return taken


def real_parameters():
    """Returns all that each method with **kwargs accepts."""
    client, target = onced.Client, {"scope", "account", "timeout"}
    of_clients = {
        "once": parameters(client.once) | own_options_of_once() | fields_of_reserve(),
        "operation": parameters(client.operation) | set(onced._NAMED_DEFAULTS),
        "reserve": parameters(client.reserve) | fields_of_reserve(),
        **{name: parameters(getattr(client, name)) | target for name in ("complete", "release", "renew", "get")},
    }
    options = parameters(onced._Middleware.__init__) - {"app"}
    return {**{f"{kind}.{name}": names for kind in ("Client", "AsyncClient") for name, names in of_clients.items()},
            **{f"{kind}.__init__": parameters(getattr(onced, kind).__init__) | options for kind in MIDDLEWARE},
            "AsyncMemoryClient.stage_unknown": parameters(onced.AsyncMemoryClient().stage_unknown)}


@unittest.skipIf(hasattr(onced, "__path__"), "the stub describes the single file")
class Stub(unittest.TestCase):
    def test_has_all_names(self):
        code = ast.parse(inspect.getsource(onced))
        imported = {(node.asname or node.name).partition(".")[0] for statement in code.body
                    if isinstance(statement, (ast.Import, ast.ImportFrom)) for node in statement.names}
        self.assertEqual(public(declared(STUB.body)), public(vars(onced)) - imported)

    def test_has_all_members(self):
        for name in public(CLASSES).difference(WITH_INTERNAL_MEMBERS):
            real = public(dir(getattr(onced, name))) - set(dir(Exception))
            self.assertEqual(real - members(name), set(), name)
        self.assertEqual(public(members("AsyncClient")), public(dir(onced.Client)))

    def test_has_only_attributes_that_exist(self):
        found = [onced.Client(), onced.OncedError("unavailable", ""), onced.Request({}, [], "POST", "", "/", "/", "")]
        onced.MemoryClient().once("key", found.append, steps=True)
        for name, value in zip(["Client", "OncedError", "Request", "Operation"], found, strict=True):
            self.assertEqual({member for member in members(name) if not hasattr(value, member)}, set(), name)

    def test_has_the_real_options(self):
        real = real_parameters()
        for name, arguments in methods():
            if arguments.kwarg or name in real:
                with self.subTest(name):
                    names = {argument.arg for argument in arguments.args[1:] + arguments.kwonlyargs}
                    if arguments.kwarg:  # Its type is Unpack[_Options].
                        names |= members(arguments.kwarg.annotation.slice.id)
                    self.assertEqual(names, real[name])


if __name__ == "__main__":
    unittest.main()

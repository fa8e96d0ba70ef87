"""Tests the single file onced.py, the script that generates it, and the modules that it comes from."""

import ast
import builtins
import importlib.util
import os
import shutil
import subprocess
import symtable
import sys
import tempfile
import unittest
from pathlib import Path

from support import TESTS, TIMEOUT, Node

spec = importlib.util.spec_from_file_location("generate", TESTS.parent / "generate.py")
generate = importlib.util.module_from_spec(spec)
spec.loader.exec_module(generate)

# The other tests import the single file. These also run with the modules.
WITH_MODULES = ["test_results", "test_operations.Vectors.test_in_memory", "test_settling.Steps", "test_settling.Notices",
                *(f"test_frameworks.{name}.test_replay" for name in ("FastAPI", "Flask", "DjangoWSGI")),
                *(f"test_vectors.Vectors.test_{name}" for name in ("keys", "fingerprints", "forms", "pages", "advice"))]

PROGRAM = """
import logging, pickle, sys
import onced

runs = []
client = onced.Client(sys.argv[1])
assert [client.once("order", lambda: runs.append(1) or {"id": 7}) for _ in range(2)] == [{"id": 7}] * 2
assert runs == [1]
assert client.log is logging.getLogger("onced")
assert isinstance(pickle.loads(pickle.dumps(onced.NotExecuted("declined"))), onced.NotExecuted)
print(onced.__file__, onced.DjangoMiddleware.__module__)
"""


def global_names(table):
    """Yields the global names that the code of a symbol table uses."""
    yield from (symbol.get_name() for symbol in table.get_symbols() if symbol.is_referenced() and symbol.is_global())
    for child in table.get_children():
        yield from global_names(child)


class SingleFile(unittest.TestCase):
    def test_is_up_to_date(self):
        self.assertTrue(generate.TARGET.read_text(encoding="utf-8") == generate.generate(),
                        f"onced.py differs from the modules in src/onced; edit those, and run: {generate.COMMAND}")

    def test_works_alone(self):
        node = Node()
        self.addCleanup(node.stop)
        with tempfile.TemporaryDirectory() as directory:
            copy = Path(shutil.copy(generate.TARGET, directory)).resolve()
            Path(directory, "program.py").write_text(PROGRAM)
            # -S hides all installed packages.
            printed = subprocess.check_output([sys.executable, "-E", "-S", "program.py", node.url], cwd=directory,
                                              text=True, timeout=TIMEOUT)
        self.assertEqual(printed, f"{copy} onced\n")

    def test_has_the_syntax_of_the_oldest_python(self):
        ast.parse(generate.TARGET.read_text(encoding="utf-8"), feature_version=(3, 9))

    def test_refuses_modules_that_would_change_their_meaning(self):
        for problem, first, second in [
            ("run is defined by _a.py and by _b.py", "def run(): pass", "run = 1"),
            ("time is defined by the import of time and by the import of datetime",
             "import time", "from datetime import time"),
            ("import each other", "from ._b import b\na = 1", "from ._a import a\nb = 1"),
            ("expected", "a = 1", "from ._a import a as b"),
            ("expected", "a = 1", "from . import _a"),
            ("below its top", "a = 1", "def b():\n    from ._a import a"),
        ]:
            with self.subTest(problem), tempfile.TemporaryDirectory() as directory:
                for name, code in ("__init__", ""), ("_a", first), ("_b", second):
                    Path(directory, f"{name}.py").write_text(f'"""A module."""\n{code}\n')
                self.assertRaisesRegex(ValueError, problem, generate.generate, Path(directory))


class Modules(unittest.TestCase):
    def test_import_what_they_use(self):
        """The single file would hide a missing import."""
        for path in generate.SOURCE.glob("*.py"):
            table = symtable.symtable(path.read_text(encoding="utf-8"), str(path), "exec")
            defined = {symbol.get_name() for symbol in table.get_symbols() if symbol.is_assigned() or symbol.is_imported()}
            missing = {name for name in global_names(table) if not name.startswith("__")} - defined - set(dir(builtins))
            self.assertEqual(missing, set(), path.name)

    def test_export_all_public_names(self):
        modules = [generate.Module(path) for path in generate.SOURCE.glob("_[a-z]*.py")]
        public = {name for module in modules for name in module.names if not name.startswith("_")}
        imports = ast.walk(ast.parse((generate.SOURCE / "__init__.py").read_text(encoding="utf-8")))
        self.assertEqual({node.name for node in imports if isinstance(node, ast.alias)}, public)

    def test_pass_the_tests(self):
        result = subprocess.run([sys.executable, "-m", "unittest", *WITH_MODULES], cwd=TESTS, capture_output=True,
                                text=True, env={**os.environ, "ONCED_PYTHON_MODULES": "1"}, timeout=10 * TIMEOUT)
        self.assertEqual(result.returncode, 0, result.stderr)


if __name__ == "__main__":
    unittest.main()

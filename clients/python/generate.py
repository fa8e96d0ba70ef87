"""Generates onced.py, the single file that people copy and that the package ships, from the modules in src/onced.

    python3 clients/python/generate.py

The modules share one namespace in that file, so each top-level name must be unique, and a module imports names from
the others only with "from ._module import name" at its top. Each module follows those that it imports.
"""

from __future__ import annotations

import ast
import symtable
import sys
import textwrap
from pathlib import Path

SOURCE = Path(__file__).parent / "src" / "onced"
TARGET = Path(__file__).parent / "onced.py"
COMMAND = "python3 clients/python/generate.py"
HEADER = f"""\
# Code generated from the modules in clients/python/src/onced. DO NOT EDIT.
# To change it, edit the modules, and run: {COMMAND}
"""
WIDTH = 120


class Module:
    """A module, divided into its docstring, its imports, and the rest."""

    def __init__(self, path: Path) -> None:
        self.path, text = path, path.read_text(encoding="utf-8")
        tree, lines = ast.parse(text, str(path)), text.splitlines()
        self.doc = ast.get_docstring(tree) or ""
        if not self.doc:
            raise ValueError(f"{path} has no docstring")
        self.needs: list[str] = []  # the other modules that it imports
        self.imports: set[tuple[str, str]] = set()  # (module, name), or ("", module) for a plain import
        end = tree.body[0].end_lineno
        for statement in tree.body[1:]:
            if not self.read_import(statement):
                break
            end = statement.end_lineno
        self.code = "\n".join(lines[end:]).strip("\n")
        for node in ast.walk(ast.parse(self.code)):
            if isinstance(node, ast.ImportFrom) and node.level:
                raise ValueError(f"{path} imports .{node.module} below its top; move the import up")
        symbols = symtable.symtable(self.code, str(path), "exec").get_symbols()
        self.names = [symbol.get_name() for symbol in symbols
                      if symbol.is_assigned() and not symbol.is_comp_iter() or symbol.is_imported()]

    def read_import(self, statement: ast.stmt) -> bool:
        """Notes what a statement imports. Reports whether it is an import."""
        if isinstance(statement, ast.Import):
            self.imports.update(("", ast.unparse(alias)) for alias in statement.names)
        elif isinstance(statement, ast.ImportFrom) and statement.level:
            if not statement.module or any(alias.asname not in (None, alias.name) for alias in statement.names):
                raise ValueError(f'{self.path} has "{ast.unparse(statement)}"; expected "from ._module import name"')
            self.needs.append(statement.module)
        elif isinstance(statement, ast.ImportFrom):
            self.imports.update((statement.module or "", ast.unparse(alias)) for alias in statement.names)
        else:
            return (isinstance(statement, ast.If) and ast.unparse(statement.test) == "TYPE_CHECKING"
                    and all(isinstance(inner, ast.ImportFrom) and inner.level for inner in statement.body))
        return True

    def section(self) -> str:
        """Returns the module as a part of the single file."""
        heading = [f"# {line}".rstrip() for line in ["-" * (WIDTH - 8), *self.doc.splitlines()]]
        gap = "\n\n\n" if self.code.startswith(("def ", "async def ", "class ", "@")) else "\n\n"
        return "\n".join(heading) + gap + self.code


def in_order(modules: dict[str, Module]) -> list[Module]:
    """Returns the modules so that each follows those that it imports."""
    ordered: dict[str, Module] = {}

    def add(name: str, importers: list[str]) -> None:
        if name in importers:
            raise ValueError(f"these modules import each other: {' -> '.join([*importers, name])}")
        if name not in ordered:
            for needed in modules[name].needs:
                add(needed, [*importers, name])
            ordered[name] = modules[name]

    for name in sorted(modules):
        add(name, [])
    return list(ordered.values())


def check_names(modules: list[Module]) -> None:
    """Raises an error if a name has two meanings, because one would replace the other in the single file."""
    meanings: dict[str, str] = {}
    for module in modules:
        found = {name: module.path.name for name in module.names}
        for source, name in module.imports:
            bound = name.rpartition(" as ")[2].partition(".")[0]
            found[bound] = f"the import of {source or name.partition('.')[0]}"
        for name, meaning in found.items():
            if meanings.setdefault(name, meaning) != meaning:
                raise ValueError(f"{name} is defined by {meanings[name]} and by {meaning}; rename one")


def import_lines(modules: list[Module]) -> str:
    imports = {pair for module in modules for pair in module.imports} - {("typing", "TYPE_CHECKING")}
    lines = [f"import {name}" for source, name in sorted(imports) if not source]
    for source in sorted({source for source, _ in imports} - {"", "__future__"}):
        names = ", ".join(sorted(name for other, name in imports if other == source))
        start = f"from {source} import "
        lines.append(start + names if len(start + names) <= WIDTH else textwrap.fill(
            f"{names})", WIDTH, initial_indent=f"{start}(", subsequent_indent=" " * (len(start) + 1)))
    return "\n".join(["from __future__ import annotations", "", *lines])


def generate(source: Path = SOURCE) -> str:
    """Returns the text of the single file."""
    modules = {path.stem: Module(path) for path in source.glob("*.py")}
    package = modules.pop("__init__")
    ordered = in_order(modules)
    check_names([package, *ordered])
    top = f'{HEADER}\n"""{package.doc}\n"""\n\n{import_lines(ordered)}\n\n{package.code}'
    return "\n\n\n".join([top, *(module.section() for module in ordered)]) + "\n"


if __name__ == "__main__":
    try:
        TARGET.write_bytes(generate().encode())
    except ValueError as error:
        sys.exit(f"generating {TARGET.name}: {error}")

"""A snapshot of the public names that the reference page does not list. `INSTA_UPDATE=always` rewrites it."""

import ast
import os
from collections.abc import Iterator
from pathlib import Path

PACKAGE = Path(__file__).parents[1] / "python/weir"
SNAPSHOT = Path(__file__).with_name("names.txt")


def parse(file: str) -> ast.Module:
    return ast.parse((PACKAGE / file).read_text(encoding="utf-8"))


def assigned_names(statements: list[ast.stmt]) -> Iterator[str]:
    for statement in statements:
        if isinstance(statement, ast.Assign):
            yield from map(ast.unparse, statement.targets)


def members(cls: ast.ClassDef) -> Iterator[str]:
    """Yield the attributes, methods and parameters of a class. The reference has the parameters of a wrapped method."""
    yield from assigned_names(cls.body)
    for method in cls.body:
        if not isinstance(method, (ast.FunctionDef, ast.AsyncFunctionDef)):
            continue
        if method.name == "__init__":
            yield from (name.removeprefix("self.") for name in assigned_names(method.body) if name.startswith("self."))
        else:
            yield method.name
            yield from (f"{method.name}({argument.arg})" for argument in method.args.args[1:] + method.args.kwonlyargs)


def aio_names() -> Iterator[str]:
    module = parse("aio.py")
    (exports,) = (ast.literal_eval(node.value) for node in module.body if "__all__" in assigned_names([node]))
    yield from exports
    for node in module.body:
        if isinstance(node, ast.ClassDef) and node.name in exports:
            yield from (f"{node.name}.{member}" for member in members(node) if not member.startswith("_"))


def command_flags() -> Iterator[str]:
    for node in ast.walk(parse("__main__.py")):
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "parser.add_argument":
            yield from map(ast.literal_eval, node.args)


def test_names_match_their_snapshot() -> None:
    names = [f"weir.aio.{name}" for name in aio_names()] + [f"python -m weir {flag}" for flag in command_flags()]
    if os.environ.get("INSTA_UPDATE") == "always":
        SNAPSHOT.write_text("".join(f"{name}\n" for name in sorted(names)), encoding="utf-8")
    expected = SNAPSHOT.read_text(encoding="utf-8").splitlines()
    assert sorted(names) == expected, f"{SNAPSHOT.name} is out of date; rerun with INSTA_UPDATE=always"

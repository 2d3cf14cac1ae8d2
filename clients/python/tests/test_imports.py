"""The public names of the package, and the imports between its modules."""

import ast
import subprocess
import sys
import traceback
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

import weir


def check_acyclic(sources: dict[str, str]) -> None:
    """Raise CycleError if the modules have an import cycle, including under TYPE_CHECKING or inside functions."""

    def imported(node: ast.AST) -> list[str]:
        if isinstance(node, ast.Import):
            return [alias.name for alias in node.names]
        if isinstance(node, ast.ImportFrom):
            parent = f"weir.{node.module or ''}".rstrip(".") if node.level else node.module or ""
            return [name if (name := f"{parent}.{alias.name}") in sources else parent for alias in node.names]
        return []

    graph = {
        module: {name for node in ast.walk(ast.parse(source)) for name in imported(node)}
        for module, source in sources.items()
    }
    TopologicalSorter(graph).prepare()


def test_the_package_has_no_import_cycle() -> None:
    package = Path(weir.__file__).parent
    files = [*package.rglob("*.py"), *package.glob("*.pyi")]
    names = [".".join(file.relative_to(package.parent).with_suffix("").parts) for file in files]
    check_acyclic({name.removesuffix(".__init__"): file.read_text("utf-8") for name, file in zip(names, files)})


@pytest.mark.parametrize(
    "source",
    ["if TYPE_CHECKING:\n from weir.a import A", "def f():\n from weir import a", "from . import a", "import weir.a"],
)
def test_a_cycle_is_detected(source: str) -> None:
    with pytest.raises(CycleError):
        check_acyclic({"weir.a": "from weir.b import B", "weir.b": source})


def test_the_top_level_has_only_the_entry_points() -> None:
    expected = """
        patch_scipy spsolve splu factorized cholesky slogdet solve_batch solve live network pagerank from_networkx
        from_pandapower connect Live Solution Factorization Cholesky Case Edge Input Output Watch WeirError
        SingularMatrix WeirWarning
    """.split()
    assert weir.__all__ == expected
    modules = {"config", "errors", "grids", "server", "types"}
    hooks = {"load_ipython_extension", "unload_ipython_extension"}
    visible = {name for name in vars(weir) if not name.startswith("_")}
    assert visible - {"aio", "jax", "torch"} == {*expected, *modules, *hooks}


def test_a_traceback_has_the_public_name_of_the_exception() -> None:
    with pytest.raises(weir.WeirError) as raised:
        weir.solve([[0]], [1])
    assert traceback.format_exception_only(raised.value)[0].startswith("weir.errors.SolveError: ")
    classes = weir.WeirError.__subclasses__() + weir.errors.ServerError.__subclasses__()
    assert {cls.__module__ for cls in classes} == {"weir.errors"}


def test_aio_is_imported_on_first_use() -> None:
    program = "import sys, weir; assert 'weir.aio' not in sys.modules and weir.aio.solve and not hasattr(weir, 'io')"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_the_http_library_is_not_imported_with_the_package() -> None:
    subprocess.run([sys.executable, "-c", "import sys, weir; assert 'urllib3' not in sys.modules"], check=True)


def test_frameworks_are_not_imported_with_the_package() -> None:
    program = "import sys, weir; assert not {'jax', 'torch', 'weir.jax', 'weir.torch'} & sys.modules.keys()"
    subprocess.run([sys.executable, "-c", program], check=True)

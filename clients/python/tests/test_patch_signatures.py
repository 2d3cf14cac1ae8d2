"""Which functions the patch wraps, and that a wrapper passes for SciPy's function."""

import functools
import inspect
import pickle
import subprocess
import sys
from typing import Any

import pytest
from scipy import sparse
from scipy.sparse import linalg

import weir
from weir._factorization.cache import SCIPY
from weir._patch import direct, wrapper
from weir._patch.patch import REPLACEMENTS

DIRECT = {"spsolve", "spsolve_triangular", "splu", "factorized"}
ITERATIVE = {"cg", "bicgstab", "gmres", "minres", "spilu"}
CODE_ATTRIBUTES = "co_name", "co_varnames", "co_argcount", "co_posonlyargcount", "co_kwonlyargcount"
ATTRIBUTES = "__name__", "__qualname__", "__module__", "__doc__", "__defaults__", "__kwdefaults__", "__annotations__"


def describe(function: Any) -> dict[str, Any]:
    with pytest.raises(TypeError) as wrong_call:
        function(no_such_keyword=1)
    return {
        "type": type(function),
        "signature": inspect.signature(function),
        "own signature": inspect.signature(function, follow_wrapped=False),
        "argspec": inspect.getfullargspec(function),
        "arguments": inspect.getargs(function.__code__),
        "source": inspect.getsource(function),
        "pickle": pickle.dumps(function),
        "error": str(wrong_call.value),
        **{name: getattr(function, name) for name in ATTRIBUTES},
        **{name: getattr(function.__code__, name) for name in CODE_ATTRIBUTES},
    }


@pytest.mark.parametrize("name", REPLACEMENTS)
def test_a_patched_function_looks_like_scipys(name: str) -> None:
    original = getattr(linalg, name)
    expected = describe(original)
    with weir.patch_scipy(iterative=True):
        patched = getattr(linalg, name)
        assert patched is not original
        assert describe(patched) == expected
        assert pickle.loads(pickle.dumps(patched)) is patched


@pytest.mark.parametrize("is_function", [True, False])
def test_a_wrapper_passes_on_every_kind_of_argument(is_function: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    def function(a: Any, /, b: Any = 2, *rest: Any, c: Any = 3, **others: Any) -> Any:
        return a, b, rest, c, others

    monkeypatch.setitem(SCIPY, "cg", function if is_function else functools.partial(function))
    wrapped = wrapper.wrap("cg", lambda _, theirs: theirs())
    assert wrapped(1) == function(1)
    assert wrapped(1, 4, 5, c=6, d=7) == function(1, 4, 5, c=6, d=7)


def test_a_parameter_of_a_later_scipy_is_left_to_it_only_if_it_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    A = sparse.csc_array([[2.0]])
    with weir.patch_scipy(), monkeypatch.context() as context:
        context.setitem(SCIPY, "spsolve", lambda A, b, *, novelty=None: "SciPy")
        spsolve = direct._replacement("spsolve", direct._spsolve)
        assert spsolve(A, [6]) == [3]
        assert spsolve(A, [6], novelty=1) == "SciPy"


@pytest.mark.parametrize(
    ("options", "expected"),
    [([], DIRECT), (["--iterative"], DIRECT | ITERATIVE), (["--report"], set(REPLACEMENTS))],
)
def test_the_command_wraps_only_what_it_replaces_or_reports_on(options: list[str], expected: set[str]) -> None:
    program = (
        "from scipy.sparse import linalg; import weir; from weir._factorization.cache import SCIPY\n"
        "def show(): print(*(name for name in SCIPY if getattr(linalg, name) is not SCIPY[name]))\n"
        "show(); weir.patch_scipy(iterative=True).undo(); show()"
    )
    command = [sys.executable, "-m", "weir", *options, "-c", program]
    result = subprocess.run(command, capture_output=True, text=True, check=True)

    before, after = result.stdout.splitlines()
    assert set(before.split()) == expected
    assert set(after.split()) == expected

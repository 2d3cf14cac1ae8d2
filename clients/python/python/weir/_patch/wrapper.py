"""Wrappers that have the parameters of SciPy's functions.

Programs choose between keywords such as ``tol`` and ``rtol`` by reading ``__code__`` or ``inspect.getfullargspec``.
Those ignore what ``functools.wraps`` records, so each wrapper is compiled with the parameters of its original.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from types import CellType, CodeType, FunctionType
from typing import Any

from weir._factorization.cache import SCIPY
from weir._patch import calls
from weir._patch.report import Key

Handler = Callable[[Key, "functools.partial[Any]"], Any]
"""Returns the result of a patched call, from its site and from SciPy's function with the arguments bound.

An argument is bound by keyword wherever the function allows it, and so is the default of an omitted one.
"""


def wrap(name: str, handler: Handler) -> Callable[..., Any]:
    """Return a function that passes for SciPy's function `name`, and runs `handler` while a patch is active."""
    original = SCIPY[name]

    def dispatch(theirs: functools.partial[Any]) -> Any:
        key = calls.call_site(name)
        return handler(key, theirs) if key else theirs()

    # Another package may have put any callable in the place of SciPy's function.
    model = original if isinstance(original, FunctionType) else lambda *args, **kwargs: None
    variables = {"__name__": __name__, "_dispatch": dispatch, "_bind": functools.partial, "_original": original}
    wrapper = FunctionType(_compile_like(model.__code__), variables, name, model.__defaults__)
    wrapper.__kwdefaults__ = model.__kwdefaults__
    return functools.update_wrapper(wrapper, original)


def _compile_like(model: CodeType) -> CodeType:
    """Return code with the parameters of `model`, which binds them to ``_original`` and calls ``_dispatch``."""
    # A bare function has no defaults, annotations or `__signature__` that would appear in the text of its signature.
    bare = FunctionType(model, {}, closure=tuple(CellType() for _ in model.co_freevars))
    signature = inspect.signature(bare)
    has_variadic = bool(model.co_flags & inspect.CO_VARARGS)
    forms = {
        inspect.Parameter.POSITIONAL_ONLY: "{0}",
        inspect.Parameter.POSITIONAL_OR_KEYWORD: "{0}" if has_variadic else "{0}={0}",
        inspect.Parameter.VAR_POSITIONAL: "*{0}",
        inspect.Parameter.KEYWORD_ONLY: "{0}={0}",
        inspect.Parameter.VAR_KEYWORD: "**{0}",
    }
    arguments = ", ".join(forms[parameter.kind].format(name) for name, parameter in signature.parameters.items())

    source = f"def wrapper{signature}: return _dispatch(_bind(_original, {arguments}))"
    variables: dict[str, Any] = {}
    exec(compile(source, __file__, "exec"), variables)
    code: CodeType = variables["wrapper"].__code__
    return code.replace(co_name=model.co_name, co_varnames=model.co_varnames, co_nlocals=model.co_nlocals)

"""Wrappers that have the parameters of SciPy's functions.

Programs choose between keywords such as ``tol`` and ``rtol`` by reading ``__code__`` or ``inspect.getfullargspec``.
Those ignore what ``functools.wraps`` records, so each wrapper is compiled with the parameters of its original.
For ``def solve(A, b, /, tol=1e-5)``, the generated code is::

    def wrapper(A, b, /, tol): return _dispatch(_bind(_original, A, b, tol=tol))

The defaults are attached to the function afterward.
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
"""Computes the result of a patched call. It receives the call site, and SciPy's function with the arguments bound.

An argument is bound by keyword wherever the function allows it, and so is the default of an omitted one.
"""


def wrap(name: str, handler: Handler) -> Callable[..., Any]:
    """Return a function that passes for SciPy's function `name`, and runs `handler` while a patch is active."""
    original = SCIPY[name]

    def dispatch(scipy_call: functools.partial[Any]) -> Any:
        site = calls.call_site(name)
        return handler(site, scipy_call) if site else scipy_call()

    # Another package may have replaced SciPy's function with a callable that has no code to imitate.
    template = original if isinstance(original, FunctionType) else lambda *args, **kwargs: None

    code = _compile_like(template.__code__)
    wrapper_globals = {"__name__": __name__, "_dispatch": dispatch, "_bind": functools.partial, "_original": original}
    wrapper = FunctionType(code, wrapper_globals, name, template.__defaults__)
    wrapper.__kwdefaults__ = template.__kwdefaults__
    return functools.update_wrapper(wrapper, original)


def _compile_like(template: CodeType) -> CodeType:
    """Return code with the parameters of `template`, which binds them to ``_original`` and calls ``_dispatch``."""
    # A bare function has no defaults, annotations or `__signature__` that would appear in the text of its signature.
    empty_closure = tuple(CellType() for _ in template.co_freevars)
    signature = inspect.signature(FunctionType(template, {}, closure=empty_closure))

    # The arguments that precede `*args` cannot be passed by keyword.
    has_var_positional = bool(template.co_flags & inspect.CO_VARARGS)
    argument_formats = {
        inspect.Parameter.POSITIONAL_ONLY: "{0}",
        inspect.Parameter.POSITIONAL_OR_KEYWORD: "{0}" if has_var_positional else "{0}={0}",
        inspect.Parameter.VAR_POSITIONAL: "*{0}",
        inspect.Parameter.KEYWORD_ONLY: "{0}={0}",
        inspect.Parameter.VAR_KEYWORD: "**{0}",
    }
    parameters = signature.parameters.values()
    arguments = ", ".join(argument_formats[parameter.kind].format(parameter.name) for parameter in parameters)

    source = f"def wrapper{signature}: return _dispatch(_bind(_original, {arguments}))"
    namespace: dict[str, Any] = {}
    exec(compile(source, __file__, "exec"), namespace)
    code: CodeType = namespace["wrapper"].__code__

    # `co_varnames` lists the local variables after the parameters. The wrapper takes over those as well.
    return code.replace(co_name=template.co_name, co_varnames=template.co_varnames, co_nlocals=template.co_nlocals)

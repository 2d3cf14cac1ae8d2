"""The reasons for which a call is left to SciPy, and what the user can try."""

SINGULAR = "singular matrix"
INVALID = "invalid or non-finite input"
INACCURATE = "badly scaled system, or tolerance too tight"
UNSUPPORTED = "unsupported argument"
MEMORY = "not enough memory"
READS_FACTORS = "the program reads L or U"
ITERATIVE = "iterative solver"
OTHER_ITERATIVE = "iterative solver without a replacement"
CALLBACK = "iterative solver with a callback"
OPERATOR = "iterative solver without a sparse matrix"
CHEAPER = "iterating costs less than a factor"
NO_REPLACEMENT = "no replacement"
INTERNAL = "internal error"

HINTS = {
    SINGULAR: "fix one unknown",
    INACCURATE: "scale the rows and unknowns",
    MEMORY: "allow more memory",
    READS_FACTORS: "weir.slogdet, for a determinant",
    ITERATIVE: "--iterative",
    OTHER_ITERATIVE: "call gmres, and use --iterative",
    CALLBACK: "remove the callback, and use --iterative",
    INTERNAL: "report it as a bug",
}


class Declined(Exception):
    """weir leaves a call to SciPy. The argument is the reason."""


def hint_for(reason: str) -> str:
    """Return what to try. A reason may have a detail after a colon."""
    return HINTS.get(reason.partition(":")[0], "nothing")

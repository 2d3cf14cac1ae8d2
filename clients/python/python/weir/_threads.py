"""The number of threads on which the solver runs."""

from __future__ import annotations

from numbers import Integral

from weir import _native
from weir._errors import InvalidOption

MAX_THREADS = 1_024


def get_num_threads() -> int:
    """Return the number of threads that large products and factorizations in this process may use.

    It is the value of :func:`set_num_threads`, or else that of the environment variable ``RAYON_NUM_THREADS`` or
    ``OMP_NUM_THREADS`` at the first solve. Without those, it is the number of cores, or 1 in a forked process. weir
    uses fewer threads if the limits of the process require that. Results do not depend on the number.
    """
    return _native.get_num_threads()


def set_num_threads(count: int | None) -> None:
    """Set the number of threads that large products and factorizations in this process may use.

    Parameters
    ----------
    count : int or None
        From 1 to 1,024. With 1, each call runs on its caller's thread. None restores the default of
        :func:`get_num_threads`.

    Raises
    ------
    InvalidOption
        If `count` is not such an integer.

    Examples
    --------
    >>> import weir
    >>> weir.config.set_num_threads(1)
    >>> weir.config.get_num_threads()
    1
    >>> weir.config.set_num_threads(None)
    """
    is_integer = isinstance(count, Integral) and not isinstance(count, bool)
    if count is not None and not (is_integer and 1 <= count <= MAX_THREADS):
        detail = f"count: expected an integer from 1 to {MAX_THREADS:,}, or None, found {count!r}"
        raise InvalidOption(detail, "invalid_request")
    _native.set_num_threads(int(count or 0))

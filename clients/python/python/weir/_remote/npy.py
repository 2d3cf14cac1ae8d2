"""Request bodies in NumPy's ``.npy`` and ``.npz`` formats."""

from __future__ import annotations

import io
from collections.abc import Mapping
from typing import Any

import numpy as np

from weir._arrays import Array, CompressedMatrix

NPZ = "application/x-npz"


def npy(array: Array) -> bytes:
    """Encode an array with ``numpy.save``."""
    file = io.BytesIO()
    np.save(file, array)
    return file.getvalue()


def sparse_arrays(A: CompressedMatrix) -> dict[str, Array]:
    """Return the arrays that ``scipy.sparse.save_npz`` writes for a CSR or CSC matrix."""
    arrays = {"indices": A.indices, "indptr": A.indptr, "data": A.data}
    return arrays | {"format": np.array(A.format.encode()), "shape": np.array(A.shape)}


def npz(arrays: Mapping[str, Any]) -> bytes:
    """Encode arrays with ``numpy.savez``, as an uncompressed ZIP archive."""
    file = io.BytesIO()
    try:
        np.savez(file, **arrays)
    except ValueError as error:
        # After Ctrl-C, `zipfile` can refuse to close the archive, and its error would replace the KeyboardInterrupt.
        raise (error.__context__ or error) from None
    return file.getvalue()

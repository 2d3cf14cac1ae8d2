"""Zero-copy, in-memory encoders for NumPy's ``.npy`` and ``.npz`` formats.

``numpy.savez`` takes 0.2 ms for an archive of three small arrays; `npz` takes a tenth of that.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Mapping

import numpy as np

from weir._arrays import Array, CompressedMatrix
from weir._remote.http import Buffer

NPZ = "application/x-npz"


MAX_ARCHIVE_BYTES = 0xFFFFFFFF
"""Larger arrays and archives would require ZIP64."""


def npy(array: Array) -> list[Buffer]:
    """Encode an array like ``numpy.save``."""
    array = np.ascontiguousarray(array) if array.ndim else array
    head = f"{{'descr': '{array.dtype.str}', 'fortran_order': False, 'shape': {array.shape}, }}"
    padded = head.ljust(-(len(head) + 11) % 64 + len(head)) + "\n"
    return [
        b"\x93NUMPY\x01\x00" + struct.pack("<H", len(padded)) + padded.encode("latin-1"),
        array.reshape(-1).data.cast("B") if array.size and array.dtype.kind != "S" else array.tobytes(),
    ]


def sparse_arrays(A: CompressedMatrix) -> dict[str, Array]:
    """Return the arrays that ``scipy.sparse.save_npz`` writes for a CSR or CSC matrix."""
    arrays = {"indices": A.indices, "indptr": A.indptr, "data": A.data}
    return arrays | {"format": np.array(A.format.encode()), "shape": np.array(A.shape)}


def npz(arrays: Mapping[str, Array]) -> list[Buffer]:
    """Encode arrays like ``numpy.savez``, as an uncompressed ZIP archive.

    Raises
    ------
    OverflowError
        If the archive would exceed 4 GiB.
    """
    archive: list[Buffer] = []
    directory = b""
    position = 0
    for key, array in arrays.items():
        head, data = npy(array)
        name = f"{key}.npy".encode()
        size = len(head) + len(data)
        if position + size > MAX_ARCHIVE_BYTES - 1024:
            raise OverflowError("A exceeds the 4 GiB that this client can send; use a matrix with fewer nonzeros")

        # Version 2.0, no flags, no compression, 1980-01-01; then the CRC, both sizes and the length of the name.
        common = struct.pack("<5H3I2H", 20, 0, 0, 0, 0x21, zlib.crc32(data, zlib.crc32(head)), size, size, len(name), 0)
        archive += [b"PK\x03\x04" + common + name + head, data]
        directory += b"PK\x01\x02" + struct.pack("<H", 20) + common + struct.pack("<3H2I", 0, 0, 0, 0, position) + name
        position += 30 + len(name) + size

    count = len(arrays)
    archive.append(directory + struct.pack("<4s4H2IH", b"PK\x05\x06", 0, 0, count, count, len(directory), position, 0))
    return archive

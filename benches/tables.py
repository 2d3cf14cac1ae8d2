"""Time in which `weir solve` reads an edge table of a million edges, and one of 100,000.

    WEIR_BIN=target/dist/weir python benches/tables.py

The network is a ring, whose potentials are known. The times are wall time, so the machine must be idle.
"""

import common  # isort: skip

import json
import subprocess
import tempfile
from math import isclose
from pathlib import Path
from statistics import median
from typing import NamedTuple

from common import digits, table

SIZES = 100_000, 1_000_000
ROUNDS = 11
MAX_RATIO = 12


class Dialect(NamedTuple):
    prefix: str
    delimiter: str
    reactance: str
    encoding: str


DIALECTS = {
    "ASCII": Dialect("bus", ",", "0.5", "ascii"),
    "UTF-8": Dialect("Süd ", ",", "0.5", "utf-8"),
    "Windows-1252, decimal commas": Dialect("Süd ", ";", "0,5", "cp1252"),
}


def write_ring(path: Path, dialect: Dialect, edges: int) -> None:
    with path.open("w", encoding=dialect.encoding) as file:
        print("from", "to", "x", "limit", sep=dialect.delimiter, file=file)
        for edge in range(edges):
            ends = f"{dialect.prefix}{edge}", f"{dialect.prefix}{(edge + 1) % edges}"
            print(*ends, dialect.reactance, 100, sep=dialect.delimiter, file=file)


def read_ms(path: Path, dialect: Dialect, edges: int) -> float:
    flags = ["--ground", f"{dialect.prefix}0", "--inject", f"{dialect.prefix}1=1", "--json"]
    report = json.loads(subprocess.run([common.SERVER, "solve", path, *flags], check=True, capture_output=True).stdout)
    potential = report["potentials"][1]["potential"]
    assert report["unknowns"] == edges - 1 and isclose(potential, 0.5 * (1 - 1 / edges)), potential
    return 1e3 * float(report["seconds"]["read"])


def measure(name: str, dialect: Dialect, folder: Path) -> list[str]:
    paths = {edges: folder / f"{edges}.csv" for edges in SIZES}
    for edges, path in paths.items():
        write_ring(path, dialect, edges)

    rounds = [[read_ms(path, dialect, edges) for edges, path in paths.items()] for _ in range(ROUNDS)]
    small, large = map(median, zip(*rounds))
    ratio = large / small
    return [name, digits(small), digits(large), f"{ratio:.1f}" if ratio <= MAX_RATIO else f"**{ratio:.1f}**"]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        rows = [measure(name, dialect, Path(directory)) for name, dialect in DIALECTS.items()]
    print(table(["table", *(f"{edges:,} edges (ms)" for edges in SIZES), "ratio"], rows))

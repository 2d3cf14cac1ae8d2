"""Cholesky factors, the diagonal of the inverse, and gradients in JAX, beside the best alternatives.

    python benches/inverse.py

The benchmark page lists the packages that this needs.
"""

import common  # isort: skip

import argparse
import os

from common import COMPARISON_COLUMNS, comparison, digits, table


def run() -> dict:
    # Otherwise compiling klujax's gradient takes half a minute.
    os.environ["XLA_FLAGS"] = "--xla_disable_hlo_passes=constant_folding"
    from peers import gradients, inversion

    systems = inversion.systems()
    definite = {name: A for name, A in systems.items() if name in inversion.DEFINITE}
    return {
        "cholesky": {
            f"{name}, {task}": result for name, A in definite.items() for task, result in inversion.cholesky(A).items()
        },
        "diagonal": {name: inversion.diagonal(A, name in definite) for name, A in systems.items()},
        "gradients": {name: gradients.compare(*problem) for name, problem in gradients.PROBLEMS.items()},
    }


def markdown(results: dict) -> str:
    def rows(part: str, extra=lambda result: []) -> list[list[str]]:
        return [[name, f"{row['n']:,}", *comparison(row), *extra(row)] for name, row in results[part].items()]

    return "\n\n".join(
        [
            table(["Cholesky factor", "n", *COMPARISON_COLUMNS], rows("cholesky")),
            table(
                ["diagonal of the inverse", "n", *COMPARISON_COLUMNS, "weir / cold `splu`"],
                rows("diagonal", lambda result: [f"{result['weir'] / result['splu']:.1f}"]),
            ),
            table(
                ["value and gradient", "n", *COMPARISON_COLUMNS, "JAX's own (ms)"],
                rows("gradients", lambda result: [digits(result["alternatives"]["JAX"])]),
            ),
        ]
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--store", action="store_true", help="update benches/results.json, for report.py --redraw")
    arguments = parser.parse_args()
    results = run()
    print(markdown(results))
    if arguments.store:
        common.replace_part("inverse", results)

"""PageRank from arrays of links beside SciPy and igraph, and for new seeds beside NetworkX and igraph.

Usage: python benches/pagerank.py
"""

import common  # isort: skip

import argparse

from common import COMPARISON_COLUMNS, comparison, digits, table


def run() -> dict:
    from peers import ranking

    return {
        "arrays": {name: ranking.from_arrays(*generate()) for name, generate in ranking.GRAPHS.items()},
        "seeds": {"preferential attachment": ranking.new_seeds(20_000)},
    }


def markdown(results: dict) -> str:
    def row(name: str, result: dict, peer: str) -> list[str]:
        return [name, f"{result['links']:,}", *comparison(result), digits(result["alternatives"][peer])]

    arrays = [
        [*row(name, result, "igraph"), f"{result['bytes_per_link']:.0f}"] for name, result in results["arrays"].items()
    ]
    seeds = [row(name, result, "NetworkX") for name, result in results["seeds"].items()]
    return "\n\n".join(
        [
            table(["from arrays", "links", *COMPARISON_COLUMNS, "igraph (ms)", "weir's peak bytes per link"], arrays),
            table(["new seeds", "links", *COMPARISON_COLUMNS, "NetworkX (ms)"], seeds),
        ]
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    common.add_store_option(parser)
    arguments = parser.parse_args()
    results = run()
    print(markdown(results))
    if arguments.store:
        common.store("pagerank", results)

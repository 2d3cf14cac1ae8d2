"""Writes the passages of the README that have speed figures. It needs no package, so every test run checks them."""

from statistics import geometric_mean

import example
from common import ROOT, fastest, speedup, table

PATH = ROOT / "README.md"


def ratio(value: float) -> str:
    return f"{value:.0f}×" if value >= 10 else f"{value:#.2g}×".replace(".×", "×")


def mean_and_range(ratios: list[float]) -> str:
    return f"**{ratio(geometric_mean(ratios))}** ({ratio(min(ratios))} to {ratio(max(ratios))})"


def over_scipy(results: list[dict]) -> str:
    timed = [result for result in results if result["alternatives"]["SciPy"]]
    return mean_and_range([result["alternatives"]["SciPy"] / result["weir"] for result in timed])


def speedups(results: dict) -> str:
    programs = [results["programs"][name] for name in results["applications"]]
    comparisons = {"their time in the solver": list(results["applications"].values())}
    matrices = results["matrices"].values()
    labels = {"cold": f"{len(matrices)} real matrices, first solve", "values": "those matrices again, with new values"}
    for task, label in labels.items():
        comparisons[label] = [{key: matrix[key][task] for key in ("weir", "alternatives")} for matrix in matrices]
    rows = [[f"{len(programs)} whole programs, such as pandapower and FiPy", over_scipy(programs), "not measured"]]
    for label, compared in comparisons.items():
        rows.append([label, over_scipy(compared), mean_and_range([*map(speedup, compared)])])
    return table(["speedup: geometric mean (range)", "over SciPy", "over the best alternative"], rows)


def grid(results: dict) -> str:
    outage = results["loop"]["grid/outage"]
    screening = results["what_if"]["case9241pegase"]
    peer, peer_ms = fastest(outage["alternatives"])
    return (
        "On a model of the European power grid, switching a line and reading all of `x` "
        f"takes {outage['weir']:.2g} ms, against {fastest(outage['from_scratch'])[1]:.0f} ms from scratch, "
        f"and {peer_ms:.2g} ms with a handwritten {peer.split()[0]} update. "
        f"A [what-if query](docs/networks/what-if.md) screens all {screening['outages']:,} line outages "
        f"in {screening['weir'] / 1e3:.1f} s, "
        f"against {screening['alternatives']['SciPy rank-one'] / 1e3:.1f} s with rank-one updates in SciPy."
    )


def latencies(results: dict) -> str:
    loads = [results["server"]["loads"][name] for name in ("a tenth", "full load")]
    rows = []
    for name in loads[0]["servers"]:
        side = "client" if name in loads[0]["client"] else "servers"
        measured = [load[side][name] for load in loads]
        label = name.lower() + ("" if side == "client" else ", inside the server only")
        rows.append([label, objectives(measured[0]), *map(latency_cell, measured)])

    rates = [int(load["throughput"]["matrix updates per second"]["offered"]) for load in loads]
    columns = (f"at {rate:,} changed entries/s" for rate in rates)
    return table(["latency as the client sees it", "median; SLA", *columns], rows)


def objectives(row: dict) -> str:
    target, maximum, sla = (" ".join(row[column].split()[:2]) for column in ("target", "maximum", "sla"))
    return f"{target}; {sla.replace(' ', '')} within {maximum}"


def latency_cell(row: dict) -> str:
    is_missed = any(row[column].endswith("MISSED") for column in ("target", "sla"))
    return f"{row['median']}; {row['within'].replace(' ', '')}" + (", **missed**" if is_missed else "")


def sections(results: dict) -> dict[str, str]:
    return {
        "example": example.markdown(results["example"]),
        "speedups": speedups(results),
        "grid": grid(results),
        "latencies": latencies(results),
    }

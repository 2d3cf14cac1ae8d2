"""Writes the passages of the README that have speed figures. It needs no package, so every test run checks them."""

from statistics import geometric_mean

from common import ROOT, fastest, speedup, table

PATH = ROOT / "README.md"
# The load test's row that counts edited entries, and the entries that one update edits.
MATRIX_UPDATES = "matrix updates per second"
ENTRIES_PER_UPDATE = 10


def ratio(value: float) -> str:
    return f"{value:.0f}×" if value >= 10 else f"{value:#.2g}×".replace(".×", "×")


def mean_and_range(ratios: list[float]) -> str:
    return f"**{ratio(geometric_mean(ratios))}** ({ratio(min(ratios))} to {ratio(max(ratios))})"


def over_scipy(results: list[dict]) -> str:
    timed = [result for result in results if result["alternatives"]["SciPy"]]
    return mean_and_range([result["alternatives"]["SciPy"] / result["weir"] for result in timed])


def speedups(results: dict) -> str:
    programs = [results["programs"][name] for name in results["applications"]]
    comparisons = {"only their solver calls": list(results["applications"].values())}
    matrices = results["matrices"].values()
    labels = {"cold": f"{len(matrices)} real matrices, first solve", "values": "those matrices again, with new values"}
    for task, label in labels.items():
        comparisons[label] = [{key: matrix[key][task] for key in ("weir", "alternatives")} for matrix in matrices]
    rows = [[f"{len(programs)} whole programs, such as pandapower and FiPy", over_scipy(programs), "not measured"]]
    for label, compared in comparisons.items():
        rows.append([label, over_scipy(compared), mean_and_range([*map(speedup, compared)])])
    return table(["speedup: geometric mean (range)", "over SciPy", "over the best alternative"], rows)


LOCAL_TASKS = [
    ("heat-10k/local", "heat equation, short step", "10,000", "one entry"),
    ("heat-1m/local", "heat equation, short step", "1,000,000", "one entry"),
    ("grid/1-of-b", "European power grid", "9,240", "all of `x`"),
    ("poisson2d-1m/1-of-b", "2D Poisson", "1,000,000", "all of `x`"),
]


def milliseconds(value: float) -> str:
    return f"{value:,.0f} ms" if value >= 10 else f"{value:#.2g} ms"


def best(times: dict[str, float | None]) -> str:
    name, ms = fastest(times)
    return f"{milliseconds(ms)} ({name.removeprefix('cold ')})"


def updates(results: dict) -> str:
    rows = []
    for task, *description in LOCAL_TASKS:
        result = results["loop"][task]
        times = [milliseconds(result["weir"]), best(result["alternatives"]), best(result["from_scratch"])]
        rows.append([*description, *times])
    return table(["matrix", "n", "read", "weir", "alternative with reuse", "from scratch"], rows)


def latencies(results: dict) -> str:
    loads = [results["server"]["loads"][name] for name in ("a quarter", "full load")]
    rows = []
    for name in loads[0]["servers"]:
        side = "client" if name in loads[0]["client"] else "servers"
        measured = [load[side].get(name) for load in loads]
        label = name.lower() + ("" if side == "client" else ", inside the server only")
        rows.append([label, objectives(measured[0]), *map(latency_cell, measured)])

    rates = [int(load["throughput"][MATRIX_UPDATES]["offered"]) for load in loads]
    columns = (f"at {rate // ENTRIES_PER_UPDATE:,} updates/s" for rate in rates)
    latency_table = table(["latency as the client sees it", "target: median; SLA; maximum", *columns], rows)
    return f"{latency_table}\n\n{throughput(loads[-1])}"


def objectives(row: dict) -> str:
    target, maximum, sla = (" ".join(row[column].split()[:2]) for column in ("target", "maximum", "sla"))
    return f"{target}; {sla.replace(' ', '')}; {maximum}"


def judged(figure: str, verdict: str) -> str:
    if verdict.endswith("MISSED"):
        return f"**{figure}, missed**"
    return f"{figure} (too few samples)" if verdict.endswith("not enough samples") else figure


def latency_cell(row: dict | None) -> str:
    if not row:
        return "**none completed, missed**"
    figures = {"target": row["median"], "sla": row["within"].replace(" ", ""), "maximum": row["slowest"]}
    return "; ".join(judged(figure, row[objective]) for objective, figure in figures.items())


def throughput_label(name: str) -> str:
    if name == MATRIX_UPDATES:
        return "edited entries of `A` per second (the specification's matrix updates)"
    return name


def throughput(load: dict) -> str:
    figures = []
    for name, row in load["throughput"].items():
        figure = f"{throughput_label(name)} {row['achieved']:,} (target {row['target']:,})"
        if name == MATRIX_UPDATES:
            figure += f", in {row['achieved'] / ENTRIES_PER_UPDATE:,.0f} updates per second"
        figures.append(judged(figure, "met" if row["met"] else "MISSED"))
    *offered, bandwidth = figures
    return f"The higher load offers the throughput targets. Achieved: {'; '.join(offered)}. Separately: {bandwidth}."


def sections(results: dict) -> dict[str, str]:
    return {"updates": updates(results), "latencies": latencies(results), "speedups": speedups(results)}

"""Runs the server benchmarks `load` on four nodes, `storm` and `overhead`, and condenses their output into tables.

An update is one request or line. In the load test it edits 10 entries of A, each of which the specification
counts as a matrix update.
"""

import argparse
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import common
from common import ORIGINAL_ENVIRONMENT, digits, table
from readme import ENTRIES_PER_UPDATE, MATRIX_UPDATES, throughput_label

Json = dict[str, Any]

COMMAND = "cargo bench --profile dist --bench server --"
DURATION = "--ramp-up 20 --seconds 30"
SCALES = {"a quarter": 0.25, "half": 0.5, "full load": 1}
STORMS = {"all of `x`": "", "100 entries": "--follow 100"}
STORM_RATE = 50_000
UPDATES = "Cost propagation"
LATENCY_COLUMNS = "count", "median", "p99", "slowest", "target", "maximum", "within", "sla"
MICROSECONDS = {"ns": 1e-3, "µs": 1, "ms": 1e3, "s": 1e6}
DURATION_PATTERN = r"([\d.]+)([nµm]?s)\b"
# Requests that are in flight at the end keep an achieved rate below the offered one.
RATE_TOLERANCE = 0.99


# Running


@contextmanager
def started(command: str, arguments: str) -> Iterator[tuple[int, Iterator[str]]]:
    """Starts a server benchmark, and yields its process ID and its lines of output. The caller must read them all."""
    print(f"running {arguments}", file=sys.stderr)
    words = shlex.split(f"{command} {arguments}")
    with subprocess.Popen(words, env=ORIGINAL_ENVIRONMENT, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        yield process.pid, process.stdout
    if process.returncode != 0:
        raise SystemExit(f"`{shlex.join(words)}` failed with exit code {process.returncode}")


def output(command: str, arguments: str) -> str:
    with started(command, arguments) as (_, lines):
        return "".join(lines)


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--server-bench", default=COMMAND, metavar="COMMAND", help="default: %(default)s")
    common.add_store_option(parser)


def run(command: str = COMMAND) -> Json:
    loads = {name: parse(output(command, f"load --nodes 4 {DURATION} --scale {SCALES[name]}")) for name in SCALES}
    storm = f"storm dominant-1m --rate {STORM_RATE}"
    return {
        "sync_us": [load["sync_us"] for load in loads.values()],
        "loads": loads,
        "storms": {name: parse_storm(output(command, f"{storm} {flags}")) for name, flags in STORMS.items()},
        "overhead": list(parse_cpu_times(output(command, "overhead")).items()),
    }


# Parsing


def find(pattern: str, text: str) -> re.Match[str]:
    match = re.search(pattern, text)
    if not match:
        raise ValueError(f"expected a match of `{pattern}` in this output:\n{text}")
    return match


def parse_sync_time(text: str) -> float:
    """Returns the median time of a sync of the disk, in µs."""
    number, unit = find(f"sync of the disk: median {DURATION_PATTERN}", text).groups()
    return float(number) * MICROSECONDS[unit]


def parse_cpu_times(text: str) -> dict[str, int]:
    """Returns the CPU time of each kind of request, in µs."""
    return {name: int(time) for name, time in re.findall(r"(\S.*): (\d+) µs each", text)}


def parse_latencies(report: str) -> Json:
    """Reads the table of `weir report`, whose columns are at least two spaces apart."""
    rows = (re.split(r"\s{2,}", line.strip()) for line in report.splitlines())
    return {row[0]: dict(zip(LATENCY_COLUMNS, row[1:])) for row in rows if len(row) == len(LATENCY_COLUMNS) + 1}


def parse(text: str) -> Json:
    """Reads the output of the benchmark `load`: its totals, then the latencies of the servers and of the client."""
    totals, servers, client = text.split("Latencies measured by")
    totals = totals.replace("no response", "0")
    throughput = re.findall(r"^\| (.+) \| (\d+) \| (\S+) \| (\d+) \| (yes|no) \|$", totals, re.MULTILINE)
    requests = re.findall(r"(\d+) completed, (\d+) rejected, (\d+) unfinished", totals)
    return {
        "sync_us": parse_sync_time(totals),
        "throughput": {
            name: {"target": int(target), "offered": offered, "achieved": int(achieved), "met": met == "yes"}
            for name, target, offered, achieved, met in throughput
        },
        "failed": sum(int(rejected) + int(unfinished) for _, rejected, unfinished in requests),
        "cores": float(find(r"Redis: ([\d.]+) cores", totals)[1]),
        "cpu": parse_cpu_times(totals),
        "updates": dict(re.findall(r"time until an update is (\w+): (.+)", totals)),
        "servers": parse_latencies(servers),
        "client": parse_latencies(client),
    }


def parse_storm(text: str) -> dict[str, str]:
    return dict(re.findall(r"^  (.+?): (.+)", text.replace("system dominant-1m", "  accepted"), re.MULTILINE))


def latencies(load: Json) -> Json:
    """Returns the latency of each operation: the client's, or else that inside the servers."""
    return {**load["servers"], **load["client"]}


def meets_slas(operations: Json) -> bool:
    return not any(row["sla"].endswith("MISSED") for row in operations.values())


# Tables


def bold_if(is_missed: bool, cell: str) -> str:
    return f"**{cell}**" if is_missed else cell


def throughput_cell(row: Json, divisor: int = 1) -> str:
    """Formats the achieved rate, in bold if it is below the offered one."""
    offered = row["target"] if row["offered"] == "-" else int(row["offered"])
    return bold_if(row["achieved"] < RATE_TOLERANCE * offered, f"{row['achieved'] / divisor:,.0f}")


def latency_cell(row: Json | None) -> str:
    """Formats the median, the 99th percentile, the slowest time and the share within the maximum. A miss is bold."""
    if not row:
        return "–"

    def marked(column: str, objective: str) -> str:
        return bold_if(row[objective].endswith("MISSED"), row[column])

    times = marked("median", objective="target"), row["p99"], marked("slowest", objective="maximum")
    caveat = "†" if row["sla"].endswith("not enough samples") else ""
    return f"{' / '.join(times)}, {marked('within', objective='sla')}{caveat}".replace(" %", "%")


def objectives_cell(row: Json) -> str:
    """Formats the objectives of a latency, without their verdicts."""
    with_verdicts = f"{row['target']} / – / {row['maximum']}, {row['sla']}"
    return re.sub(r" (met|MISSED|not enough samples)| (?=%)", "", with_verdicts)


def percentiles_cell(percentiles: str) -> str:
    """Formats `median 401.44µs, p99 1.33ms, max 2.01s` as `401 µs / 1.33 ms / 2.01 s`."""
    return " / ".join(f"{digits(float(number))} {unit}" for number, unit in re.findall(DURATION_PATTERN, percentiles))


def throughput_rows(loads: list[Json]) -> list[list[str]]:
    def row(label: str, name: str, divisor: int = 1) -> list[str]:
        achieved = [throughput_cell(load["throughput"][name], divisor) for load in loads]
        return [label, f"{loads[0]['throughput'][name]['target'] / divisor:,.0f}", *achieved]

    rows = []
    for name in loads[0]["throughput"]:
        if name == MATRIX_UPDATES:
            rows.append(row("updates per second", name, ENTRIES_PER_UPDATE))
        rows.append(row(throughput_label(name), name))

    failed = [bold_if(load["failed"] > 0, f"{load['failed']:,}") for load in loads]
    return [
        *rows,
        ["rejected or unfinished requests", "0", *failed],
        ["cores used", "", *(f"{load['cores']:.2f}" for load in loads)],
        ["CPU time per update (µs)", "", *(f"{load['cpu'][UPDATES]:,}" for load in loads)],
    ]


def latency_rows(loads: list[Json]) -> list[list[str]]:
    rows = []
    operations = {name: row for load in loads for name, row in latencies(load).items()}
    for name, objectives in operations.items():
        label = name.lower() + ("" if name in loads[0]["client"] else ", inside the server")
        rows.append([label, objectives_cell(objectives), *(latency_cell(latencies(load).get(name)) for load in loads)])

    return [
        *rows,
        ["acknowledgement of an update", "", *(percentiles_cell(load["updates"]["acknowledged"]) for load in loads)],
        ["all SLAs", "", *("met" if meets_slas(latencies(load)) else "**missed**" for load in loads)],
    ]


def load_table(title: str, loads: Json) -> str:
    """Returns a table with a column for each run of the load test."""
    runs = list(loads.values())
    return table([title, "target at the full load", *loads], throughput_rows(runs) + latency_rows(runs))


def storm_cell(name: str, figure: str) -> str:
    if figure.startswith("median"):
        return percentiles_cell(figure)
    if figure.endswith("updates per second"):
        rate = int(figure.split()[0])
        return bold_if(name == "accepted" and rate < RATE_TOLERANCE * STORM_RATE, f"{rate:,} updates per second")
    return figure.replace(" %", "%")


def storm_table(storms: Json) -> str:
    names = dict.fromkeys(name for storm in reversed(storms.values()) for name in storm)
    rows = [[name, *(storm_cell(name, storm.get(name, "–")) for storm in storms.values())] for name in names]
    return table(["cost storm, with a subscriber of", *storms], rows)


def markdown(results: Json) -> str:
    overhead = " and ".join(f"{time} µs {transport}" for transport, time in results["overhead"])
    return "\n\n".join(
        [
            load_table("four nodes", {name: results["loads"][name] for name in SCALES}),
            storm_table(results["storms"]),
            f"Overhead: updates of a diagonal system each take a CPU time of {overhead}.",
        ]
    )


def changes(stored: Json, results: Json) -> str:
    def rows_of(results: Json) -> dict[str, str]:
        rows = {}
        for load, run in results.get("loads", {}).items():
            for name, row in run["throughput"].items():
                rows[f"{throughput_label(name)} at {load}"] = f"{row['achieved']:,}"
            for side in ("servers", "client"):
                for name, row in run[side].items():
                    rows[f"{name.lower()} at {load}, {side}: median / p99"] = f"{row['median']} / {row['p99']}"
        return rows

    before = rows_of(stored)
    rows = [[name, before.get(name, "–"), now] for name, now in rows_of(results).items()]
    return table(["row", "stored", "now"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_options(parser)
    arguments = parser.parse_args()
    results = run(arguments.server_bench)
    print(markdown(results))
    if arguments.store:
        common.store("server", results)


if __name__ == "__main__":
    main()

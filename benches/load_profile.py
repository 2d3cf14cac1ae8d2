"""Runs the server benchmarks `load`, `storm` and `overhead`, and condenses their output into tables."""

import argparse
import re
import shlex
import subprocess

import common
from common import ORIGINAL_ENVIRONMENT, table

COMMAND = "cargo bench --profile dist --bench server --"
DURATION = "--ramp-up 20 --seconds 30"
SCALES = {"full load": 1, "half": 0.5, "a quarter": 0.25, "a tenth": 0.1}
STORMS = {"all of `x`": "", "100 entries": "--follow 100"}
LATENCY_COLUMNS = "count", "median", "p99", "slowest", "target", "maximum", "within", "sla"


def parse_latencies(report: str) -> dict:
    """Reads the table of `weir report`, whose columns are at least two spaces apart."""
    rows = (re.split(r"\s{2,}", line.strip()) for line in report.splitlines())
    return {row[0]: dict(zip(LATENCY_COLUMNS, row[1:])) for row in rows if len(row) == len(LATENCY_COLUMNS) + 1}


def parse(output: str) -> dict:
    """Reads the output of the benchmark `load`: its totals, then the latencies of the servers and of the client."""
    totals, servers, client = output.split("Latencies measured by")
    throughput = re.findall(r"^\| (.+) \| (\d+) \| (\S+) \| (\d+) \| (yes|no) \|$", totals, re.MULTILINE)
    requests = re.findall(r"(\d+) completed, (\d+) rejected, (\d+) unfinished", totals)
    return {
        "throughput": {
            name: {"target": int(target), "offered": offered, "achieved": int(achieved), "met": met == "yes"}
            for name, target, offered, achieved, met in throughput
        },
        "failed": sum(int(rejected) + int(unfinished) for _, rejected, unfinished in requests),
        "cores": float(re.search(r"Redis: ([\d.]+) cores", totals)[1]),
        "cpu": {name: int(time) for name, time in re.findall(r"  (.+): (\d+) µs each", totals)},
        "updates": dict(re.findall(r"time until an update is (\w+): (.+), max", totals)),
        "solved": dict(re.findall(r"(\w+) sessions: median (.+), max", totals.split("is solved")[1])),
        "servers": parse_latencies(servers),
        "client": parse_latencies(client),
    }


def run(command: str = COMMAND) -> dict:
    def output(arguments: str) -> str:
        return subprocess.check_output(shlex.split(f"{command} {arguments}"), env=ORIGINAL_ENVIRONMENT, text=True)

    def storm(flags: str) -> dict:
        text = output(f"storm dominant-1m {flags}").replace("system dominant-1m", "  accepted")
        return dict(re.findall(r"^  (.+?): (.+)", text, re.MULTILINE))

    return {
        "loads": {name: parse(output(f"load {DURATION} --scale {scale}")) for name, scale in SCALES.items()},
        "storms": {name: storm(flags) for name, flags in STORMS.items()},
        "overhead": re.findall(r"(.+): (\d+) µs each", output("overhead")),
    }


def throughput_cell(row: dict) -> str:
    """Formats the achieved rate, in bold if it is more than 1% below the offered one."""
    offered = row["target"] if row["offered"] == "-" else int(row["offered"])
    cell = f"{row['achieved']:,}"
    if row["achieved"] < 0.99 * offered:
        cell = f"**{cell}**"
    if offered != row["target"]:
        cell += f" of {offered:,} offered"
    return cell


def latency_cell(row: dict | None) -> str:
    """Formats the median, the 99th percentile and the share within the maximum. A missed objective is bold."""
    if not row:
        return "–"

    def marked(column: str, objective: str) -> str:
        return f"**{row[column]}**" if row[objective].endswith("MISSED") else row[column]

    median = marked("median", objective="target")
    within = marked("within", objective="sla")
    return f"{median} / {row['p99']}, {within}".replace(" %", "%")


def objectives_cell(row: dict) -> str:
    """Formats the objectives of a latency, without their verdicts."""
    with_verdicts = f"{row['target']} / {row['maximum']}, {row['sla']}"
    return re.sub(r" (met|MISSED|not enough samples)| (?=%)", "", with_verdicts)


def throughput_table(loads: dict) -> str:
    """Returns a table with a column for each load."""
    runs = loads.values()
    full = loads["full load"]

    rows = []
    for name, row in full["throughput"].items():
        achieved = [throughput_cell(run["throughput"][name]) for run in runs]
        rows.append([name, f"{row['target']:,}", *achieved])

    failed = [f"**{run['failed']:,}**" if run["failed"] else "0" for run in runs]
    rows.append(["rejected or unfinished requests", "0", *failed])
    rows.append(["cores used by the nodes and Redis", "", *(f"{run['cores']:.2f}" for run in runs)])
    for event in full["updates"]:
        rows.append([f"time until an update is {event}", "", *(run["updates"][event] for run in runs)])
    return table(["throughput", "target", *loads], rows)


def latency_table(loads: dict, load: str) -> str:
    """Returns the table for one load. It has the operations that occur at the full load."""
    run = loads[load]
    rows = []
    for name, row in loads["full load"]["servers"].items():
        latencies = [latency_cell(run[side].get(name)) for side in ("servers", "client")]
        cpu = f"{run['cpu'][name]:,}" if name in run["cpu"] else "–"
        rows.append([name.lower(), objectives_cell(row), *latencies, cpu])
    return table([f"latency at {load}", "target / maximum, SLA", "servers", "client", "CPU (µs)"], rows)


def storm_table(storms: dict) -> str:
    rows = [[name, *(storm.get(name, "–") for storm in storms.values())] for name in storms["100 entries"]]
    return table(["cost storm, with a subscriber of", *storms], rows)


def markdown(results: dict) -> str:
    loads = results["loads"]
    tables = [
        throughput_table(loads),
        *(latency_table(loads, load) for load in loads),
        storm_table(results["storms"]),
        table(["updates of a diagonal system", "CPU (µs)"], results["overhead"]),
    ]
    return "\n\n".join(tables)


def changes(stored: dict, results: dict) -> str:
    def rows_of(results: dict) -> dict[str, str]:
        rows = {}
        for load, run in results.get("loads", {}).items():
            rows |= {f"{name} at {load}": f"{row['achieved']:,}" for name, row in run["throughput"].items()}
            for side in ("servers", "client"):
                for name, row in run[side].items():
                    rows[f"{name.lower()} at {load}, {side}: median / p99"] = f"{row['median']} / {row['p99']}"
        return rows

    before = rows_of(stored)
    rows = [[name, before.get(name, "–"), now] for name, now in rows_of(results).items()]
    return table(["row", "stored", "now"], rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server-bench", default=COMMAND, metavar="COMMAND", help="default: %(default)s")
    common.add_store_option(parser)
    arguments = parser.parse_args()
    results = run(arguments.server_bench)
    print(markdown(results))
    if arguments.store:
        common.store("server", results)

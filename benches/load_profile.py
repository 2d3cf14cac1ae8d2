"""Runs `cargo bench --bench server -- load` for report.py, and condenses its output into tables."""

import re
import shlex
import subprocess

from common import ORIGINAL_ENVIRONMENT, table

COMMAND = "cargo bench --bench server --"
DURATION = "--ramp-up 20 --seconds 30"
SCALES = {"full load": 1, "a tenth": 0.1}
LATENCY_COLUMNS = "count", "median", "p99", "slowest", "target", "maximum", "within", "sla"


def parse_latencies(report: str) -> dict:
    """Reads the table of `weir report`, whose columns are at least two spaces apart."""
    rows = (re.split(r"\s{2,}", line.strip()) for line in report.splitlines())
    return {row[0]: dict(zip(LATENCY_COLUMNS, row[1:])) for row in rows if len(row) == len(LATENCY_COLUMNS) + 1}


def parse(output: str) -> dict:
    totals, servers, client = output.split("Latencies measured by")
    throughput = re.findall(r"^\| (.+) \| (\d+) \| (\S+) \| (\d+) \| (yes|no) \|$", totals, re.MULTILINE)
    requests = re.findall(r"(\d+) completed, (\d+) rejected, (\d+) unfinished", totals)
    return {
        "throughput": {
            name: {"target": int(target), "offered": offered, "achieved": int(achieved), "met": met == "yes"}
            for name, target, offered, achieved, met in throughput
        },
        "failed": sum(int(rejected) + int(unfinished) for _, rejected, unfinished in requests),
        "servers": parse_latencies(servers),
        "client": parse_latencies(client),
    }


def run(command: str) -> dict:
    def output(scale: float) -> str:
        arguments = shlex.split(f"{command} load {DURATION} --scale {scale}")
        return subprocess.check_output(arguments, env=ORIGINAL_ENVIRONMENT, text=True)

    return {name: parse(output(scale)) for name, scale in SCALES.items()}


def throughput_cell(row: dict) -> str:
    offered = row["target"] if row["offered"] == "-" else int(row["offered"])
    cell = f"{row['achieved']:,}"
    cell = cell if row["achieved"] >= 0.99 * offered else f"**{cell}**"
    return cell if offered == row["target"] else f"{cell} of {offered:,} offered"


def latency_cell(row: dict | None) -> str:
    def marked(column: str, verdict: str) -> str:
        return row[column] if row[verdict].endswith(" met") else f"**{row[column]}**"

    return f"{marked('median', 'target')} / {row['p99']}, {marked('within', 'sla')}".replace(" %", "%") if row else "–"


def markdown(results: dict) -> str:
    runs, full = results.values(), results["full load"]
    throughput = [
        [name, f"{row['target']:,}", *(throughput_cell(run["throughput"][name]) for run in runs)]
        for name, row in full["throughput"].items()
    ]
    failed = (f"**{run['failed']:,}**" if run["failed"] else "0" for run in runs)
    throughput.append(["rejected or unfinished requests", "0", *failed])
    parts = [table(["throughput", "target", *results], throughput)]
    for load, run in results.items():
        rows = []
        for name, row in full["servers"].items():
            target = re.sub(r" (met|MISSED)| (?=%)", "", f"{row['target']} / {row['maximum']}, {row['sla']}")
            rows.append([name.lower(), target, *(latency_cell(run[side].get(name)) for side in ("servers", "client"))])
        parts.append(table([f"latency at {load}", "target / maximum, SLA", "servers", "client"], rows))
    return "\n\n".join(parts)


def changes(stored: dict, results: dict) -> str:
    def rows_of(results: dict) -> dict[str, str]:
        rows = {}
        for load, run in results.items():
            rows |= {f"{name} at {load}": f"{row['achieved']:,}" for name, row in run["throughput"].items()}
            for side in ("servers", "client"):
                for name, row in run[side].items():
                    rows[f"{name.lower()} at {load}, {side}: median / p99"] = f"{row['median']} / {row['p99']}"
        return rows

    before = rows_of(stored)
    return table(
        ["row", "stored", "now"], [[name, before.get(name, "–"), now] for name, now in rows_of(results).items()]
    )

"""Runs the server benchmark `homemade`, which compares weir with peers/homemade.py, and condenses its output.

The parts are `grid` (the European grid at three rates), `further` (100 subscribers and other systems), and
`rates` (the largest rate within the SLA). The first `python3` on PATH runs the script, so it needs the packages
of requirements.txt.
"""

import argparse
from collections.abc import Callable
from typing import NamedTuple

import common
import load_profile
from common import table
from load_profile import Json, bold_if

CPU = "CPU per update"
RATE = "updates/s"
LARGEST_RATE = "updates/s within the SLA"
SETTING = "system", "updates as", "subscribers"
# weir must not be behind the script in these.
TARGETS = CPU, "solved, median", "solved, p99"
TIMES = *TARGETS, "acknowledged, median", "acknowledged, p99"
# The aims for weir's figure divided by the script's.
CPU_AIM = 0.5
RATE_AIM = 2


class Invocation(NamedTuple):
    arguments: str
    seconds: int
    # The search for the largest rate has no such option.
    runs: int | None = None


class Part(NamedTuple):
    stored_as: str
    invocations: list[Invocation]
    markdown: Callable[[Json], str]


def parse(text: str) -> list[Json]:
    """Returns the rows of the benchmark's table. A measured figure is a list of weir's value and the script's."""

    def value(cell: str) -> str | int | list[int]:
        if " / " in cell:
            return [int(figure) for figure in cell.split(" / ")]
        return int(cell) if cell.isdigit() else cell

    header, _, *rows = (line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("|"))
    return [dict(zip(header, map(value, row), strict=True)) for row in rows]


def run(command: str, invocations: list[Invocation]) -> Json:
    sync_times = []
    rows = []
    for arguments, seconds, runs in invocations:
        repetition = f"--runs {runs}" if runs else "--largest-rate"
        text = load_profile.output(command, f"homemade {arguments} --seconds {seconds} {repetition}")
        sync_times.append(load_profile.parse_sync_time(text))
        rows += [row | {"runs": runs or 1, "seconds": seconds} for row in parse(text)]
    return {"sync_us": sync_times, "rows": rows}


def is_behind(row: Json, time: str) -> bool:
    weir, script = row[time]
    return bool(weir > script)


def pair_cell(figures: list[int], is_missed: bool) -> str:
    weir, script = figures
    return f"{bold_if(is_missed, f'{weir:,}')} / {script:,}"


def times_markdown(results: Json) -> str:
    rows = []
    for row in results["rows"]:
        setting = [*(str(row[column]) for column in SETTING), f"{row[RATE]:,}", f"{row['runs']} × {row['seconds']} s"]
        times = [pair_cell(row[time], is_behind(row, time)) for time in TIMES]
        weir, script = row[CPU]
        rows.append([*setting, *times, bold_if(weir / script > CPU_AIM, f"{weir / script:.2f}")])

    columns = [*SETTING, RATE, "runs", *TIMES, f"ratio of CPU times (aim: {CPU_AIM})"]
    behind = [is_behind(row, time) for row in results["rows"] for time in TARGETS]
    summary = f"weir is behind in {sum(behind)} of the {len(behind)} figures for CPU time and the time until solved."
    return f"{table(columns, rows)}\n\n{bold_if(any(behind), summary)}"


def rates_markdown(results: Json) -> str:
    rows = []
    for row in results["rows"]:
        weir, script = row[LARGEST_RATE]
        ratio = f"{weir / script:.2f}" if script else "–"
        if weir == script == 0:
            ratio = "neither meets the SLA"
        rates = pair_cell(row[LARGEST_RATE], weir < script)
        setting = [*(str(row[column]) for column in SETTING), f"{row['seconds']} s"]
        rows.append([*setting, rates, bold_if(weir == 0 or weir < RATE_AIM * script, ratio)])
    return table([*SETTING, "run at each rate", LARGEST_RATE, f"ratio (aim: {RATE_AIM})"], rows)


PARTS = {
    "grid": Part("homemade", [Invocation("grid --subscribers 1", seconds=5, runs=5)], times_markdown),
    "further": Part(
        "homemade_further",
        [
            Invocation("grid --subscribers 100 --rate 2000", seconds=3, runs=3),
            Invocation("million", seconds=2, runs=1),
            Invocation("small", seconds=3, runs=1),
        ],
        times_markdown,
    ),
    "rates": Part("homemade_rates", [Invocation("--subscribers 1", seconds=3)], rates_markdown),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=PARTS)
    load_profile.add_options(parser)
    arguments = parser.parse_args()

    part = PARTS[arguments.part]
    results = run(arguments.server_bench, part.invocations)
    print(part.markdown(results))
    if arguments.store:
        common.store(part.stored_as, results)


if __name__ == "__main__":
    main()

"""Runs the load test on one node with the default store, a folder."""

import argparse

import common
import load_profile
from load_profile import DURATION, SCALES, Json, bold_if, latencies, meets_slas

# The runs at half of the load are spread out, so that one slow minute of the machine affects only one of them.
LOADS = "half", "a quarter", "half", "full load", "half"
REQUIRED_LOAD = "half"
REQUIRED_RUNS = 2


def measure(command: str, scale: float) -> Json:
    text = load_profile.output(command, f"load --standalone {DURATION} --scale {scale}")
    return {"scale": scale} | load_profile.parse(text)


def run(command: str) -> Json:
    runs = [measure(command, SCALES[name]) for name in LOADS]
    return {"sync_us": [run["sync_us"] for run in runs], "runs": runs}


def runs_at(results: Json, scale: float) -> list[Json]:
    return [run for run in results["runs"] if run["scale"] == scale]


def markdown(results: Json) -> str:
    columns = {}
    for name, scale in SCALES.items():
        runs = runs_at(results, scale)
        for number, run in enumerate(runs, start=1):
            columns[name if len(runs) == 1 else f"{name}, run {number}"] = run

    verdicts = [meets_slas(latencies(run)) for run in runs_at(results, SCALES[REQUIRED_LOAD])]
    summary = (
        f"At half of the load, the node meets all SLAs in {sum(verdicts)} of {len(verdicts)} runs. "
        f"The target is {REQUIRED_RUNS}."
    )
    return f"{load_profile.load_table('one node', columns)}\n\n{bold_if(sum(verdicts) < REQUIRED_RUNS, summary)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    load_profile.add_options(parser)
    arguments = parser.parse_args()
    results = run(arguments.server_bench)
    print(markdown(results))
    if arguments.store:
        common.store("standalone", results)


if __name__ == "__main__":
    main()

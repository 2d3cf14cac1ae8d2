"""Shared by the Python benchmarks: one thread per library, the command line, and tables of results.

Import this module before NumPy. A result has weir's time, those of the `alternatives`, and perhaps
those of other `variants` of weir, in milliseconds. A solver that failed or was stopped has the time None.
"""

import argparse
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Collection
from contextlib import contextmanager
from datetime import datetime, timezone
from fnmatch import fnmatch
from pathlib import Path
from statistics import geometric_mean
from typing import NamedTuple, TypeVar

# Idle threads spin, which counts as CPU time. CHOLMOD obeys only OMP_THREAD_LIMIT.
THREAD_LIMITS = "MKL_NUM_THREADS OMP_NUM_THREADS OMP_THREAD_LIMIT OPENBLAS_NUM_THREADS RAYON_NUM_THREADS"
ORIGINAL_ENVIRONMENT = dict(os.environ)
os.environ.update(dict.fromkeys(THREAD_LIMITS.split(), "1"))
# Otherwise PETSc's Open MPI starts a daemon.
os.environ["OMPI_MCA_ess_singleton_isolated"] = "1"

ROOT = Path(__file__).parents[1]
SERVER = os.environ.get("WEIR_BIN", ROOT / "target/dist/weir")
RESULTS = ROOT / "benches/results.json"
COMPARISON_COLUMNS = "weir (ms)", "fastest alternative (ms)", "speedup"

T = TypeVar("T")


def timed(function: Callable[..., T], *arguments: object, **options: object) -> tuple[T, float]:
    """Returns the result of a call and its CPU time in milliseconds."""
    started = time.process_time()
    result = function(*arguments, **options)
    return result, 1e3 * (time.process_time() - started)


def cpu_time(pid: int) -> float:
    """Returns the CPU time of another process, in seconds."""
    return time.clock_gettime((~pid << 3) | 2)  # What clock_getcpuclockid returns on Linux.


@contextmanager
def running_server():
    """Yields a client of a server without a store, and a function that returns that server's CPU time."""
    import weir

    if not shutil.which(SERVER):
        raise SystemExit(f"{SERVER} is missing; run `cargo build --profile dist`")
    command = [SERVER, "serve", "--bind", "127.0.0.1:0", "--store", "none"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            url = re.search(rb"http://[0-9.:]+", process.stdout.readline())[0].decode()
            with weir.connect(url) as server:
                yield server, lambda: cpu_time(process.pid)
        finally:
            process.terminate()


# Tables


def digits(value: float) -> str:
    """Formats a number with three significant digits, or as an integer if that has more."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def table(columns: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in [columns, ["---"] * len(columns), *rows])


def fill(page: str, sections: dict[str, str]) -> str:
    """Replaces the text between each `<!-- NAME -->` and the next `<!-- end -->`."""
    for name, text in sections.items():
        before, rest = page.split(f"<!-- {name} -->")
        page = f"{before}<!-- {name} -->\n{text}\n\n{rest[rest.index('<!-- end -->') :]}"
    return page


def fastest(times: dict[str, float | None]) -> tuple[str, float]:
    """Returns the name and the time of the fastest solver that has a time."""
    return min(((name, ms) for name, ms in times.items() if ms), key=lambda item: item[1])


def fastest_cell(times: dict[str, float | None]) -> str:
    if not any(times.values()):
        return "–"
    name, ms = fastest(times)
    return f"{name} {digits(ms)}"


def speedup(result: dict) -> float:
    _, best_ms = fastest(result["alternatives"])
    return best_ms / result["weir"]


def speedup_cell(ratio: float) -> str:
    """Formats a speedup, in bold if weir is slower."""
    return f"**{ratio:.2f}**" if ratio < 1 else f"{ratio:.2f}"


def comparison(result: dict) -> list[str]:
    """Returns the cells under `COMPARISON_COLUMNS`."""
    return [digits(result["weir"]), fastest_cell(result["alternatives"]), speedup_cell(speedup(result))]


def summary(results: list[dict], noun: str) -> str:
    speedups = [speedup(result) for result in results]
    return (
        f"**weir is slower than the fastest alternative in {sum(ratio < 1 for ratio in speedups)} of "
        f"{len(speedups)} {noun}.** The geometric mean of the speedups is {geometric_mean(speedups):.2f}."
    )


def print_progress(row: str, times: dict[str, float | None]) -> None:
    measured = ", ".join(f"{name} {digits(ms)}" for name, ms in times.items() if ms)
    line = f"{row} (ms): {measured}"
    if missing := [name for name, ms in times.items() if not ms]:
        line += f"; too slow or failed: {', '.join(missing)}"
    print(line, file=sys.stderr)


def wrong_answers(results: dict) -> list[str]:
    """Returns a paragraph that names the alternatives whose answers failed the check, if there are any."""
    cases = [f"{solver} in `{name}`" for name, result in results.items() for solver in result["wrong"]]
    return [f"Excluded for an error or a wrong answer: {', '.join(cases)}."] if cases else []


class Timing(NamedTuple):
    ms: float
    speedup: float


def timings(results: dict) -> dict[str, Timing]:
    """Returns weir's timing in each row, or one for each variant if the row has any, by its label."""
    by_label = {}
    for name, result in results.items():
        variants = result.get("variants") or {"": result["weir"]}
        for variant, ms in variants.items():
            if ms:
                _, best_ms = fastest(result["alternatives"])
                by_label[f"`{name}` {variant}".strip()] = Timing(ms, best_ms / ms)
    return by_label


def changes(stored: dict, results: dict) -> str:
    """Returns a table of the change of each row. A change of the machine's speed cancels in the speedups."""
    before = timings(stored)
    rows = []
    time_ratios = []
    speedup_ratios = []
    for label, new in timings(results).items():
        if label not in before:
            rows.append([label, digits(new.ms), "new row", f"{new.speedup:.2f}", "new row"])
            continue

        old = before[label]
        time_ratios.append(new.ms / old.ms)
        speedup_ratios.append(new.speedup / old.speedup)
        times = f"{digits(old.ms)} → {digits(new.ms)}"
        speedups = f"{old.speedup:.2f} → {new.speedup:.2f}"
        rows.append([label, times, f"{time_ratios[-1]:.2f}", speedups, f"{speedup_ratios[-1]:.2f}"])

    if time_ratios:
        time_change = geometric_mean(time_ratios)
        speedup_change = geometric_mean(speedup_ratios)
        rows.append(["geometric mean", "", f"{time_change:.2f}", "", f"{speedup_change:.2f}"])

    columns = "time ratio (lower is better)", "speedup over the fastest alternative", "speedup ratio (higher is better)"
    return table(["row", "weir (ms)", *columns], rows)


# Command line


def read_results(path: str | Path) -> dict:
    """Reads and validates a file of results. It is also the `type` of a command-line option."""
    try:
        results = json.loads(Path(path).read_text())
        parts = results.keys() & {"programs", "applications", "cold", "loop", "what_if"}
        for part in parts:
            timings(results[part])  # It raises if the part is malformed.
        if parts or results.keys() & {"matrices", "large"}:
            return results
    except OSError as error:
        raise argparse.ArgumentTypeError(f"cannot read {path}: {error.strerror}") from None
    except (AttributeError, LookupError, TypeError, ValueError):
        pass
    raise argparse.ArgumentTypeError(f"{path} has no valid results; use benches/results.json or a file from --save")


def write_results(path: Path, results: dict) -> None:
    """Writes the results with four significant digits."""
    rounded = json.loads(json.dumps(results), parse_float=lambda number: float(f"{float(number):.4g}"))
    path.write_text(json.dumps(rounded, indent=1, ensure_ascii=False) + "\n")


def describe_processor() -> str:
    """Returns the processor's name, family and model. A virtual machine can give several generations one name."""
    fields = dict(re.findall(r"^(.+?)\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE))
    return f"{fields['model name']} (family {fields['cpu family']}, model {fields['model']})"


def describe_run() -> dict:
    # The location of a prebuilt server benchmark is of no use on another machine.
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--server-bench")
    _, arguments = parser.parse_known_args()
    return {
        "command": shlex.join(["python", f"benches/{Path(sys.argv[0]).name}", *arguments]),
        "date": datetime.now(timezone.utc).date().isoformat(),
        "cpu": describe_processor(),
        "cores": len(os.sched_getaffinity(0)),
    }


def replace_part(part: str, results: dict) -> None:
    """Replaces one part of the stored results, and records how and when this process has measured it."""
    stored = read_results(RESULTS)
    stored[part] = results
    stored["setup"]["runs"][part] = describe_run()
    write_results(RESULTS, stored)


def store(part: str, results: dict) -> None:
    """Replaces one part of the stored results, and redraws the benchmark page, the chart and the README's figures."""
    replace_part(part, results)
    subprocess.run([sys.executable, ROOT / "benches/report.py", "--redraw"], check=True)


def output_path(path: str) -> Path:
    file = Path(path).resolve()
    if file.is_dir() or not file.parent.is_dir() or not os.access(file.parent, os.W_OK):
        raise argparse.ArgumentTypeError(f"cannot write {path}; name a file in a writable directory")
    return file


def add_run_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--quick", action="store_true", help="run a representative subset of the rows")
    add_result_options(parser)


def add_result_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--compare", type=read_results, metavar="FILE", help="print each row's change against stored results"
    )
    parser.add_argument("--save", type=output_path, metavar="FILE", help="store the results, for a later --compare")


def add_store_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--store", action="store_true", help="update benches/results.json and the benchmark page")


def add_row_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("patterns", nargs="*", metavar="PATTERN", help="rows to run: a name, or a pattern with *")
    parser.add_argument("--list", action="store_true", help="list the selected rows instead of running them")


def select(arguments: argparse.Namespace, names: Collection[str], quick: Collection[str] = ()) -> list[str]:
    """Returns the rows that the command line selects. With --list, prints them and exits."""
    candidates = [name for name in names if not quick or name in quick]
    selected = []
    for pattern in arguments.patterns or ["*"]:
        matches = [name for name in candidates if fnmatch(name, pattern) or name.startswith(f"{pattern}/")]
        if not matches:
            choices = ", ".join(candidates)
            raise SystemExit(f"no row{' of --quick' if quick else ''} matches {pattern}; use * or one of: {choices}")
        selected += [name for name in matches if name not in selected]
    if arguments.list:
        print("\n".join(selected))
        raise SystemExit
    return selected


def show(
    arguments: argparse.Namespace,
    part: str,
    results: dict,
    markdown: Callable[[dict], str],
    compare: Callable[[dict, dict], str] = changes,
) -> None:
    """Prints the results of one part of the report, and applies --save and --compare."""
    print(compare(arguments.compare.get(part, {}), results) if arguments.compare else markdown(results))
    if arguments.save:
        write_results(arguments.save, {part: results})

"""Checks that the README's speed figures are those of benches/results.json."""

import re
from datetime import date

import common
import example
import readme

RESULTS = common.read_results(common.RESULTS)
TEXT = readme.PATH.read_text()


def scenario_excerpt() -> str:
    return TEXT.split("```yaml\n")[1].split("```")[0]


def test_figures_equal_the_stored_results() -> None:
    assert TEXT == common.fill(TEXT, readme.sections(RESULTS)), "run `python benches/report.py --redraw`"


def test_no_speed_figure_is_written_by_hand() -> None:
    handwritten = common.fill(TEXT, dict.fromkeys(readme.sections(RESULTS), ""))
    prose = handwritten.replace(scenario_excerpt(), "").replace("CPU times", "")
    assert re.findall(r"\d ?(?:×|(?:[µm]?s|x|seconds)\b)|\w+ times\b|twice", prose) == []


def test_scenario_excerpt_is_from_the_file_that_is_run() -> None:
    (path,) = re.findall(r"weir simulate (\S+\.yaml)", TEXT)
    assert scenario_excerpt() in (common.ROOT / path).read_text()


def test_every_missed_latency_objective_is_marked() -> None:
    loads = [RESULTS["server"]["loads"][name] for name in ("a quarter", "full load")]
    rows = [row for load in loads for row in (load["servers"] | load["client"]).values()]
    assert readme.latencies(RESULTS).count("missed") >= str(rows).count("MISSED") > 0


def test_example_prints_a_report_like_the_stored_one() -> None:
    def words(results: dict) -> list[str]:
        return [word for line in results["report"] for word in line.split() if word.isalpha()]

    assert f"python {example.ARGUMENTS}" in TEXT
    assert words(example.run()) == words(RESULTS["example"])


def test_every_part_records_its_command_and_date() -> None:
    runs = RESULTS["setup"]["runs"]
    assert runs.keys() == RESULTS.keys() - {"setup"}
    for run in runs.values():
        assert (common.ROOT / run["command"].split()[1]).is_file()
        date.fromisoformat(run["date"])


def test_readme_has_at_most_130_lines() -> None:
    assert len(TEXT.splitlines()) <= 130

"""Checks that the README's speed figures are those of benches/results.json."""

import re
from datetime import date

import common
import example
import readme

RESULTS = common.read_results(common.RESULTS)
TEXT = readme.PATH.read_text()


def test_figures_equal_the_stored_results() -> None:
    assert TEXT == common.fill(TEXT, readme.sections(RESULTS)), "run `python benches/report.py --redraw`"


def test_no_speed_figure_is_written_by_hand() -> None:
    handwritten = common.fill(TEXT, dict.fromkeys(readme.sections(RESULTS), ""))
    assert re.findall(r"\d ?(?:×|(?:[µm]?s|x|seconds)\b)|\w+ times\b|twice", handwritten) == []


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


def test_readme_has_fewer_than_120_lines() -> None:
    assert len(TEXT.splitlines()) < 120

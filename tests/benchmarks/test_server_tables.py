"""Tests the parsers and tables of the server benchmarks, with output that those have printed."""

import sys
from pathlib import Path

import pytest

import beside_homemade
import common
import load_profile
import standalone
from load_profile import Json

RECORDED = Path(__file__).parent / "recorded"
LOAD = (RECORDED / "load.txt").read_text()
HOMEMADE = (RECORDED / "homemade.txt").read_text()


def cells(markdown: str, label: str) -> list[str]:
    (line,) = (line for line in markdown.splitlines() if line.startswith(f"| {label}"))
    return line[2:-2].split(" | ")[1:]


def load_table(output: str) -> str:
    return load_profile.load_table("one node", {"half": load_profile.parse(output)})


def test_load_test_is_parsed() -> None:
    load = load_profile.parse(LOAD)
    assert (load["sync_us"], load["cores"], load["failed"]) == (162.96, 1.26, 0)
    assert load["cpu"]["Cost propagation"] == 457
    assert load["servers"]["Cost propagation"]["within"] == "99.09 %"
    assert load["client"]["Cost propagation"]["within"] == "98.28 %"


def test_updates_and_their_entries_have_separate_rows() -> None:
    assert cells(load_table(LOAD), "updates per second") == ["5,000", "2,500"]
    assert cells(load_table(LOAD), "edited entries") == ["50,000", "24,999"]


def test_missed_latency_objectives_of_the_client_are_bold() -> None:
    table = load_table(LOAD)
    assert cells(table, "cost propagation") == ["2 ms / – / 10 ms, 99%", "1.31 ms / 13.6 ms / **79.2 ms**, **98.28%**"]
    assert cells(table, "initial connection")[1] == "2.38 ms / 9.00 ms / 14.2 ms, 100%†"
    assert cells(table, "iteration update, inside the server")[1] == "7.13 µs / 276 µs / **8.80 ms**, 99.98%"
    assert cells(table, "all SLAs")[1] == "**missed**"


def test_rates_below_the_offered_ones_and_failures_are_bold() -> None:
    output = LOAD.replace("| 24999 |", "| 24000 |").replace("| 1000 | yes", "| no response | no")
    table = load_table(output.replace("300 completed, 0 rejected", "299 completed, 1 rejected"))
    assert cells(table, "updates per second")[1] == "**2,400**"
    assert cells(table, "concurrent sessions")[1] == "**0**"
    assert cells(table, "rejected")[1] == "**2**"


@pytest.mark.parametrize(("met", "is_bold"), [(1, True), (2, False)])
def test_one_node_must_meet_the_slas_in_two_runs(met: int, is_bold: bool) -> None:
    outputs = [LOAD.replace("99 % MISSED", "99 % met")] * met + [LOAD] * (3 - met)
    runs = [load_profile.parse(output) | {"scale": 0.5} for output in outputs]
    summary = standalone.markdown({"runs": runs}).splitlines()[-1]
    assert f"{met} of 3" in summary
    assert summary.startswith("**") == is_bold


def test_storm_that_falls_behind_is_bold() -> None:
    storm = load_profile.parse_storm(
        "system dominant-1m: 40000 updates per second\n  staleness: median 999.70µs, p99 368.02ms, max 1.20s\n"
    )
    table = load_profile.storm_table({"all": storm})
    assert cells(table, "accepted") == ["**40,000 updates per second**"]
    assert cells(table, "staleness") == ["1,000 µs / 368 ms / 1.2 s"]


def homemade(monkeypatch: pytest.MonkeyPatch, output: str, part: str) -> Json:
    monkeypatch.setattr(load_profile, "output", lambda command, arguments: output)
    return beside_homemade.run("server", beside_homemade.PARTS[part].invocations)


def test_weir_is_bold_where_it_is_behind_the_script(monkeypatch: pytest.MonkeyPatch) -> None:
    results = homemade(monkeypatch, HOMEMADE, "grid")
    table = beside_homemade.times_markdown(results)
    assert results["sync_us"] == [199]
    assert cells(table, "grid | requests | 1 | 2,000")[3:6] == ["5 × 5 s", "**465** / 413", "454 / 2,239"]
    assert "behind in 6 of the 18" in table


@pytest.mark.parametrize(
    ("rates", "expected"),
    [
        ("4000 / 2000", ["4,000 / 2,000", "2.00"]),
        ("2000 / 2000", ["2,000 / 2,000", "**1.00**"]),
        ("0 / 250", ["**0** / 250", "**0.00**"]),
        ("250 / 0", ["250 / 0", "–"]),
        ("0 / 0", ["0 / 0", "**neither meets the SLA**"]),
    ],
)
def test_largest_rate_is_compared_with_its_aim(
    monkeypatch: pytest.MonkeyPatch, rates: str, expected: list[str]
) -> None:
    output = (
        "sync of the disk: median 1.50ms, p99 2.00ms, max 3.00ms\n"
        "| system | updates as | subscribers | updates/s within the SLA |\n| --- | --- | --- | --- |\n"
        f"| grid | stream | 1 | {rates} |\n"
    )
    results = homemade(monkeypatch, output, "rates")
    assert results["sync_us"] == [1_500]
    assert cells(beside_homemade.rates_markdown(results), "grid")[-2:] == expected


def test_failed_benchmark_gives_no_results() -> None:
    with pytest.raises(SystemExit):
        load_profile.output("false", "overhead")


def test_stored_command_has_no_path_of_a_built_benchmark(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["capacity.py", "fit", "--server-bench", "build/server", "--store"])
    assert common.describe_run()["command"] == "python benches/capacity.py fit --store"

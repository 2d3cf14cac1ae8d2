"""Tests that the scenarios of `capacity.py` offer the load that its tables state."""

import os

import pytest

import common
from capacity import Load, scenario, simulate


def total(entries: list[dict], field: str, prefixes: tuple[str, ...]) -> int:
    return sum(entry[field] for entry in entries if entry.get("session", entry.get("name")).startswith(prefixes))


@pytest.mark.parametrize(
    ("nodes", "load", "sessions", "updates"),
    [
        (1, Load(1), 1_000, 5_000),
        (1, Load(0.2, heavy=30), 1_000, 1_000),
        (4, Load(0.25, users=0.25), 1_000, 5_000),
        (10, Load(0.3), 10_000, 15_000),
    ],
)
def test_scenario_has_the_stated_sessions_and_rate(nodes: int, load: Load, sessions: int, updates: int) -> None:
    plan = scenario(nodes, 2, load)
    assert total(plan["sessions"], "users", ("heavy", "light", "idle")) == sessions
    assert total(plan["faults"], "rate", ("heavy", "light")) == updates


def test_results_of_a_simulation_are_read(monkeypatch: pytest.MonkeyPatch) -> None:
    target = common.ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    monkeypatch.setattr(common, "SERVER", target / "debug/weir")

    latency, shares = simulate(2, 2, Load(0.01, users=0.01))
    assert latency["count"] == "408"
    assert list(shares) == ["cores", "event loops", "store thread", "shared store"]

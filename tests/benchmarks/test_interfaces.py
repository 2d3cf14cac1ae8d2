"""Tests that every client does the job for which it is timed, and that a wrong result is noticed."""

import os
from dataclasses import replace

import numpy as np
import pytest

import common
import interfaces
from drivers import python
from drivers.jobs import Job
from drivers.trial import Trial
from drivers.workload import Network, Vector, honeycomb


@pytest.fixture(autouse=True)
def server_binary(monkeypatch: pytest.MonkeyPatch) -> None:
    target = common.ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    monkeypatch.setattr(common, "SERVER", os.environ.get("TEST_SERVER", target / "debug/weir"))


def test_every_client_returns_the_result_of_scipy() -> None:
    results = interfaces.run(size=200, trials=2)
    assert all(row["small"]["elapsed"] > 0 for rows in results.values() for row in rows.values())
    assert "JavaScript, WebSocket" in interfaces.markdown(results)
    assert "JavaScript, WebSocket" in interfaces.changes({}, results)


def test_one_lost_update_fails_the_check() -> None:
    def lose_last_update(trial: Trial) -> Vector:
        return python.many_updates(replace(trial, network=replace(trial.network, b=trial.network.b[:-1])))

    network = honeycomb(interfaces.SIZE, np.random.default_rng(0))
    with interfaces.running_testbed(trials=1) as testbed, pytest.raises(AssertionError, match="Not equal"):
        testbed.measure(Job(None, {}, Network.with_new_b), {interfaces.IN_PROCESS: lose_last_update}, network)


@pytest.mark.parametrize(("in_process_growth", "cell"), [(2, "**30.0**"), (25, "30.0")])
def test_growth_is_marked_only_beyond_that_of_the_job(in_process_growth: float, cell: str) -> None:
    def row(growth: float) -> interfaces.Row:
        small = interfaces.Times(elapsed=1, client_cpu=0, server_cpu=0)
        return {"small": small, "large": small | {"elapsed": growth}}

    assert interfaces.growth_cell(row(30), row(in_process_growth)) == cell

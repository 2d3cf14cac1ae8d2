"""Feeds, agent reports and certificates, against a real server."""

import asyncio
import json
import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import weir
from helpers import find_binary, start_server, wait_until
from weir import aio

pytestmark = pytest.mark.server

A = np.array([[4.0, 1], [1, 3]])
b = np.array([1.0, 2])


def signer(key: Any) -> Callable[[bytes], bytes]:
    return lambda message: key.sign(message).signature


def test_feed_updates_reach_every_follower_once(server: weir.server.Server) -> None:
    followers = {scale: server.live(scale * A, b, feeds="prices") for scale in (1, 2)}
    other = server.live(A, b, feeds=["weather"])
    before = [system.x for system in (*followers.values(), other)]
    feed = server.feed("prices")
    feed.add([0, 0, 1], [1, 2, 5])
    feed.set([1, 1], [9, 6])
    feed.add((1, [0, 1]), 0.5)
    server.feed("prices").set((0, 1), -1)
    for scale, system in followers.items():
        expected = scale * A + [[0, -1 - scale], [0.5, 0.5]]
        np.testing.assert_allclose(system.x, np.linalg.solve(expected, [4, 6]), atol=1e-7)
    np.testing.assert_array_equal(other.x, before[-1])


def test_feeds_are_listed_and_deleted(server: weir.server.Server) -> None:
    system = server.live(np.eye(2), b, feeds=["weather", "prices"])
    feed = server.feed("prices")
    feed.add(0, 1)
    np.testing.assert_allclose(system.x, [2, 2])
    prices, weather = server.feeds()
    assert (prices.name, weather.name, weather.bytes) == ("prices", "weather", 0)
    assert prices.bytes > 0
    assert system.feeds()[1] == weir.server.FeedCursor("prices", prices.position, rejected=0, gaps=0)
    feed.delete()
    assert server.feeds() == [weather]


def test_rejected_feed_update_is_counted_and_is_not_a_solver_error(server: weir.server.Server) -> None:
    system = server.live(np.eye(2), b, feeds="prices")
    feed = server.feed("prices")
    states = system.states()
    assert any(state.converged for state in states)
    feed.add(7, 1)
    np.testing.assert_allclose(system.x, b)
    assert system.feeds()[0].rejected == 1
    feed.add(0, 1)
    for state in states:
        assert state.unsolvable_reason is None
        if state.version == 1:
            break


def test_missed_feed_updates_fail_reads_until_the_system_is_replaced(redis: str) -> None:
    process, url = start_server(redis)
    try:
        system = weir.connect(url).live(np.eye(2), b, feeds="prices")
        grid = weir.connect(url).network([0], [1], 1, b, ground=0, limit=100, feeds="prices")
        np.testing.assert_allclose(system.x, b)
        states = system.states()
        alerts = grid.watch()
        next(states)
        next(alerts)

        lose_feeds = "return redis.call('DEL', unpack(redis.call('KEYS', 'weir:feeds:*')))"
        subprocess.run(["redis-cli", "-u", redis, "EVAL", lose_feeds, "0"], check=True)
        reads = [
            lambda: system.x,
            lambda: system.entries([0]),
            lambda: list(states),
            lambda: next(system.states()),
            lambda: grid.outputs[:],
            lambda: grid.what_if("each_edge"),
            lambda: list(alerts),
            lambda: next(grid.watch()),
        ]
        for read in reads:
            with pytest.raises(weir.errors.ServerError) as caught:
                read()
            assert caught.value.reason == "feed_gap"
        assert system.feeds()[0].gaps == 1

        system.replace(np.eye(2), 2 * b)
        np.testing.assert_allclose(system.x, 2 * b)
        np.testing.assert_allclose(next(system.states()).x, 2 * b)
        grid.close()
        system.close()
    finally:
        process.kill()
        process.wait()


def test_invalid_feed_updates_are_rejected(server: weir.server.Server) -> None:
    feed = server.feed("prices")
    for index in (-1, slice(None), 0.5, (0, 0, 0)):
        with pytest.raises(IndexError):
            feed.add(index, 1)
    for value in (np.nan, [1, 2, 3]):
        with pytest.raises(weir.errors.InvalidSystem):
            feed.set([0, 1], value)
    with pytest.raises(weir.WeirError, match="feed"):
        server.feed("not a name").add(0, 1)
    with pytest.raises(weir.errors.InvalidOption):
        server.live(1j * A, b, feeds="prices")


def test_reports_are_aggregated_until_they_are_withdrawn(server: weir.server.Server) -> None:
    system = server.live(np.eye(2), b, aggregation="median")
    assert system.x.tolist() == [1, 2]
    for agent, value in {"north": 4.25, "south": 4.5, "faulty": 1e6}.items():
        system.report(agent, 0, value)
    np.testing.assert_allclose(system.x, [4.5, 2])
    with pytest.raises(weir.errors.ServerError) as error:
        system.set(0, 1)
    assert error.value.reason == "reported_costs"
    system.withdraw("faulty")
    np.testing.assert_allclose(system.x, [4.375, 2])
    system.withdraw("north")
    system.withdraw("south")
    system.update(b=[7, 2])
    np.testing.assert_allclose(system.x, [7, 2])


def test_agents_join_expire_and_are_removed(server: weir.server.Server) -> None:
    system = server.live(np.eye(2), b, aggregation="median", agent_time_to_live=3600)
    system.join("mortal", time_to_live=0.2)
    system.report("mortal", 0, 5)
    system.report("faulty/1", 0, 100, confidence=0.5, network_latency=0.25)
    system.report("north", 0, 4)
    system.report("south", 0, 3)
    wait_until(lambda: system.agents()[1].state == "expired")

    faulty = system.agents()[0]
    assert (faulty.name, faulty.reports, faulty.deviation) == ("faulty/1", 1, 96)
    assert (faulty.confidence, faulty.network_latency, faulty.time_to_live) == (0.5, 0.25, 3600)

    system.remove_agent("faulty/1")
    system.withdraw("south")
    assert [agent.state for agent in system.agents()] == ["removed", "expired", "active", "left"]
    np.testing.assert_allclose(system.x, [4, 2])
    with pytest.raises(weir.WeirError) as error:
        system.report("faulty/1", 0, 100)
    assert error.value.reason == "agent_removed"


def test_public_key_may_be_the_text_that_keygen_prints(server: weir.server.Server) -> None:
    from nacl.signing import SigningKey  # Not installed where only the in-process tests run.

    keys = {"east": SigningKey.generate(), "west": SigningKey.generate()}
    system = server.live(np.eye(2), b)
    server.register_agent("east", bytes(keys["east"].verify_key).hex() + "\n")
    system.join("west", public_key=bytes(keys["west"].verify_key).hex())
    for row, (name, key) in enumerate(keys.items()):
        system.report(name, row, 5, sign=signer(key))
    np.testing.assert_allclose(system.x, [5, 5])
    with pytest.raises(weir.WeirError, match="public_key"):
        server.register_agent("bad", "not a key")


def test_signed_reports_are_verified_and_weighted(server: weir.server.Server) -> None:
    from nacl.signing import SigningKey  # Not installed where only the in-process tests run.

    key = SigningKey.generate()
    system = server.live(np.eye(2), b, labels=["a", "é"], aggregation="weighted_average")
    server.register_agent("north", bytes(key.verify_key))
    system.report("south", [0, 1], 0)
    for step in range(20):
        system.report("north", ["é" if step % 2 else 1, 0], [step, 5], confidence=0.25, sign=signer(key))
    system.report("north", 0, 5, confidence=0.25, time_to_live=600, sign=signer(key))
    with pytest.raises(weir.WeirError, match="signature"):
        system.report("north", 0, 100, sign=signer(SigningKey.generate()))
    np.testing.assert_allclose(system.x, [1, 3.8])
    system.withdraw("north", sign=signer(key))
    np.testing.assert_allclose(system.x, [0, 0], atol=1e-7)


@pytest.fixture
def validator_url(redis: str, tmp_path: Path) -> Iterator[str]:
    """The URL of a server that is the only validator in `tmp_path / "validators.json"`."""
    subprocess.run([find_binary(), "keygen", "node.key", "--add", "validators.json"], cwd=tmp_path, check=True)
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    flags = f"--bind {address} --store {redis} --validators validators.json --key node.key --parent {os.getpid()}"
    with subprocess.Popen([find_binary(), "serve", *flags.split()], cwd=tmp_path, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield f"http://{address}"
        process.kill()


def test_a_certificate_covers_the_latest_update_and_passes_an_independent_check(
    validator_url: str, tmp_path: Path
) -> None:
    server = weir.connect(validator_url)
    system = server.live(A, b, certified=True)
    system.add(0, 1)
    certificate = system.certificate("k8Zq1")
    assert (certificate.version, certificate.nonce, certificate.validators) == (1, "k8Zq1", ("node",))
    assert np.linalg.norm([2, 2] - A @ certificate.x) <= certificate.residual_norm_bound < 1e-7
    verified = weir.server.verify_certificate(certificate, tmp_path / "validators.json", A, [2, 2], nonce="k8Zq1")
    assert (verified.version, verified.x.tolist()) == (1, certificate.x.tolist())
    assert system.certificate().nonce != system.certificate().nonce
    with pytest.raises(weir.errors.ServerError) as error:
        server.live(A, b).certificate()
    assert error.value.reason == "not_certified"


@pytest.mark.filterwarnings("ignore:x may have no correct digits")
def test_verifier_rejects_another_system_and_an_inaccurate_solution(validator_url: str, tmp_path: Path) -> None:
    def verify(certificate: Any, *system: Any, **options: Any) -> weir.server.Certificate:
        return weir.server.verify_certificate(certificate, tmp_path / "validators.json", *system, **options)

    server = weir.connect(validator_url)
    certificate = server.live(A, b, certified=True).certificate()
    assert verify(certificate.json, any_system=True).nonce == certificate.nonce
    altered = json.loads(certificate.json) | {"x": [0, 0]}
    for arguments, options in [
        ((certificate, 2 * A, b), {}),
        ((certificate, A, [1, 3]), {}),
        ((certificate, A, b), {"nonce": "old"}),
        ((json.dumps(altered), A, b), {}),
    ]:
        with pytest.raises(weir.errors.InvalidCertificate):
            verify(*arguments, **options)
    for system, options in [((), {}), ((A,), {}), ((A, b), {"any_system": True})]:
        with pytest.raises(weir.errors.InvalidOption):
            verify(certificate, *system, **options)

    rod = 2.01 * np.eye(300) - np.eye(300, k=1) - np.eye(300, k=-1)
    ones = np.ones(300)
    loose = server.live(rod, ones, certified=True, method="jacobi", tolerance=0.9, update_tolerance=0).certificate()
    assert np.abs(loose.x - np.linalg.solve(rod, ones)).max() > 1
    with pytest.raises(weir.errors.InvalidCertificate):
        verify(loose, rod, ones)
    assert verify(loose, rod, ones, tolerance=0.95).version == 0


def test_feeds_and_reports_work_with_asyncio(server: weir.server.Server) -> None:
    async def main() -> np.ndarray:
        client = await aio.connect(server.url)
        async with client.live(np.eye(2), b, feeds="prices", aggregation="sum") as system:
            await client.feed("prices").add(1, 3)
            await client.feed("unused").delete()
            assert [feed.name for feed in await client.feeds()] == [feed.name for feed in await system.feeds()]
            await system.report("north", 0, 2)
            await system.report("south", 0, 4)
            return await system.x()

    np.testing.assert_allclose(asyncio.run(main()), [6, 5])

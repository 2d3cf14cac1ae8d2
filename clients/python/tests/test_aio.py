"""The asyncio interface."""

import asyncio
from typing import Any

import numpy as np
import pytest

import weir
from helpers import Backend, ChangingGrid, get_json, wait_until
from test_process import SLOW_SOLVE, when_running
from weir import aio


@pytest.fixture
def async_backend(backend: Backend) -> Any:
    return aio if backend is weir else aio.Server(backend)


def test_many_systems_are_updated_concurrently(async_backend: Any) -> None:
    async def run_steps(seed: int) -> None:
        steps = ChangingGrid(seed, side=6)
        async with async_backend.live(steps.A, steps.b) as system:
            for _ in range(10):
                changed = steps.step()
                assert await system.update(steps.A, steps.b) == changed
                steps.assert_solved_by(await system.x())
            await system.add(0, 1.0)
            await system.set((0, 0), 9.0)
            assert await system.verify()
            assert await system.residual_norm() < 1e-6
            assert await system.error_bound() < 1e-6
            assert len(await system.entries([1, 2])) == 2
            assert (await system.solve(np.ones((36, 2)))).shape == (36, 2)

    async def main() -> None:
        await asyncio.gather(*(run_steps(seed) for seed in range(20)))
        assert (await async_backend.solve(2 * np.eye(2), [2, 4])).x.tolist() == [1, 2]
        system = await async_backend.live(np.eye(2), [2, 4])
        await system.close()
        with pytest.raises(weir.errors.SolveError):
            await async_backend.solve([[0]], [1])

    asyncio.run(main())


def test_states_arrive_while_the_system_is_updated(async_backend: Any) -> None:
    async def main() -> None:
        async with async_backend.live(np.eye(2), [1, 1]) as system:
            seen = 0
            async for state in system.states():
                if state.converged:
                    seen += 1
                    await system.add(0, 1)
                if seen == 5:
                    break
            assert (await system.x())[0] == pytest.approx(6, rel=1e-7)

    asyncio.run(main())


def test_outputs_are_read_and_watched(async_backend: Any) -> None:
    async def main() -> None:
        async with async_backend.network([0, 0], [1, 1], [2, 1], [0, -3], ground=0, edge_names=["L1", "L2"]) as grid:
            assert list(await grid.outputs()) == ["L1", "L2"]
            for values in await grid.outputs("L2"), await anext(grid.watch("L2")):
                assert [output.value for output in values.values()] == pytest.approx([1])

    asyncio.run(main())


def test_cancelling_a_task_cancels_its_solve_on_the_server(server: weir.server.Server) -> None:
    async def main() -> None:
        task = asyncio.create_task(aio.Server(server).solve(**SLOW_SOLVE))
        loop = asyncio.get_running_loop()
        when_running(server, lambda: loop.call_soon_threadsafe(task.cancel))
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(main())
    wait_until(lambda: get_json(server.url, "status")["sessions"][0].get("end_reason") == "subscriber_disconnected")


def test_cancelling_a_task_cancels_its_solve_in_this_process() -> None:
    async def main() -> None:
        async with aio.live(**SLOW_SOLVE) as system:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(system.x(), 0.1)
            # This waits for the thread that was solving.
            await asyncio.wait_for(system.replace([[2]], [4]), 20)
            assert await system.x() == pytest.approx([2])

    asyncio.run(main())

"""`%load_ext weir` and `%%weir`, in a Jupyter kernel."""

from collections.abc import Callable, Iterator
from typing import Any
from xml.etree import ElementTree

import pytest
from jupyter_client.manager import start_new_kernel

Run = Callable[[str], dict[str, Any]]
SETUP = "from scipy.sparse import csc_array\nfrom scipy.sparse.linalg import cg, splu, spsolve\nA = csc_array([[2.0]])"
OWNER = "type(splu(A)).__module__.startswith('weir')"


@pytest.fixture
def run() -> Iterator[Run]:
    """Runs a cell, and returns the status and the content of the last message of each type."""
    manager, client = start_new_kernel()

    def run_cell(code: str) -> dict[str, Any]:
        messages: list[Any] = []
        reply = client.execute_interactive(code, output_hook=messages.append, timeout=120)
        outputs = {message["msg_type"]: message["content"] for message in messages}
        return outputs | {"ok": reply["content"]["status"] == "ok"}

    run_cell(SETUP)
    yield run_cell
    client.stop_channels()
    manager.shutdown_kernel(now=True)


def value(outputs: dict[str, Any]) -> str:
    return outputs["execute_result"]["data"]["text/plain"]


def rows(message: dict[str, Any]) -> list[list[str]]:
    page = ElementTree.fromstring(f"<div>{message['data']['text/html']}</div>")
    return [[cell.text for cell in row] for row in page.iterfind(".//tbody/tr")]


def test_the_extension_patches_until_it_is_unloaded(run: Run) -> None:
    assert value(run(OWNER)) == "False"
    for line in "%load_ext weir", "%load_ext weir", "%reload_ext weir":
        assert value(run(f"{line}\n{OWNER}")) == "True"
    assert value(run("cg.__globals__['__name__'].startswith('scipy')")) == "True"
    assert value(run(f"%unload_ext weir\n{OWNER}")) == "False"


def test_the_magic_reports_on_one_cell_each_time(run: Run) -> None:
    run("%load_ext weir")
    for number, how in (3, "1 factorized"), (4, "1 reused"):
        outputs = run("%%weir\n\nx = spsolve(A, [6])\ncg(A, x)\nfloat(x[0])")
        assert value(outputs) == "3.0"

        solved, left = rows(outputs["display_data"])
        assert solved[:3] == [f"In[{number}]:3", "spsolve", "1"]
        assert solved[-1] == how
        assert left[1] == "cg"
        assert left[-1] == "--iterative"

    assert "execute_result" not in run("%%weir\nx;")
    assert value(run(f"x.size and {OWNER}")) == "True"


def test_an_error_fails_the_cell_and_still_shows_the_report(run: Run) -> None:
    run("%load_ext weir")
    outputs = run("%%weir --check\nspsolve(A, [6])\n1 / 0")
    assert not outputs["ok"]
    assert outputs["error"]["ename"] == "ZeroDivisionError"
    assert len(rows(outputs["display_data"])) == 1


def test_an_unknown_option_fails_the_cell(run: Run) -> None:
    assert run("%load_ext weir")["ok"]
    assert not run("%%weir --fast\npass")["ok"]


def test_the_report_of_a_patch_displays_as_a_table(run: Run) -> None:
    outputs = run("import weir\nwith weir.patch_scipy() as patch: spsolve(A, [6])\npatch.report()")
    assert rows(outputs["execute_result"])[0][1] == "spsolve"

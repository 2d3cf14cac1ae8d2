"""The installed C library, with only a C compiler and pkg-config. `.ci/run` runs this file."""

import sys
from pathlib import Path

import pytest
from toolchain import build, output

HERE = Path(__file__).parent
STRICT = "-Wall", "-Wextra", "-Wpedantic", "-Werror"


def test_newton_loop_of_the_manual_prints_the_solution_of_bratus_problem(example, tmp_path):
    source, expected = example("c", ".c")
    assert output(build(source, tmp_path, *STRICT)).strip() == expected == "u(1/2) = 0.14054"


def test_every_function_works_and_rejects_invalid_arguments(tmp_path):
    version = output(build(HERE / "interface.c", tmp_path, *STRICT, "-pthread"))
    assert version == output("pkg-config", "--modversion", "weir")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists its threads in /proc")
def test_threads_start_only_on_request_and_change_no_bit(tmp_path):
    output(build(HERE / "threads.c", tmp_path, *STRICT))

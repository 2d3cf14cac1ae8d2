"""The installed C library, with only a C compiler and pkg-config. `.ci/run` runs this file."""

import platform
import sys
from pathlib import Path

import pytest
from toolchain import build, output

HERE = Path(__file__).parent
STRICT = "-Wall", "-Wextra", "-Wpedantic", "-Werror"
needs_glibc = pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the program uses extensions of glibc")


def test_newton_loop_of_the_manual_prints_the_solution_of_bratus_problem(example, tmp_path):
    source, expected = example("c", ".c")
    assert output(build(source, tmp_path, *STRICT)).strip() == expected == "u(1/2) = 0.14054"


def test_every_function_works_and_rejects_invalid_arguments(tmp_path):
    version = output(build(HERE / "interface.c", tmp_path, *STRICT, "-pthread"))
    assert version == output("pkg-config", "--modversion", "weir")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists its threads in /proc")
def test_threads_start_only_on_request_and_change_no_bit(tmp_path):
    output(build(HERE / "threads.c", tmp_path, *STRICT))


@needs_glibc
def test_floating_point_settings_of_the_host_change_no_bit_and_are_restored(tmp_path):
    output(build(HERE / "traps.c", tmp_path, *STRICT, "-pthread"))


@needs_glibc
@pytest.mark.parametrize("program", ["fork.c", "first_fork.c"])
def test_forked_child_works_while_another_thread_is_in_the_library(tmp_path, program):
    output(build(HERE / program, tmp_path, *STRICT, "-pthread", "-ldl"))


@needs_glibc
@pytest.mark.parametrize(("side", "threads"), [(6, 1), (20, 1), (20, 2)])
def test_every_call_succeeds_or_reports_that_memory_is_short(tmp_path, side, threads):
    steps_per_doubling = 2
    output(build(HERE / "memory.c", tmp_path, *STRICT), side, threads, steps_per_doubling)

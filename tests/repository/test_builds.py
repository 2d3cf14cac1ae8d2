"""The documented commands share their builds. These tests read Cargo's plans, and compile nothing."""

import functools
import json
import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

# `cargo run` cannot print its plan, so this stands for it.
RUN = "build --bin weir"


@functools.cache
def plan(command):
    """Return the units of work of a Cargo command."""
    arguments = ["cargo", *command.split(), "--locked", "--unit-graph", "-Z", "unstable-options"]
    output = subprocess.check_output(arguments, cwd=ROOT, env=os.environ | {"RUSTC_BOOTSTRAP": "1"})
    return json.loads(output)["units"]


def builds(command):
    """Map a key that changes whenever Cargo would compile a library or an executable again to its name."""
    units = plan(command)

    @functools.cache
    def key(index):
        unit = units[index]
        profile = {name: value for name, value in unit["profile"].items() if name not in ("name", "strip")}
        inputs = sorted(key(dependency["index"]) for dependency in unit["dependencies"])
        return hash(repr((unit["pkg_id"], unit["target"], unit["mode"], unit["features"], profile, inputs)))

    return {
        key(index): (unit["pkg_id"], unit["target"]["name"])
        for index, unit in enumerate(units)
        if unit["mode"] == "build"
    }


def repeated_builds(first, second):
    """Return the names of the libraries and executables that `second` compiles instead of reusing those of `first`.

    A library of the procedural macros, such as `syn`, is reused even if a test links another build of it.
    """
    built = builds(first)
    needed = builds(second)
    unused = {name for key, name in built.items() if key not in needed}
    return [name for key, name in needed.items() if key not in built and name in unused]


def cargo_command_of(function):
    """Return the Cargo command that a function of `.ci/run` would run."""
    script = f"""
        source .ci/run
        cargo() {{ echo "$@"; }}
        install_built_wheel() {{ :; }}
        {function}
    """
    command = subprocess.check_output(["bash", "-c", script, ".ci/test"], cwd=ROOT, text=True)
    return command.replace("--locked", "")


def solver_profile(command):
    return next(unit["profile"] for unit in plan(command) if unit["target"]["name"] == "weir_solver")


@pytest.mark.parametrize("command", ["test", "test --test tools", "build --workspace --exclude weir-wasm"])
def test_nothing_is_compiled_again_after_cargo_run(command):
    repeated = repeated_builds(RUN, command)
    assert repeated == [], "give the binary the features that the tests or the bindings enable; see Cargo.toml"


def test_solver_level_compiles_nothing_again_for_the_python_package():
    solver_tests = "test --profile checked --package weir-solver --package weir-python"
    assert repeated_builds(solver_tests, cargo_command_of("build_checked_python_package")) == []


def test_cargo_test_covers_every_crate_of_the_server_but_not_the_tools():
    tested = {unit["target"]["name"] for unit in plan("test") if unit["mode"] == "test"}
    crates = {name for _, name in builds(RUN).values() if name.startswith("weir")}
    assert tested >= crates | {"it"}
    assert "tools" not in tested


def test_checked_profile_has_the_solvers_assertions():
    profile = solver_profile("build --profile checked")
    assert profile["debug_assertions"]
    assert profile["overflow_checks"]


@pytest.mark.parametrize("profile", ["release", "dist"])
def test_released_executable_has_no_seeded_bugs(profile):
    assert not any(unit["profile"]["debug_assertions"] for unit in plan(f"{RUN} --profile {profile}"))

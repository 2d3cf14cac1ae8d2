"""`.ci/run` installs system packages only if CI is set or the user agrees."""

import os
import pty
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

# Prints the privileged commands instead of running them.
SCRIPT = """
source .ci/tools.sh
apt-get() { :; }
as_root() { echo "as root: $*" >&2; }
need_packages present:sh first-missing second-missing:/no/such/file
"""


def need_packages(stdin=subprocess.DEVNULL, **variables):
    environment = {"PATH": os.environ["PATH"], **variables}
    return subprocess.run(
        ["bash", "-c", SCRIPT], cwd=ROOT, env=environment, stdin=stdin, capture_output=True, text=True, timeout=60
    )


def answer_on_terminal(answer):
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, answer.encode() + b"\n")
        return need_packages(stdin=terminal)
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.parametrize("run", [need_packages, lambda: answer_on_terminal(""), lambda: answer_on_terminal("n")])
def test_without_consent_the_command_is_printed(run):
    result = run()
    assert result.returncode == 1
    assert "as root" not in result.stderr
    assert result.stderr.endswith("sudo apt-get install first-missing second-missing\n")


@pytest.mark.parametrize("run", [lambda: need_packages(CI="true"), lambda: answer_on_terminal("y")])
def test_with_consent_the_missing_packages_are_installed(run):
    result = run()
    assert result.returncode == 0
    assert result.stderr.endswith("--no-install-recommends first-missing second-missing\n")

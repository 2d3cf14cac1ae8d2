"""systemd accepts deploy/weir.service, and its command and settings work. No service manager is run."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from conftest import ROOT, WEIR, run

UNIT = (ROOT / "deploy/weir.service").read_text().replace("/usr/local/bin/weir", WEIR)


def settings(name: str) -> list[str]:
    return re.findall(rf"^{name}=(.*)$", UNIT, re.MULTILINE)


def environment(state_root: Path) -> dict[str, str]:
    return dict(setting.replace("%S", str(state_root)).split("=", 1) for setting in settings("Environment"))


@contextmanager
def service(state_root: Path) -> Iterator[str]:
    """Runs the unit's command on a free port, and yields its URL. It must then stop cleanly on SIGTERM."""
    command = [*settings("ExecStart")[0].split(), "--bind", "127.0.0.1:0", "--parent", str(os.getpid())]
    with subprocess.Popen(command, env=environment(state_root), stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout
            yield server.stdout.readline().split()[-1]
        finally:
            server.terminate()
            server.communicate(timeout=60)
    assert server.returncode == 0


def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    unit = tmp_path / "weir.service"
    unit.write_text(UNIT)
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    # An unknown setting is only a warning, and the machine's own units can have some too.
    assert unit.name not in done.stderr


def test_stop_timeout_leaves_time_after_the_drain(tmp_path: Path) -> None:
    drain_seconds = int(environment(tmp_path)["WEIR_DRAIN_TIMEOUT"].removesuffix("s"))
    assert int(settings("TimeoutStopSec")[0].removesuffix("s")) >= drain_seconds + 30


def test_session_survives_a_restart_in_the_state_directory(tmp_path: Path) -> None:
    curl = ["curl", "--silent", "--show-error", "--fail", "--noproxy", "*"]
    system = json.dumps({"matrix": [[2]], "vector": [1]})
    with service(tmp_path) as url:
        run(*curl, f"{url}/api/v1/sessions?session_id=plant&live=true", "--json", system)
    with service(tmp_path) as url:
        assert json.loads(run(*curl, f"{url}/api/v1/sessions/plant/system"))["vector"] == [1]
    assert [path.name for path in tmp_path.iterdir()] == settings("StateDirectory")

"""The report of `python -m weir` survives trouble with its files and SIGTERM, and leaves the program alone."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from test_patch_command import WORK, count_calls, run
from weir.__main__ import INCOMPLETE
from weir._patch import journal
from weir._patch.report import CallSite

pytestmark = pytest.mark.posix

SITE = CallSite("splu", "a.py", 1, calls=1)
PRELUDE = f"""{WORK}
import glob, os, resource, shutil, signal, sys
def in_worker(action):
    if not os.fork():
        action()
        os._exit(0)
    assert os.wait()[1] == 0
def journals():
    return glob.glob(os.environ["TMPDIR"] + "/weir-*")[0]
solve(1)
"""


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> journal.Directory:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return journal.Directory.create()


def test_a_journal_stays_small(directory: journal.Directory) -> None:
    writer = journal.Journal(directory)
    frequent = CallSite("solve", "a.py", 1)
    writer.write(SITE, [SITE])
    for _ in range(3 * journal.MAX_APPENDED_LINES):
        frequent.calls += 1
        writer.write(frequent, [SITE, frequent])

    (path,) = Path(directory.path).iterdir()
    assert len(path.read_text().splitlines()) <= journal.MAX_APPENDED_LINES + 2
    assert journal.read_journals(directory) == ([[SITE, frequent]], True)


@pytest.mark.parametrize(
    "garbage",
    [b'{"function": "so', b"\xff\x00\n", b"[]\n", b"{}\n", b"[" * 100_000]
    + [json.dumps(vars(SITE) | {field: ["x"]}).encode() for field in [*vars(SITE), "unknown"]],
    ids=lambda garbage: str(len(garbage)),
)
def test_a_damaged_line_loses_no_other(garbage: bytes, directory: journal.Directory) -> None:
    journal.Journal(directory).write(SITE, [SITE])
    (path,) = Path(directory.path).iterdir()
    path.write_bytes(path.read_bytes() + garbage)
    assert journal.read_journals(directory) == ([[SITE]], False)


PLANTS = {
    "nothing": lambda other, path: None,
    "a symbolic link": os.symlink,
    "a hard link": os.link,
    "a pipe": lambda other, path: os.mkfifo(path),
    "an empty file": lambda other, path: path.touch(),
}


@pytest.mark.parametrize("plant", PLANTS.values(), ids=PLANTS)
def test_a_replaced_journal_is_written_again(
    plant: Callable[[Path, Path], None], directory: journal.Directory, tmp_path: Path
) -> None:
    writer = journal.Journal(directory)
    writer.write(SITE, [SITE])
    (path,) = Path(directory.path).iterdir()
    other = tmp_path / "results.csv"
    other.write_bytes(b"x" * path.stat().st_size)
    content = other.read_bytes()

    path.unlink()
    plant(other, path)
    assert journal.read_journals(directory).processes == []

    plant(other, Path(f"{path}.new"))
    later = CallSite("solve", "a.py", 2)
    writer.write(later, [SITE, later])
    assert other.read_bytes() == content
    assert journal.read_journals(directory) == ([[SITE, later]], True)


def test_a_replaced_directory_is_neither_written_nor_removed(directory: journal.Directory, tmp_path: Path) -> None:
    other = tmp_path / "results"
    other.mkdir()
    os.rmdir(directory.path)
    os.symlink(other, directory.path)

    journal.Journal(directory).write(SITE, [SITE])
    directory.remove()
    assert not list(other.iterdir())
    assert os.path.exists(directory.path)


def test_there_is_no_directory_if_none_is_writable(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(os, "mkdir", refuse)
    assert journal.read_journals(journal.Directory.create()) == ([], False)


TROUBLES = {
    "deleted": "shutil.rmtree(journals()); in_worker(lambda: solve(1))",
    "full": "resource.setrlimit(resource.RLIMIT_FSIZE, (20, 20)); in_worker(lambda: solve(1))",
    "garbage": "open(journals() + '/a.jsonl', 'wb').write(bytes(range(256))); os.mkdir(journals() + '/b.jsonl')",
    "no descriptors": "resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0)); in_worker(lambda: solve(1))",
}


@pytest.mark.parametrize("trouble", TROUBLES.values(), ids=TROUBLES)
def test_the_report_has_the_main_process_and_says_what_is_missing(trouble: str, tmp_path: Path) -> None:
    result = run("--report", "-c", PRELUDE + trouble, TMPDIR=str(tmp_path))
    assert result.returncode == 0, result.stderr
    assert count_calls(result.stderr) == 1
    assert result.stderr.endswith(f"{INCOMPLETE}\n")


def test_the_program_still_chooses_its_temporary_directory(tmp_path: Path) -> None:
    program = f"import os, tempfile; os.environ['TMPDIR'] = {str(tmp_path)!r}; print(tempfile.gettempdir())"
    result = run("--report", "-c", program, TMPDIR=str(tmp_path / "missing"))
    assert result.stdout == f"{tmp_path}\n"
    assert INCOMPLETE not in result.stderr


REDIRECTIONS = {
    "sys.stderr.close()": 1,
    "sys.stderr = None": 1,
    "sys.stderr = open('data', 'w')": 1,
    "os.close(2); file = open('data', 'w')": 1,
    "os.closerange(3, 99); file = open('data', 'w')": 1,
    "os.closerange(2, 99); files = [open('data', 'w') for _ in range(9)]": 0,
    "in_worker(lambda: (solve(1), os.closerange(0, 99), [os.open('data', os.O_RDWR) for _ in range(9)], solve(1)))": 3,
}


@pytest.mark.parametrize("redirection", REDIRECTIONS)
def test_the_report_never_goes_to_a_file_of_the_program(redirection: str, tmp_path: Path) -> None:
    (tmp_path / "data").touch()
    result = run("--report", "-c", PRELUDE + redirection, cwd=tmp_path)
    assert result.returncode == 0, result.stderr
    assert result.stdout == ""
    assert (tmp_path / "data").read_text() == ""
    assert count_calls(result.stderr) == REDIRECTIONS[redirection]


@pytest.mark.parametrize("action", ["SIG_IGN", "SIG_DFL"])
def test_an_unwritable_standard_error_does_not_change_the_exit_status(action: str) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    program = f"import signal, weir; signal.signal(signal.SIGPIPE, signal.{action}); weir.patch_scipy(report=True)"
    result = subprocess.run([sys.executable, "-m", "weir", "--report", "-c", program], stderr=writer)
    os.close(writer)
    assert result.returncode == 0


HANDLERS = {
    "none": "",
    "ignored": "signal.signal(signal.SIGTERM, signal.SIG_IGN)",
    "exits": "signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))",
    "if unset": "if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL: signal.signal(signal.SIGTERM, lambda *_: 0)",
    "chains": "old = signal.signal(signal.SIGTERM, lambda *arguments: callable(old) and old(*arguments))",
    "restored": "signal.signal(signal.SIGTERM, signal.signal(signal.SIGTERM, print))",
    "raises again": "def end(number, _): signal.signal(number, signal.SIG_DFL); signal.raise_signal(number)\n"
    "signal.signal(signal.SIGTERM, end)",
}


@pytest.mark.parametrize("handler", HANDLERS.values(), ids=HANDLERS)
def test_sigterm_has_its_usual_effect_and_the_report_is_printed(handler: str, tmp_path: Path) -> None:
    program = (
        f"{PRELUDE}{handler}\nimport atexit; atexit.register(print, 'exit', flush=True)\n"
        "try: signal.raise_signal(signal.SIGTERM)\nfinally: print('finally', flush=True)"
    )
    expected = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    result = run("--report", "-c", program, TMPDIR=str(tmp_path))

    assert result.returncode == expected.returncode
    assert result.stdout == expected.stdout
    assert count_calls(result.stderr) == 1
    assert not list(tmp_path.iterdir())


def test_sigterm_ends_a_waiting_program() -> None:
    program = f"{PRELUDE}print(flush=True)\nwhile True: __import__('select').select([], [], [], 1)"
    command = [sys.executable, "-m", "weir", "--report", "-c", program]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        process.stdout.readline()
        process.terminate()
        _, report = process.communicate(timeout=300)
    assert count_calls(report) == 1
    assert process.returncode == -signal.SIGTERM


def test_sigterm_ends_a_child_that_was_just_forked() -> None:
    program = """
import os, signal
for _ in range(50):
    reader, writer = os.pipe()
    if not (child := os.fork()):
        os.read(reader, 1)
        os._exit(0)
    os.kill(child, signal.SIGTERM)
    os.write(writer, b"x")
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGTERM
"""
    result = run("--report", "-c", program)
    assert result.returncode == 0, result.stderr
    assert len(result.stderr.splitlines()) == 1

"""Makes the toolchain of benches/c importable, and extracts the programs of the manual."""

import re
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT / "benches/c"))


@pytest.fixture
def example(tmp_path: Path):
    """Return a function that writes the manual's first block in a language, and returns it with its stated output."""

    def write(language: str, suffix: str) -> tuple[Path, str]:
        page = (ROOT / "docs/solver/c.md").read_text(encoding="utf-8")
        code, expected = re.search(rf"```{language}\n(.*?)```.*?It prints `(.*?)`", page, re.DOTALL).groups()
        source = tmp_path / f"example{suffix}"
        source.write_text(code)
        return source, expected

    return write

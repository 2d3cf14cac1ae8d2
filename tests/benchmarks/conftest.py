"""Makes the modules of benches/ importable."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "benches"))

import common  # noqa: F401  It must be imported before NumPy.

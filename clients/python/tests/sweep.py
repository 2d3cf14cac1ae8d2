"""The size of randomized sweeps."""

import os


def sample_or_full(sample: int, full: int) -> int:
    """Return `full` if FULL_SWEEPS is set, as it is in the system jobs, and otherwise `sample`."""
    return full if "FULL_SWEEPS" in os.environ else sample

"""The directory that ``python -m weir`` puts on ``PYTHONPATH``."""

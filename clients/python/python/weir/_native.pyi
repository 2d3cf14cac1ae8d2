"""Types of the extension module, whose source is in ``clients/python/src``."""

from typing import NoReturn

def panic(message: str) -> NoReturn: ...

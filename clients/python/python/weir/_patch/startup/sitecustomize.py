"""Installs the hook of ``python -m weir`` in a descendant process.

The command puts this directory on ``PYTHONPATH``, so any Python that the program starts runs this file. Its syntax must
be valid in all of them, including Python 2.7.
"""

import os
import sys

if __name__ == "sitecustomize":
    hook_module = __import__("_weir_hook") if sys.version_info[:2] >= (3, 10) else None

    # Run the `sitecustomize` that this one hides, if there is one.
    sys.path[:] = [folder for folder in sys.path if folder != os.path.dirname(__file__)]
    this_module = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError as error:
        if getattr(error, "name", __name__) != __name__:
            raise
    finally:
        sys.modules.setdefault(__name__, this_module)
        if hook_module and hook_module.VARIABLE in os.environ:
            hook_module.Hook(os.environ[hook_module.VARIABLE]).install()

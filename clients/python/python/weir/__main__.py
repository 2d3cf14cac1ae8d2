"""``python -m weir`` runs the ``weir`` executable, even if it is not on ``PATH``."""

import os
import sys

from weir._binary import find_binary

binary = find_binary()
os.execv(binary, [binary, *sys.argv[1:]])

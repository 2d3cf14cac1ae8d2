"""A flame front on 100 × 100 cells, by implicit time steps. It uses only SciPy; run it with `python -m weir`."""

import numpy as np
from scipy import sparse
from scipy.sparse.linalg import spsolve

line = sparse.diags([-1.0, 2.0, -1.0], [-1, 0, 1], shape=(100, 100))
diffusion = sparse.kronsum(line, line, format="csc")
burnt = np.zeros(10_000)
burnt[5_050] = 1.0
for _ in range(100):
    growth = sparse.diags(1.0 - burnt)
    burnt = spsolve(sparse.identity(10_000) + 0.25 * (diffusion - growth), burnt)
print(f"{burnt.mean():.1%} has burnt")

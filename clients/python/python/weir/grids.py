"""Power grids, which :func:`weir.from_pandapower` opens."""

from weir._grid.grid import Grid
from weir._grid.results import LoadingSeries, plot_loadings

__all__ = ["Grid", "LoadingSeries", "plot_loadings"]

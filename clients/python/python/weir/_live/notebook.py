"""The HTML view of a live system in a notebook: its size, its method and a plot of its residual."""

from __future__ import annotations

import math
from collections.abc import Sequence
from html import escape
from typing import TypedDict

from weir._solve import describe_method

LEFT = 40
WIDTH = 320
HEIGHT = 80
MARGIN = 8
"""Layout of the plot, in pixels. `LEFT` is the space for the tick labels."""
MUTED = "opacity:.75"


class _Status(TypedDict):
    unknowns: int
    nonzeros: int
    settled: bool
    method: str
    preconditioner: str


class Status(_Status, total=False):
    """What the view shows. The status of a session on a server has these fields."""

    residual_norm: float
    unsolvable_reason: str


def render_status(status: Status, update_count: int, residuals: Sequence[float]) -> str:
    """Return an HTML fragment that inherits the page's colors, so that it suits light and dark themes."""
    fields = {
        "system": f"{status['unknowns']:,} unknowns, {status['nonzeros']:,} nonzeros, {update_count:,} updates",
        "state": "solved" if status["settled"] else status.get("unsolvable_reason", "solving"),
        "method": describe_method(status["method"], status["preconditioner"]),
        "residual": f"{status['residual_norm']:.3g}" if "residual_norm" in status else "not known yet",
    }
    rows = "".join(
        f'<tr><th scope="row" style="text-align:left;font-weight:normal;{MUTED}">{name}</th>'
        f'<td style="text-align:left">{escape(value)}</td></tr>'
        for name, value in fields.items()
    )
    return f'<div><table style="color:inherit">{rows}</table>{render_residual_plot(residuals)}</div>'


def render_residual_plot(residuals: Sequence[float]) -> str:
    """Return a log-scale SVG plot of the residual norms, or an empty string if fewer than two are positive."""
    logs = [math.log10(norm) for norm in residuals if norm > 0]
    if len(logs) < 2:
        return ""

    low = math.floor(min(logs))
    high = math.ceil(max(logs))
    x_step = (WIDTH - LEFT - MARGIN) / (len(logs) - 1)
    y_step = (HEIGHT - 2 * MARGIN) / max(high - low, 1)
    points = " ".join(
        f"{LEFT + step * x_step:.1f},{MARGIN + (high - log) * y_step:.1f}" for step, log in enumerate(logs)
    )

    tick_labels = "".join(
        f'<text x="{LEFT - 6}" y="{y}" text-anchor="end" dominant-baseline="middle">1e{power}</text>'
        for power, y in ((high, MARGIN), (low, HEIGHT - MARGIN))
    )
    axes = f"M{LEFT} {MARGIN}V{HEIGHT - MARGIN}H{WIDTH - MARGIN}"
    label = f"residual norm of the last {len(logs)} states, between 1e{high} and 1e{low}"

    return (
        f'<svg role="img" aria-label="{label}" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" '
        f'style="color:inherit;font-size:11px"><g fill="currentColor" style="{MUTED}">{tick_labels}</g>'
        f'<g fill="none" stroke="currentColor"><path d="{axes}" opacity=".3"/>'
        f'<polyline points="{points}" stroke-width="1.5"/></g></svg>'
    )

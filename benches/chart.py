"""Draws the chart of the benchmark page: the speedup over SciPy in every recorded application, on a log axis."""

import math

from applications import WITH_REUSE

WIDTH = 640
TOP = 84
ROW = 16
LEFT = 165
RIGHT = 575
TICKS = 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50, 100
INK = "#1f2328"
MUTED = "#59636e"
GRID = "#d1d9e0"
WEIR = "#54aeff"
PEER = "#953800"


def text(x: float, y: float, content: str, size: int = 12, fill: str = INK, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y}" font-size="{size}" fill="{fill}" text-anchor="{anchor}">{content}</text>'


def bar(start: float, end: float, y: float) -> str:
    return f'<path d="M{start:.1f} {y - 4}H{end:.1f}" stroke="{WEIR}" stroke-width="11"/>'


def dot(x: float, y: float) -> str:
    return f'<circle cx="{x:.1f}" cy="{y - 4}" r="3.5" fill="{PEER}"/>'


def svg(results: dict) -> str:
    rows = []
    for name, result in results["applications"].items():
        times = result["alternatives"]
        with_reuse = min(filter(None, map(times.get, WITH_REUSE)))
        rows.append((times["SciPy"] / result["weir"], times["SciPy"] / with_reuse, name))

    ratios = [1, *(ratio for row in rows for ratio in row[:2])]
    low = min(ratios)
    high = max(ratios)

    def position(ratio: float) -> float:
        return LEFT + (RIGHT - LEFT) * math.log(ratio / low) / math.log(high / low)

    bottom = TOP + ROW * len(rows)
    height = bottom + 22
    shapes = [
        # An opaque background keeps the text legible in any theme of the page.
        f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="8" fill="#fff" stroke="{GRID}"/>',
        text(16, 26, f"Speedup over SciPy's sparse solver in {len(rows)} applications", 16),
        text(16, 43, "CPU time in the solver, one thread, log scale", fill=MUTED),
        bar(16, 34, 62) + text(40, 62, "weir, with unchanged calls"),
        dot(215, 62) + text(225, 62, "best of KLU, CHOLMOD and PARDISO, with handwritten reuse"),
    ]

    for tick in (ratio for ratio in TICKS if low <= ratio <= high):
        shapes.append(f'<path d="M{position(tick):.0f} {TOP - 12}V{bottom - 8}" stroke="{GRID}"/>')
        shapes.append(text(position(tick), bottom + 7, f"{tick}×", fill=MUTED, anchor="middle"))

    for y, (ratio, peer, name) in zip(range(TOP, bottom, ROW), sorted(rows, reverse=True)):
        shapes += [
            text(16, y, name.replace("_", " ")),
            bar(position(1), position(ratio), y) + dot(position(peer), y),
            text(WIDTH - 16, y, f"{ratio:.1f}×", anchor="end"),
        ]

    attributes = f'width="{WIDTH}" viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {attributes}>', *shapes, "</svg>\n"])

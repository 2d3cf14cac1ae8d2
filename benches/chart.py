"""Draws the README's chart: weir's speed relative to the fastest alternative, on a log axis."""

import math

from common import fastest, speedup

TASKS = [
    # The part of the results, the task, its label, and the system.
    ("loop", "heat-1m/local", "Change b, read one entry of x", "heat equation, 1M unknowns"),
    ("loop", "convection-250k/1-of-A", "Change one entry of A", "convection, 250k unknowns"),
    ("applications", "pandapower_series", "Run pandapower's power flows", "drop-in, 5k unknowns"),
    ("what_if", "case9241pegase", "Screen all line outages", "power grid, 9k buses"),
    ("loop", "grid/splu-128", "Solve 128 right-hand sides", "power grid, 9k buses"),
    ("cold", "poisson2d-1m", "Solve once", "2D Poisson, 1M unknowns"),
    ("cold", "beam", "Solve once", "3D elasticity, 32k unknowns"),
    ("loop", "jacobian/newton", "Take a Newton step", "AC power flow, 17k unknowns"),
    ("loop", "pagerank-65k/1-of-A", "Change one entry of A", "PageRank, 65k pages"),
    ("loop", "grid/1-of-b", "Change one entry of b", "power grid, 9k buses"),
]
WIDTH, TOP, ROW, LEFT, RIGHT = 600, 62, 38, 225, 570
INK, MUTED, GRID, FASTER, SLOWER = "#1f2328", "#59636e", "#d1d9e0", "#0969da", "#bc4c00"


def text(x: float, y: float, content: str, size: int, fill: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y}" font-size="{size}" fill="{fill}" text-anchor="{anchor}">{content}</text>'


def svg(results: dict) -> str:
    bars = [(results[part][task], label, system) for part, task, label, system in TASKS]
    bars.sort(key=lambda bar: -speedup(bar[0]))
    low, high = min(0.1, speedup(bars[-1][0])), max(100, speedup(bars[0][0]))

    def position(ratio: float) -> float:
        return LEFT + (RIGHT - LEFT) * math.log(ratio / low) / math.log(high / low)

    parts = "applications", "cold", "loop", "what_if"
    wins = [speedup(result) >= 1 for part in parts for result in results[part].values()]
    score = f"Of all {len(wins)} benchmarks, weir wins {sum(wins)}."
    bottom, even = TOP + ROW * len(bars), position(1)
    height = bottom + 32
    shapes = [
        # An opaque background keeps the text legible in any theme of the page.
        f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="8" fill="#fff" stroke="{GRID}"/>',
        text(16, 28, "Speed of weir relative to the fastest alternative", 16, INK),
        text(16, 47, f"CPU time from Python, one thread, log scale. {score}", 12, MUTED),
    ]
    for tick in (0.1, 1, 10, 100):
        shapes.append(f'<path d="M{position(tick):.0f} {bottom}v6" stroke="{MUTED}"/>')
        shapes.append(text(position(tick), bottom + 20, f"{tick}×", 12, MUTED, "middle"))
    for row, (result, label, system) in enumerate(bars):
        y, ratio, (peer, _) = TOP + ROW * row, speedup(result), fastest(result["alternatives"])
        start, end = sorted((even, position(ratio)))
        factor, color, verdict = (ratio, FASTER, "faster") if ratio >= 1 else (1 / ratio, SLOWER, "slower")
        # A long bar holds its own caption.
        x, first, second = (start + 8, "#fff", "#fff") if end > RIGHT - 120 else (end + 8, color, MUTED)
        shapes += [
            text(16, y + 15, label, 13, INK),
            text(16, y + 30, system, 12, MUTED),
            f'<rect x="{start:.1f}" y="{y + 2}" width="{end - start:.1f}" height="{ROW - 5}" fill="{color}"/>',
            text(x, y + 16, f'<tspan font-weight="bold">{factor:.{int(factor < 10)}f}× {verdict}</tspan>', 13, first),
            text(x, y + 30, f"than {peer}", 12, second),
        ]
    shapes.append(f'<path d="M{even:.0f} {TOP - 2}V{bottom}M{LEFT} {bottom}H{RIGHT}" stroke="{MUTED}"/>')
    attributes = f'width="{WIDTH}" viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {attributes}>', *shapes, "</svg>\n"])

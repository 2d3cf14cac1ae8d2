"""The statistics of patched calls, and their presentation as text and HTML."""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from html import escape

from weir._factorization.reasons import hint_for

METHODS = ("reused", "updated", "refactorized", "factorized", "iterated", "substituted")
"""The ways in which weir solves a call. Any other description of a call is a reason to leave it to SciPy."""

NUMERIC_COLUMNS = frozenset(("calls", "time (ms)", "SciPy (ms)", "speedup", "difference"))

Key = tuple[str, str, int]
"""The function, the file and the line of a call site."""

Table = list[list[str]]
"""Rows of cells. The first has the headings."""


@dataclass
class CallSite:
    """The calls of one function from one line of a program, under :func:`patch_scipy`.

    Attributes
    ----------
    function : str
        The name of a solver in ``scipy.sparse.linalg``, or ``solve`` for the solves with the factorizations from that
        line.
    file, line : str, int
        The location of the call.
    calls : int
        The number of calls.
    seconds : float
        Their elapsed time, without that of the solvers that they call in turn.
    methods : Counter of str
        How many calls ``reused`` a factor, ``updated`` one, ``refactorized`` with an earlier analysis, ``factorized``
        from scratch, ``iterated``, ``substituted`` with a triangular matrix, or were left to ``scipy``.
    reasons : Counter of str
        How many calls were left to SciPy for each reason.
    reason_seconds : dict of str to float
        The elapsed time of those calls.
    nearly_singular : int
        The number of matrices that were singular or nearly so.
    scipy_seconds : float
        With `check`, the elapsed time of SciPy for the same calls. It is 0 for a solver that is not replaced.
    difference : float
        With `check`, the largest difference from SciPy's solution, relative to its largest entry. It is infinite if
        only one of the two has failed.
    """

    function: str
    file: str
    line: int
    calls: int = 0
    seconds: float = 0.0
    methods: Counter[str] = field(default_factory=Counter)
    reasons: Counter[str] = field(default_factory=Counter)
    reason_seconds: dict[str, float] = field(default_factory=dict)
    nearly_singular: int = 0
    scipy_seconds: float = 0.0
    difference: float = 0.0


class Report(str):
    """Text that a notebook displays as tables."""

    _html: str

    def __repr__(self) -> str:
        return str(self)

    def _repr_html_(self) -> str:
        return self._html


def merge(sites: Iterable[CallSite]) -> list[CallSite]:
    """Add up the statistics that several processes have for the same site."""
    totals: dict[Key, CallSite] = {}
    for site in sites:
        key = site.function, site.file, site.line
        total = totals.setdefault(key, CallSite(*key))

        total.calls += site.calls
        total.seconds += site.seconds
        total.methods.update(site.methods)
        total.reasons.update(site.reasons)
        for reason, seconds in site.reason_seconds.items():
            total.reason_seconds[reason] = total.reason_seconds.get(reason, 0.0) + seconds
        total.nearly_singular += site.nearly_singular
        total.scipy_seconds += site.scipy_seconds
        total.difference = max(total.difference, site.difference)
    return list(totals.values())


def render(sites: Iterable[CallSite], elapsed: float, workers: int | None = None) -> Report:
    """Describe the `sites` of a run of `elapsed` seconds. They include so many `workers`, if those were counted."""
    sites = sorted(sites, key=lambda site: -site.seconds)
    left = sum(sum(site.reason_seconds.values()) for site in sites)
    sections = [(_summary(sites, elapsed, workers), _solved_table(sites))]
    if any(site.reasons for site in sites):
        title = f"Calls that were left to SciPy took {_milliseconds(left)} ms of the total:"
        sections.append((title, _reason_table(sites)))
    report = Report("\n\n".join("\n".join([title, *_as_lines(table)]) for title, table in sections))
    report._html = "".join(f"<p>{escape(title)}</p>{_as_html(table)}" for title, table in sections)
    return report


def _summary(sites: list[CallSite], elapsed: float, workers: int | None) -> str:
    if not sites:
        return "weir: no solver of scipy.sparse.linalg was called" + (" in this process" if workers is None else "")

    total = _milliseconds(sum(site.seconds for site in sites))
    if workers:
        processes = f"{workers:,} worker process{'es' if workers > 1 else ''}"
        summary = f"weir: the solvers took {total} ms, including {processes}; the run took {1e3 * elapsed:,.0f} ms"
    else:
        summary = f"weir: the solvers took {total} ms in a run of {1e3 * elapsed:,.0f} ms"

    own = sum(site.seconds for site in sites if site.scipy_seconds)
    theirs = sum(site.scipy_seconds for site in sites)
    if own:
        summary += f"; the checked calls took {_milliseconds(own)} ms, and {_milliseconds(theirs)} ms in SciPy"
        summary += f": a speedup of {theirs / own:.1f}"
    return summary


def _solved_table(sites: list[CallSite]) -> Table:
    is_checked = any(site.scipy_seconds or site.difference for site in sites)
    checked = ["SciPy (ms)", "speedup", "difference"] if is_checked else []
    rows = [["call site", "function", "calls", "time (ms)", *checked, "how"]]

    for site in sites:
        if site.methods["scipy"] == site.calls and not site.scipy_seconds:
            continue
        row = [_location(site), site.function, f"{site.calls:,}", _milliseconds(site.seconds)]
        if is_checked:
            row.append(_milliseconds(site.scipy_seconds))
            row.append(f"{site.scipy_seconds / site.seconds:.1f}" if site.seconds else "-")
            agreement = "-" if site.function in ("splu", "factorized") else "0"
            row.append(f"{site.difference:.0e}" if site.difference else agreement)

        counts = {name: site.methods[name] for name in METHODS} | {"left to SciPy": site.methods["scipy"]}
        remark = f" ({site.nearly_singular:,} nearly singular)" if site.nearly_singular else ""
        rows.append([*row, ", ".join(f"{count:,} {name}" for name, count in counts.items() if count) + remark])
    return rows


def _reason_table(sites: list[CallSite]) -> Table:
    rows = [["call site", "function", "calls", "time (ms)", "why", "what to try"]]
    pairs = [(site, reason) for site in sites for reason in site.reason_seconds]
    for site, reason in sorted(pairs, key=lambda pair: -pair[0].reason_seconds[pair[1]]):
        time = _milliseconds(site.reason_seconds[reason])
        rows.append([_location(site), site.function, f"{site.reasons[reason]:,}", time, reason, hint_for(reason)])
    return rows


def _milliseconds(seconds: float) -> str:
    return f"{1e3 * seconds:,.1f}"


def _location(site: CallSite) -> str:
    """Return the name of the notebook's cell, or the shortest path from a directory of modules, with the line."""
    get_shell = getattr(sys.modules.get("IPython"), "get_ipython", None)  # SIGTERM can interrupt the import.
    shell = get_shell() if get_shell else None
    if shell and (cell := shell.compile.format_code_name(site.file)):
        return f"{cell[1]}:{site.line}"
    paths = (site.file.removeprefix(f"{folder}{os.sep}") for folder in (os.curdir, *sys.path) if folder)
    return f"{min(paths, key=len)}:{site.line}"


def _as_lines(table: Table) -> list[str]:
    if len(table) == 1:
        return []
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    sides = [">" if heading in NUMERIC_COLUMNS else "<" for heading in table[0]]
    template = "  ".join(f"{{:{side}{width}}}" for side, width in zip(sides, widths, strict=True))
    return [template.format(*row).rstrip() for row in table]


def _as_html(table: Table) -> str:
    if len(table) == 1:
        return ""
    sides = ["right" if heading in NUMERIC_COLUMNS else "left" for heading in table[0]]

    def row(tag: str, cells: list[str]) -> str:
        pairs = zip(sides, map(escape, cells), strict=True)
        return "<tr>" + "".join(f'<{tag} style="text-align:{side}">{cell}</{tag}>' for side, cell in pairs) + "</tr>"

    body = "".join(row("td", cells) for cells in table[1:])
    return f"<table><thead>{row('th', table[0])}</thead><tbody>{body}</tbody></table>"

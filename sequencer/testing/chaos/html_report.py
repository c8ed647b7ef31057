"""Render the result of a chaos run as one HTML file that needs no scripts and no other files."""

from __future__ import annotations

import math
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from html import escape

from sequencer.testing.bench.chart import COLOUR_BY_PERCENTILE, INK, ROUND_NUMBERS, draw_line, draw_text
from sequencer.testing.chaos.runner import ChaosResult

WIDTH, LEFT, RIGHT = 1_000, 130, 980
TOP, PLOT_HEIGHT, ROW_HEIGHT, AXIS_HEIGHT = 10, 150, 20, 28
MAX_POINTS = 400
FAULT_COLOUR = "#8250df"
SERIES: dict[str, Callable[[list[float]], float]] = {
    COLOUR_BY_PERCENTILE[99]: max,
    COLOUR_BY_PERCENTILE[50]: statistics.median,
}
STYLE = """
body { font: 15px/1.5 sans-serif; color: #1f2328; background: white; max-width: 1000px; margin: 2em auto; padding: 1em }
th, td { text-align: left; vertical-align: top; padding: 2px 16px 2px 0; border-bottom: 1px solid #e1e4e8 }
table { border-collapse: collapse } td { overflow-wrap: anywhere } h3 { margin-bottom: 0 }
"""


def render_report(result: ChaosResult) -> str:
    """Return a page with the violations, a timeline of faults, and a latency plot for each group of rollups."""
    verdict = f"violations: {len(result.violations)}" if result.violations else "no violations"
    title = f"Chaos run with seed {result.seed}: {verdict}"
    kinds = sorted({injection.fault.kind for injection in result.injections})
    outcomes = ", ".join(f"{count:,} {outcome}" for outcome, count in result.outcomes.most_common())
    faults = [(f"{start:.1f}", f"{end:.1f}", fault.kind, fault) for fault, start, end in result.injections]
    l1 = " --l1" * result.has_l1
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">',
        f"<title>{title}</title><style>{STYLE}</style><h1>{title}</h1>",
        f"<p>The run injected {len(faults)} faults of {len(kinds)} kinds in {result.seconds:.0f} s, and the chain",
        f"reached height {result.height:,}. Bundles by outcome or cause of abort: {escape(outcomes)}.</p>",
        f"<p>Replay it with <code>sequencer chaos --minutes {result.minutes:g} --seed {result.seed}{l1}</code>.</p>",
        _render_table([name.replace("_", " ").capitalize() for name in result.events], [list(result.events.values())]),
        _render_table(("Invariant", "Height", "Detail"), result.violations) if result.violations else "",
        "<h2>Timeline</h2>",
        _draw_timeline(result, kinds),
        "<h2>Latency</h2><p>The plots show the time from sending a bundle until the checker saw its decision, against",
        f'the time of sending: the <b style="color: {COLOUR_BY_PERCENTILE[50]}">median</b> and the',
        f'<b style="color: {COLOUR_BY_PERCENTILE[99]}">maximum</b>. Faults are shaded.</p>',
    ]
    for group in sorted({latency.group for latency in result.latencies}):
        parts += [f"<h3>{escape(group)}</h3>", _draw_latency(result, group)]
    parts += ["<h2>Faults</h2>", _render_table(("Start (s)", "End (s)", "Kind", "Calls"), faults), "</html>\n"]
    return "\n".join(parts)


def _render_table(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    head = "".join(f"<th>{heading}</th>" for heading in headings)
    body = "".join("<tr>" + "".join(f"<td>{escape(str(cell))}</td>" for cell in row) + "</tr>" for row in rows)
    return f"<table><tr>{head}</tr>{body}</table>"


def _draw_timeline(result: ChaosResult, kinds: Sequence[str]) -> str:
    parts = [draw_text(LEFT - 8, TOP + ROW_HEIGHT * row + 14, kind, "end", INK) for row, kind in enumerate(kinds)]
    for fault, start, end in result.injections:
        top = TOP + ROW_HEIGHT * kinds.index(fault.kind) + 3
        parts.append(_draw_span(result, start, end, top, ROW_HEIGHT - 6, 1.0, str(fault)))
    return _draw_frame(result, ROW_HEIGHT * len(kinds), parts, "Timeline of faults")


def _draw_latency(result: ChaosResult, group: str) -> str:
    """All plots share one logarithmic latency axis."""
    highest = max(1_000 * latency.seconds for latency in result.latencies)
    low, high = 1, max(3, math.ceil(math.log10(max(1.0, highest))))

    def to_y(milliseconds: float) -> int:
        return round(TOP + PLOT_HEIGHT * (high - math.log10(max(10**low, milliseconds))) / (high - low))

    spans: defaultdict[float, list[str]] = defaultdict(list)
    ends = {start: end for _, start, end in result.injections}
    for fault, start, _ in result.injections:
        spans[start].append(fault.kind)
    parts = [_draw_span(result, at, ends[at], TOP, PLOT_HEIGHT, 0.15, ", ".join(kinds)) for at, kinds in spans.items()]
    for power in range(low, high + 1):
        y = to_y(10**power)
        parts += [draw_line([(LEFT, y), (RIGHT, y)]), draw_text(LEFT - 8, y + 4, f"{10**power:,} ms", "end")]
    interval = max(1.0, result.seconds / MAX_POINTS)
    buckets: defaultdict[float, list[float]] = defaultdict(list)
    for latency in result.latencies:
        if latency.group == group:
            buckets[(latency.sent_at // interval + 0.5) * interval].append(1_000 * latency.seconds)
    for colour, summarize in SERIES.items():
        points = [(_to_x(result, at), to_y(summarize(values))) for at, values in sorted(buckets.items())]
        parts.append(draw_line(points, colour, width=2))
    return _draw_frame(result, PLOT_HEIGHT, parts, f"Latency on {group}")


def _draw_frame(result: ChaosResult, height: int, parts: Sequence[str], label: str) -> str:
    step = next(number for number in ROUND_NUMBERS if 12 * number > result.seconds)
    axis = []
    for second in range(0, int(result.seconds) + 1, step):
        x = _to_x(result, second)
        axis += [draw_line([(x, TOP), (x, TOP + height)]), draw_text(x, TOP + height + 18, f"{second} s")]
    box = f"0 0 {WIDTH} {TOP + height + AXIS_HEIGHT}"
    return "\n".join([f'<svg viewBox="{box}" role="img" aria-label="{escape(label)}">', *axis, *parts, "</svg>"])


def _draw_span(result: ChaosResult, start: float, end: float, top: int, height: int, opacity: float, title: str) -> str:
    x = _to_x(result, start)
    shape = f'x="{x}" y="{top}" width="{max(1, _to_x(result, end) - x)}" height="{height}"'
    return f'<rect {shape} fill="{FAULT_COLOUR}" opacity="{opacity}"><title>{escape(title)}</title></rect>'


def _to_x(result: ChaosResult, seconds: float) -> int:
    return round(LEFT + (RIGHT - LEFT) * seconds / result.seconds)

"""The SVG drawings of a report. The page's style sheet gives them their colours."""

import math
import statistics
from collections import defaultdict
from collections.abc import Iterable, Sequence
from html import escape

from sequencer.testing.reports.model import Report, SentBundle, Span

WIDTH = 1_000
LEFT = 170
RIGHT = 950
NODE_HEIGHT = 46
MESSAGE_HEIGHT = 26
PLOT_HEIGHT = 120
AXIS_HEIGHT = 24
LABEL_WIDTH = 470
MAX_POINTS = 400
MAX_MESSAGES = 120
MAX_ROLE_LENGTH = 28


def draw_nodes(report: Report, faults: Sequence[Span]) -> str:
    """Draw a row for each node. The rows share their scale of heights, and `faults` gives each fault its number."""
    highest = max((height for node in report.nodes for _, height in node.heights), default=0) or 1
    parts = []
    for row, node in enumerate(report.nodes):
        top = row * NODE_HEIGHT
        bottom = (row + 1) * NODE_HEIGHT
        label_x = 0.0
        parts += ['<g class="node">', _line([(0, bottom), (WIDTH, bottom)], "grid"), _text(0, top + 20, node.name)]
        parts.append(_text(0, top + 35, node.role[:MAX_ROLE_LENGTH], "muted"))
        for span in sorted(node.faults):
            label_x = max(label_x + 16, _to_x(report, span.start) + 2)
            parts += [_shade(report, span, top, NODE_HEIGHT), _text(label_x, top + 12, faults.index(span) + 1, "muted")]
        points: list[tuple[float, float]] = []
        for seconds, height in node.heights:
            x = _to_x(report, seconds)
            y = bottom - 3 - (NODE_HEIGHT - 8) * height / highest
            points += [(x, points[-1][1] if points else y), (x, y)]
        if points:
            parts += [_line([*points, (RIGHT, points[-1][1])]), _text(WIDTH, top + 28, node.heights[-1][1], "end")]
        parts.append("</g>")
    bottom = NODE_HEIGHT * len(report.nodes)
    if report.sent_bundles:
        bottom += MESSAGE_HEIGHT
        parts += [_text(0, bottom - 8, "bundles"), *(_mark(report, sent, bottom - 12) for sent in report.sent_bundles)]
    return _add_time_axis(report, bottom, parts, "Heights and faults of each node")


def draw_messages(report: Report) -> str:
    """Draw a sequence diagram with a column for each node and a row for each message."""
    messages = report.messages[:MAX_MESSAGES]
    involved = {name for message in messages for name in (message.sender, *message.arrivals)}
    names = [node.name for node in report.nodes if node.name in involved]
    columns = {name: LABEL_WIDTH + (WIDTH - LABEL_WIDTH) * (at + 0.5) / len(names) for at, name in enumerate(names)}
    height = MESSAGE_HEIGHT * (len(messages) + 1) + 8
    parts = []
    for name, x in columns.items():
        parts += [_text(x, 14, name, "middle"), _line([(x, 20), (x, height)], "grid")]
    for row, (sent_at, sender, label, arrivals) in enumerate(messages, 1):
        start = columns[sender]
        y = MESSAGE_HEIGHT * row + 16
        parts += ['<g class="message">', _text(0, y + 4, f"{sent_at:.3f} s", "muted"), _text(60, y + 4, label)]
        for name, arrived_at in arrivals.items():
            x = columns[name]
            back = -7 if columns[name] > start else 7
            parts.append(_line([(start, y), (x, y), (x + back, y - 4), (x, y), (x + back, y + 4)]))
            parts.append(_text(x + 3 * back, y - 4, round(1_000 * (arrived_at - sent_at)), "muted middle"))
        parts.append(f'<circle cx="{start:.0f}" cy="{y}" r="4"/></g>')
    return _frame(height, parts, f"Messages of {report.view}")


def draw_latency(report: Report, group: str) -> str:
    """Plot the latency of one group of rollups. All plots share a logarithmic axis, and shade the faults."""
    highest = max(1_000 * latency.seconds for latency in report.latencies)
    low = 1
    high = max(3, math.ceil(math.log10(max(1.0, highest))))

    def to_y(milliseconds: float) -> float:
        return 10 + (PLOT_HEIGHT - 10) * (high - math.log10(max(10**low, milliseconds))) / (high - low)

    faults = sorted({span for node in report.nodes for span in node.faults})
    parts = [_shade(report, span, 0, PLOT_HEIGHT) for span in faults]
    for power in range(low, high + 1):
        y = to_y(10**power)
        parts += [_line([(LEFT, y), (RIGHT, y)], "grid"), _text(LEFT - 8, y + 4, f"{10**power:,} ms", "muted end")]
    interval = max(1.0, report.seconds / MAX_POINTS)
    buckets: defaultdict[float, list[float]] = defaultdict(list)
    for latency in sorted(report.latencies):
        if latency.group == group:
            buckets[_to_x(report, (latency.sent_at // interval + 0.5) * interval)].append(1_000 * latency.seconds)
    parts.append(_line([(x, to_y(max(values))) for x, values in buckets.items()], "maximum"))
    parts.append(_line([(x, to_y(statistics.median(values))) for x, values in buckets.items()]))
    return _add_time_axis(report, PLOT_HEIGHT, parts, f"Latency on {group}")


def _add_time_axis(report: Report, height: int, parts: Sequence[str], label: str) -> str:
    steps = (digit * 10**power for power in range(9) for digit in (1, 2, 5))
    axis = []
    for second in range(0, int(report.seconds) + 1, next(step for step in steps if 12 * step > report.seconds)):
        x = _to_x(report, second)
        axis += [_line([(x, 0), (x, height)], "grid"), _text(x, height + 16, f"{second} s", "muted middle")]
    return _frame(height + AXIS_HEIGHT, [*axis, *parts], label)


def _frame(height: int, parts: Sequence[str], label: str) -> str:
    start = f'<figure><svg viewBox="0 0 {WIDTH} {height}" role="img" aria-label="{escape(label)}">'
    return "\n".join([start, *parts, "</svg></figure>"])


def _shade(report: Report, span: Span, top: int, height: int) -> str:
    x = _to_x(report, span.start)
    shape = f'x="{x:.0f}" y="{top}" width="{max(3, _to_x(report, span.end) - x):.0f}" height="{height}"'
    return f"<rect {shape}><title>{escape(span.label)}</title></rect>"


def _mark(report: Report, bundle: SentBundle, y: int) -> str:
    classes = "" if bundle.status == "committed" else "uncommitted"
    shape = f'cx="{_to_x(report, bundle.seconds):.1f}" cy="{y}" r="2.5" class="{classes}"'
    return f"<circle {shape}><title>{escape(f'{bundle.id} {bundle.status}')}</title></circle>"


def _text(x: float, y: float, text: object, classes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" class="{classes}">{escape(str(text))}</text>'


def _line(points: Iterable[tuple[float, float]], classes: str = "") -> str:
    path = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline points="{path}" class="{classes}"/>'


def _to_x(report: Report, seconds: float) -> float:
    return LEFT + (RIGHT - LEFT) * min(1, seconds / max(report.seconds, 0.001))

"""Draw measurements, such as the latency of a sweep's steps against their throughput, as self-contained SVGs."""

import math
import statistics
from collections.abc import Mapping, Sequence
from html import escape

from sequencer.testing.bench.network import BenchReport
from sequencer.testing.bench.sweep import find_peak, is_sustained

WIDTH = 720
HEIGHT = 420
LEFT = 76
RIGHT = 684
TOP = 84
BOTTOM = 364
"""The edges of the plot area."""
COLOURS = ("#0969da", "#bc4c00", "#1a7f37", "#8250df")
COLOUR_BY_PERCENTILE = {50: COLOURS[0], 99: COLOURS[1]}
INK = "#1f2328"
MUTED = "#59636e"
GRID = "#e1e4e8"
ROUND_NUMBERS: list[int] = [digit * 10**power for power in range(9) for digit in (1, 2, 5)]


class _Axes:
    """A linear x axis from 0 and a logarithmic y axis, with round limits that include all points."""

    def __init__(self, xs: Sequence[float], ys: Sequence[float]) -> None:
        highest = max(xs, default=1)
        self._x_step = next(number for number in ROUND_NUMBERS if 8 * number > highest)
        self._x_max = self._x_step * (int(highest / self._x_step) + 1)
        self._y_min = max(number for number in ROUND_NUMBERS if number <= max(1, min(ys, default=1)))
        self._y_max = min(number for number in ROUND_NUMBERS if number > max([1, *ys]))

    def to_x(self, value: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * value / self._x_max)

    def to_y(self, value: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * math.log(max(1, value) / self._y_min, self._y_max / self._y_min))

    def draw(self, title: str, subtitle: str, x_title: str, y_unit: str) -> list[str]:
        """Return the start of an SVG, with its titles and grid."""
        size = f'width="{WIDTH}" height="{HEIGHT}"'
        parts = [
            f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {HEIGHT}">',
            f'<rect {size} fill="white"/>',
            draw_text(LEFT, 28, title, "start", INK, size=16),
            draw_text(LEFT, 49, subtitle, "start"),
            draw_text((LEFT + RIGHT) // 2, HEIGHT - 12, x_title, "middle", INK),
        ]
        for value in range(0, self._x_max + 1, self._x_step):
            x = self.to_x(value)
            parts += [draw_line([(x, TOP), (x, BOTTOM)]), draw_text(x, BOTTOM + 20, f"{value:,}")]
        for value in ROUND_NUMBERS[ROUND_NUMBERS.index(self._y_min) : ROUND_NUMBERS.index(self._y_max) + 1]:
            y = self.to_y(value)
            parts += [draw_line([(LEFT, y), (RIGHT, y)]), draw_text(LEFT - 8, y + 4, f"{value:,} {y_unit}", "end")]
        return parts


def draw_chart(steps: Sequence[BenchReport], unit: str, setup: str) -> str:
    """Return the SVG of a sweep. Lines join the sustained steps, and other steps are hollow."""
    loads = sorted((step.load for step in steps if step.load.final), key=lambda load: load.rate)
    series = {
        percentile: [load.get_latency_ms(percentile) or 0 for load in loads] for percentile in COLOUR_BY_PERCENTILE
    }
    axes = _Axes([load.final_per_s for load in loads], series[50] + series[99])
    subtitle = f"{setup}, fsync, V = {statistics.median(step.verify_us for step in steps):.0f} µs"
    parts = axes.draw(f"{unit}: latency to a verified certificate", subtitle, f"{unit} final per second", "ms")
    if peak := find_peak(steps):
        x = axes.to_x(peak.load.final_per_s)
        label = f"peak {peak.load.final_per_s:,.0f}"
        parts += [draw_line([(x, TOP), (x, BOTTOM)], MUTED), draw_text(x, TOP - 7, label, colour=INK)]
    legend_x = RIGHT - 190
    for percentile, colour in COLOUR_BY_PERCENTILE.items():
        points = [
            (axes.to_x(load.final_per_s), axes.to_y(latency_ms), is_sustained(load))
            for load, latency_ms in zip(loads, series[percentile], strict=True)
        ]
        parts.append(draw_line([(x, y) for x, y, sustained in points if sustained], colour, width=2))
        parts += [_dot(x, y, colour, sustained) for x, y, sustained in points]
        parts += [_dot(legend_x, 45, colour, is_filled=True), draw_text(legend_x + 10, 49, f"p{percentile}", "start")]
        legend_x += 56
    parts += [_dot(legend_x, 45, MUTED, is_filled=False), draw_text(legend_x + 10, 49, "overloaded", "start")]
    return "\n".join([*parts, "</svg>\n"])


def draw_series(
    title: str, subtitle: str, x_title: str, y_unit: str, xs: Sequence[float], series: Mapping[str, Sequence[float]]
) -> str:
    """Return an SVG with one line for each of up to four named series, which have one value for each of `xs`."""
    axes = _Axes(xs, [y for ys in series.values() for y in ys])
    parts = axes.draw(title, subtitle, x_title, y_unit)
    legend_x = LEFT + 4
    for index, (name, ys) in enumerate(series.items()):
        points = [(axes.to_x(x), axes.to_y(y)) for x, y in zip(xs, ys, strict=True)]
        colour = COLOURS[index]
        parts += [draw_line(points, colour, width=2), *(_dot(x, y, colour, is_filled=True) for x, y in points)]
        parts += [_dot(legend_x, 66, colour, is_filled=True), draw_text(legend_x + 10, 70, name, "start")]
        legend_x += 32 + 7 * len(name)
    return "\n".join([*parts, "</svg>\n"])


def draw_text(x: int, y: int, text: str, anchor: str = "middle", colour: str = MUTED, size: int = 12) -> str:
    """Return an SVG text element."""
    style = f'font-family="sans-serif" font-size="{size}" text-anchor="{anchor}" fill="{colour}"'
    return f'<text x="{x}" y="{y}" {style}>{escape(text)}</text>'


def draw_line(points: Sequence[tuple[int, int]], colour: str = GRID, width: int = 1) -> str:
    """Return an SVG polyline."""
    path = " ".join(f"{x},{y}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="{width}"/>'


def _dot(x: int, y: int, colour: str, is_filled: bool) -> str:
    return f'<circle cx="{x}" cy="{y}" r="4" fill="{colour if is_filled else "white"}" stroke="{colour}"/>'

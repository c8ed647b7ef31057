"""Draw the latency of a sweep's steps against their throughput, as a self-contained SVG."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from html import escape

from sequencer.testing.bench.network import BenchReport
from sequencer.testing.bench.sweep import find_peak, is_sustained

WIDTH, HEIGHT = 720, 420
LEFT, RIGHT, TOP, BOTTOM = 76, 684, 84, 364
"""The edges of the plot area."""
COLOUR_BY_PERCENTILE = {50: "#0969da", 99: "#bc4c00"}
INK, MUTED, GRID = "#1f2328", "#59636e", "#e1e4e8"
ROUND_NUMBERS: list[int] = [digit * 10**power for power in range(9) for digit in (1, 2, 5)]


def draw_chart(steps: Sequence[BenchReport], unit: str, setup: str) -> str:
    """Return the SVG. Lines join the sustained steps, other steps are hollow, and the latency axis is logarithmic."""
    loads = sorted((step.load for step in steps if step.load.final), key=lambda load: load.rate)
    series = {p: [max(1, load.get_latency_ms(p) or 0) for load in loads] for p in COLOUR_BY_PERCENTILE}
    max_rate = max((load.final_per_s for load in loads), default=1)
    x_step = next(number for number in ROUND_NUMBERS if 8 * number > max_rate)
    x_max = x_step * (int(max_rate / x_step) + 1)
    y_min = max(number for number in ROUND_NUMBERS if number <= min(series[50], default=1))
    y_max = min(number for number in ROUND_NUMBERS if number > max(series[99], default=1))

    def to_x(rate: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * rate / x_max)

    def to_y(latency_ms: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * math.log(latency_ms / y_min, y_max / y_min))

    verify_us = statistics.median(step.verify_us for step in steps)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}">',
        f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>',
        draw_text(LEFT, 28, f"{unit}: latency to a verified certificate", "start", INK, size=16),
        draw_text(LEFT, 49, f"{setup}, fsync, V = {verify_us:.0f} µs", "start"),
        draw_text((LEFT + RIGHT) // 2, HEIGHT - 12, f"{unit} final per second", "middle", INK),
    ]
    for rate in range(0, x_max + 1, x_step):
        parts += [draw_line([(to_x(rate), TOP), (to_x(rate), BOTTOM)]), draw_text(to_x(rate), BOTTOM + 20, f"{rate:,}")]
    for latency in ROUND_NUMBERS[ROUND_NUMBERS.index(y_min) : ROUND_NUMBERS.index(y_max) + 1]:
        y = to_y(latency)
        parts += [draw_line([(LEFT, y), (RIGHT, y)]), draw_text(LEFT - 8, y + 4, f"{latency:,} ms", "end")]
    if peak := find_peak(steps):
        x, label = to_x(peak.load.final_per_s), f"peak {peak.load.final_per_s:,.0f}"
        parts += [draw_line([(x, TOP), (x, BOTTOM)], MUTED), draw_text(x, TOP - 7, label, colour=INK)]
    legend_x = RIGHT - 190
    for percentile, colour in COLOUR_BY_PERCENTILE.items():
        points = [
            (to_x(load.final_per_s), to_y(latency_ms), is_sustained(load))
            for load, latency_ms in zip(loads, series[percentile], strict=True)
        ]
        parts.append(draw_line([(x, y) for x, y, sustained in points if sustained], colour, width=2))
        parts += [_dot(x, y, colour, sustained) for x, y, sustained in points]
        parts += [_dot(legend_x, 45, colour, True), draw_text(legend_x + 10, 49, f"p{percentile}", "start")]
        legend_x += 56
    parts += [_dot(legend_x, 45, MUTED, False), draw_text(legend_x + 10, 49, "overloaded", "start")]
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

"""Renders run.py's results: the marked parts of the benchmark page, and its chart."""
from __future__ import annotations

import math
import re
import statistics
from html import escape

WIDTH, LEFT, RIGHT, TOP, LINE = 820, 280, 60, 56, 19
FASTER, SLOWER = "#5b9bd5", "#e8a04c"


def number(value, digits=3):
    value = float(f"{value:.{digits}g}")
    return f"{value:,.{max(0, digits - 1 - math.floor(math.log10(value)))}f}" if value > 0 else "0"


def spread(values, unit="", digits=3):
    middle, low, high = (number(pick(values), digits) for pick in (statistics.median, min, max))
    return f"{middle}{unit} [{low}–{high}]"


def speedups(row):
    """One for each round. Above 1, shardkv is faster."""
    return [(ours["figure"] / peer["figure"]) ** (-1 if row["unit"] == "ms" else 1)
            for ours, peer in zip(row["shardkv"], row["peer"], strict=True)]


def table(section):
    lines = [["workload", "shardkv", section["peer"], "speedup", "CPU µs"], ["---", *["---:"] * 4]]
    for row in section["rows"]:
        sides = row["shardkv"], row["peer"]
        figures = (spread([sample["figure"] for sample in side], row["unit"].replace("ms", " ms")) for side in sides)
        costs = (number(statistics.median(sample["cpu_us"] for sample in side), 2) for side in sides if "cpu_us" in side[0])
        lines.append([row["label"], *figures, spread(speedups(row), digits=2), "; ".join(costs)])
    columns = 5 if any(line[4] for line in lines[2:]) else 4
    return "\n".join(f"|{'|'.join(line[:columns])}|" for line in lines)


def setups(sections):
    """Names the sections if they were not all measured alike."""
    titles = {}
    for section in sections:
        titles.setdefault(section["setup"], []).append(section["title"])
    return "\n\n".join(f"{', '.join(names)}: " * (len(titles) > 1) + setup for setup, names in titles.items())


def page(text, sections):
    parts = {"setup": setups(sections.values())} | {name: table(section) for name, section in sections.items()}
    for name, part in parts.items():
        pieces = re.split(f"(?<=<!--{name}-->).*?(?=<!--/{name}-->)", text, flags=re.DOTALL)
        if len(pieces) != 2:
            raise SystemExit(f"the page needs <!--{name}--> and <!--/{name}-->, once each")
        text = f"\n\n{part}\n\n".join(pieces)
    return text


def chart(sections):
    """A bar from 1 to each row's median speedup, and a line over its range."""
    powers = [math.log2(value) for section in sections for row in section["rows"] for value in speedups(row)]
    low, high = math.floor(min(-1, *powers)), math.ceil(max(1, *powers))
    height = TOP + LINE * sum(len(section["rows"]) + 1.5 for section in sections) + 10
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height:.0f}" font-family="sans-serif" font-size="13">',
             '<rect width="100%" height="100%" fill="white"/>']

    def x_of(value):
        return LEFT + (WIDTH - LEFT - RIGHT) * (math.log2(value) - low) / (high - low)

    def text(x, y, words, anchor="start", weight="normal"):
        parts.append(f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" font-weight="{weight}">{escape(words)}</text>')

    def line(start, end, color, width=1):
        parts.append(f'<path d="M{start[0]:.1f} {start[1]:.1f}L{end[0]:.1f} {end[1]:.1f}" stroke="{color}" stroke-width="{width}"/>')

    text(10, 20, "Speedup of shardkv: above 1 is faster (median and range, logarithmic scale)", weight="bold")
    for power in range(low, high + 1):
        x = x_of(2 ** power)
        line((x, TOP), (x, height), "#e4e4e4" if power else "#444")
        text(x, TOP - 6, "1/" * (power < 0) + str(2 ** abs(power)), "middle")
    y = TOP
    for section in sections:
        y += 1.5 * LINE
        text(10, y, f"{section['title']}, against {section['peer']}", weight="bold")
        for row in section["rows"]:
            y += LINE
            values = speedups(row)
            middle = statistics.median(values)
            text(20, y, row["label"])
            line((x_of(1), y - 4), (x_of(middle), y - 4), FASTER if middle >= 1 else SLOWER, LINE - 5)
            line((x_of(min(values)), y - 4), (x_of(max(values)), y - 4), "black", 1.5)
            text(x_of(max(1, *values)) + 6, y, number(middle, 2))
    return "\n".join([*parts, "</svg>\n"])

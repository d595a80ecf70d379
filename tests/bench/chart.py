"""Draws grouped horizontal bars as SVG, on a linear scale."""
from html import escape

COLORS = ("#1f6fb2", "#e08a2e")
WIDTH, LABEL_WIDTH, BAR_WIDTH, BAR_HEIGHT, GAP, TOP = 860, 300, 480, 16, 12, 64


def bars(title: str, series: list[str], rows: list[tuple[str, list[float]]]) -> str:
    largest = max((value for _, values in rows for value in values), default=1)
    row_height = len(series) * BAR_HEIGHT + GAP
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{TOP + len(rows) * row_height}"',
             ' font-family="sans-serif" font-size="13">', '<rect width="100%" height="100%" fill="white"/>',
             f'<text x="{LABEL_WIDTH}" y="22" font-weight="bold">{escape(title)}</text>']

    def bar(x: int, y: int, width: float, number: int, text: str) -> None:
        parts.append(f'<rect x="{x}" y="{y}" width="{width:.1f}" height="{BAR_HEIGHT - 2}" fill="{COLORS[number]}"/>')
        parts.append(f'<text x="{x + width + 6:.1f}" y="{y + 12}">{escape(text)}</text>')

    for number, name in enumerate(series):
        bar(LABEL_WIDTH + 100 * number, 34, BAR_HEIGHT, number, name)
    for index, (label, values) in enumerate(rows):
        y = TOP + index * row_height
        parts.append(f'<text x="{LABEL_WIDTH - 10}" y="{y + BAR_HEIGHT + 4}" text-anchor="end">{escape(label)}</text>')
        for number, value in enumerate(values):
            bar(LABEL_WIDTH, y + number * BAR_HEIGHT, BAR_WIDTH * value / largest, number, f"{value:,.0f}")
    return "\n".join([*parts, "</svg>"])

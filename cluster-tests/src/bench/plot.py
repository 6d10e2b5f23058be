"""Draws a bar chart as SVG, without a library. The argument is JSON: [title, data], with lists of pairs for dictionaries,
so that they keep their order."""

import json
import sys
from html import escape

WIDTH, MARGIN = 880, 24
COLUMNS, GAP = 2, 32
LABEL, VALUE = 84, 56
BAR, STEP, HEAD = 14, 20, 26
#: The colours change with the reader's. Every image has its own background, so it is readable on any page.
STYLE = """\
text{font:13px system-ui,sans-serif;fill:#24292f}
.title{font-size:16px;font-weight:600}.row{font-weight:600}.name{fill:#57606a}
.page{fill:#fff}.bar{fill:#afb8c1}.own{fill:#1a7f64}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.name{fill:#9da7b3}.page{fill:#0d1117}.bar{fill:#57606a}\
.own{fill:#3fb996}}"""


def short(figure: float) -> str:
    """Three digits are enough for a measurement."""
    for size, letter in ((1e6, "M"), (1e4, "k")):
        if figure >= size:
            scaled = figure / (1e6 if letter == "M" else 1e3)
            return f"{scaled:.3g}{letter}" if scaled < 1_000 else f"{scaled:.0f}{letter}"
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"


def bars(title: str, rows: dict[str, dict[str, float]]) -> str:
    """A group of bars for each row, with a scale of its own."""
    column = (WIDTH - 2 * MARGIN - (COLUMNS - 1) * GAP) / COLUMNS
    room = column - LABEL - VALUE
    top = [MARGIN + 28.0] * COLUMNS
    drawn = []
    for row, figures in rows.items():
        # The next group goes where most room is left.
        place = top.index(min(top))
        x, y = MARGIN + place * (column + GAP), top[place]
        drawn.append(f'<text class="row" x="{x:.0f}" y="{y + 13:.0f}">{escape(row)}</text>')
        y += HEAD
        for name, figure in figures.items():
            length = max(room * figure / max(max(figures.values()), 1e-9), 1)
            kind = "own" if name == "Rookery" else "bar"
            drawn.append(
                f'<text class="name" x="{x:.0f}" y="{y + 11:.0f}">{escape(name)}</text>'
                f'<rect class="{kind}" x="{x + LABEL:.0f}" y="{y:.0f}" width="{length:.1f}" height="{BAR}" rx="2"/>'
                f'<text x="{x + LABEL + length + 6:.0f}" y="{y + 11:.0f}">{short(figure)}</text>'
            )
            y += STEP
        top[place] = y + 14
    return _image(title, drawn, max(top) + MARGIN - 14)


def _image(title: str, drawn: list[str], height: float) -> str:
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height:.0f}" role="img">\n'
        f"<title>{escape(title)}</title>\n<style>{STYLE}</style>\n"
        f'<rect class="page" width="{WIDTH}" height="{height:.0f}" rx="8"/>\n'
        f'<text class="title" x="{MARGIN}" y="{MARGIN + 10}">{escape(title)}</text>\n' + "\n".join(drawn) + "\n</svg>\n"
    )


if __name__ == "__main__":
    heading, data = json.loads(sys.argv[1])
    print(bars(heading, {row: dict(figures) for row, figures in data}), end="")

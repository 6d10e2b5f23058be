"""Draws bars and lines as SVG, without a library. The argument is JSON: [kind, title, data], with lists of pairs for
dictionaries, so that they keep their order."""

import json
import math
import sys
from html import escape

WIDTH, MARGIN = 880, 24
COLUMNS, GAP = 2, 32
LABEL, VALUE = 84, 56
BAR, STEP, HEAD = 14, 20, 26
#: The height of lines, and room for the figures at their ends.
CURVE, ENDS = 130, 24
#: From a point to its figure.
ABOVE, BELOW = -8, 18
#: The colours change with the reader's. Every image has its own background, so it is readable on any page.
STYLE = """\
text{font:13px system-ui,sans-serif;fill:#24292f}
.title{font-size:16px;font-weight:600}.row{font-weight:600}.name{fill:#57606a}
.page{fill:#fff}.bar{fill:#afb8c1}.own{fill:#1a7f64}
path{fill:none;stroke-width:2}.bar path{stroke:#6e7781}.own path{stroke:#1a7f64}.axis path{stroke:#d0d7de;stroke-width:1}
@media(prefers-color-scheme:dark){text{fill:#e6edf3}.name{fill:#9da7b3}.page{fill:#0d1117}.bar{fill:#57606a}\
.own{fill:#3fb996}.own path{stroke:#3fb996}.axis path{stroke:#30363d}}"""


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


def curves(title: str, groups: dict[str, dict[str, dict[int, float]]]) -> str:
    """One or two lines for each group, with a scale of its own that begins at zero. The scale of sizes is logarithmic."""
    column = (WIDTH - 2 * MARGIN - (COLUMNS - 1) * GAP) / COLUMNS
    room = HEAD + CURVE + 4 * STEP
    drawn: list[str] = []
    for place, (group, lines) in enumerate(groups.items()):
        row, at = divmod(place, COLUMNS)
        drawn += _curves_of(MARGIN + at * (column + GAP), MARGIN + 28.0 + row * room, column, group, lines)
    return _image(title, drawn, 2 * MARGIN + 28 - STEP + math.ceil(len(groups) / COLUMNS) * room)


def _curves_of(left: float, top: float, width: float, group: str, lines: dict[str, dict[int, float]]) -> list[str]:
    bottom = top + HEAD + 2 * STEP + CURVE
    sizes = sorted({size for line in lines.values() for size in line})
    most = max(figure for line in lines.values() for figure in line.values()) or 1
    span = math.log(sizes[-1] / sizes[0]) or 1
    across = {size: left + ENDS + (width - 2 * ENDS) * math.log(size / sizes[0]) / span for size in sizes}
    drawn = [
        f'<text class="row" x="{left:.0f}" y="{top + 13:.0f}">{escape(group)}</text>',
        f'<g class="axis"><path d="M{left:.0f} {bottom:.0f}h{width:.0f}"/></g>',
    ]
    drawn += [
        f'<text class="name" text-anchor="middle" x="{x:.0f}" y="{bottom + 16:.0f}">{short(size)}</text>'
        for size, x in across.items()
    ]
    # The upper line has its figures above it, the other one below, unless the sizes stand there.
    by_height = sorted(lines, key=lambda name: -sum(lines[name].values()))
    for name, kind, aside, key in zip(by_height, ("own", "bar"), (ABOVE, BELOW), (0, STEP)):
        points = [(across[size], bottom - CURVE * figure / most) for size, figure in sorted(lines[name].items())]
        drawn.append(f'<g class="{kind}"><path d="M{"L".join(f"{x:.1f} {y:.1f}" for x, y in points)}"/>')
        drawn += [f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3"/>' for x, y in points]
        drawn.append("</g>")
        drawn += [
            f'<text text-anchor="middle" x="{x:.0f}" y="{y + (aside if y + aside <= bottom else ABOVE):.0f}">'
            f"{short(figure)}</text>"
            for (x, y), (_, figure) in zip(points, sorted(lines[name].items()))
        ]
        if name:
            drawn.append(
                f'<rect class="{kind}" x="{left + width - 150:.0f}" y="{top + key + 7:.0f}" width="12" height="4"/>'
                f'<text class="name" x="{left + width - 132:.0f}" y="{top + key + 13:.0f}">{escape(name)}</text>'
            )
    return drawn


def _image(title: str, drawn: list[str], height: float) -> str:
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height:.0f}" role="img">\n'
        f"<title>{escape(title)}</title>\n<style>{STYLE}</style>\n"
        f'<rect class="page" width="{WIDTH}" height="{height:.0f}" rx="8"/>\n'
        f'<text class="title" x="{MARGIN}" y="{MARGIN + 10}">{escape(title)}</text>\n' + "\n".join(drawn) + "\n</svg>\n"
    )


if __name__ == "__main__":
    kind, heading, data = json.loads(sys.argv[1])
    if kind == "bars":
        print(bars(heading, {row: dict(figures) for row, figures in data}), end="")
    else:
        print(curves(heading, {group: {name: dict(line) for name, line in lines} for group, lines in data}), end="")

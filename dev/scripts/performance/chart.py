"""Draws every ratio of the page as a dot, with one line for each section.

The image has its own background, so it stays readable where the viewer's colour scheme differs from that of the surrounding page.
"""

import math
from html import escape

WIDTH, TOP, LINE, BOTTOM = 860, 58, 62, 34
LEFT, RIGHT = 40, WIDTH - 40
# The axis ends at this factor on both sides. A dot beyond it is drawn at the end.
FACTOR_MAX = 100
TICKS = 2, 5, 10, 30, FACTOR_MAX
STYLE = """\
svg { font: 13px sans-serif } text { fill: #1f2328 } .faint { fill: #59636e } .paper { fill: #ffffff }
line { stroke: #d1d9e0 } .even { stroke: #59636e } circle { fill-opacity: 0.7 } .better { fill: #0969da } .worse { fill: #bc4c00 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc } .faint { fill: #9198a1 } .paper { fill: #0d1117 }
  line { stroke: #3d444d } .even { stroke: #9198a1 } .better { fill: #58a6ff } .worse { fill: #f0883e }
}"""


def position(cost):
    cost = min(max(cost, 1 / FACTOR_MAX), FACTOR_MAX)
    return round((LEFT + RIGHT) / 2 - math.log(cost, FACTOR_MAX) * (RIGHT - LEFT) / 2, 1)


def text(x, y, words, anchor="middle", more=""):
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}"{more}>{escape(words, quote=False)}</text>'


def name(cell):
    return cell.label.replace("`", "") + ("" if cell.column == "ratio" else f" ({cell.column})")


def draw(cells, titles):
    anchors = list(dict.fromkeys(cell.anchor for cell in cells))
    height, faint = TOP + LINE * len(anchors) + BOTTOM, ' class="faint"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">',
        "<title>The factors by which Fairlead is better or worse than the program that it is compared with</title>",
        f"<style>\n{STYLE}\n</style>",
        f'<rect class="paper" width="{WIDTH}" height="{height}" rx="6"/>',
        text(position(1) - 16, 22, "← Fairlead is worse", "end", ' class="worse" font-weight="bold"'),
        text(position(1) + 16, 22, "Fairlead is better →", "start", ' class="better" font-weight="bold"'),
    ]
    ticks = [(1, "equal")] + [(cost, f"{'≥ ' * (factor == FACTOR_MAX)}{factor} ×") for factor in TICKS for cost in (factor, 1 / factor)]
    parts += [text(position(cost), y, label, more=faint) for cost, label in ticks for y in (TOP - 12, height - 14)]
    for index, anchor in enumerate(anchors):
        top = TOP + LINE * index
        dots = sorted((cell for cell in cells if cell.anchor == anchor), key=lambda cell: -cell.cost())
        parts.append(text(LEFT, top + 16, titles[anchor], "start", ' font-weight="bold"'))
        parts.append(text(RIGHT, top + 16, f"worst: {name(dots[0])}", "end", faint))
        for cost, _ in ticks:
            style = ' class="even"' * (cost == 1)
            parts.append(f'<line{style} x1="{position(cost)}" x2="{position(cost)}" y1="{top + 23}" y2="{top + 55}"/>')
        for number, cell in enumerate(dots):
            # Neighbours get different heights, so that they do not hide each other.
            y, style = top + 39 + 5 * (0, -2, 1, -1, 2)[number % 5], "worse" if cell.cost() > 1 else "better"
            parts.append(f'<circle class="{style}" cx="{position(cell.cost())}" cy="{y}" r="4"><title>{escape(name(cell), quote=False)}</title></circle>')
    return "\n".join(parts) + "\n</svg>\n"

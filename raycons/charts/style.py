"""The colours of pages in light and dark mode, and the style sheet of their plots."""

from raycons.charts.plot import MAX_SERIES

# The colours of lines also differ in lightness. Their contrast to the background is at least 3:1,
# which graphics need (WCAG 2.2, 1.4.11).
LIGHT = (
    "#0b5cad", "#c2410c", "#14804a", "#8e3bb5", "#8a6a00", "#0e7490", "#be185d", "#57534e"
)  # fmt: skip
COLOURS = (
    f":root {{ {'; '.join(f'--s{n}: {colour}' for n, colour in enumerate(LIGHT))} }}"
    """
:root {
  color-scheme: light dark;
  --page: #fbfbfa; --card: #fff; --ink: #1c2330; --soft: #5a6475; --rule: #dfe3e8;
  --accent: #0b5cad; --good: #14713d; --bad: #b3261e;
}
@media (prefers-color-scheme: dark) {
  :root {
    --page: #12151b; --card: #1a1f27; --ink: #e8ebf0; --soft: #a3adbd; --rule: #323a46;
    --accent: #7db8ff; --good: #6fd39b; --bad: #ff9a90;
    --s0: #7db8ff; --s1: #ff9d66; --s2: #5fd39a; --s3: #d3a2f2;
    --s4: #e6c35c; --s5: #62d0e6; --s6: #ff94c2; --s7: #c3bdb6;
  }
}
"""
)
PLOTS = (
    """figure text { fill: var(--soft); font-size: 14px }
@media (min-width: 600px) { figure text { font-size: 12px } }
figure text.title, figure text.name, figure text.value { fill: var(--ink) }
figure text.value { font-weight: 650 }
figure text.missing { fill: var(--bad); font-style: italic }
.end { text-anchor: end } .middle { text-anchor: middle }
.grid { stroke: var(--rule); fill: none }
.moment { stroke: var(--bad); stroke-width: 1.5; stroke-dasharray: 5 4; fill: none }
.line { fill: none; stroke-width: 2; stroke-linejoin: round }
.spread { fill: none; stroke-width: 1.4; opacity: .75 }
.bar { opacity: .85 }
.area { opacity: .12 }

.s4 .line, .s5 .line, .s6 .line, .s7 .line { stroke-dasharray: 6 3 }
"""
    + "".join(
        f".s{n} .line, .s{n} .spread, .s{n} .pale {{ stroke: var(--s{n}) }}\n"
        f".s{n} .fill {{ fill: var(--s{n}) }}\n"
        for n in range(MAX_SERIES)
    )
    + "g .bar + .spread { stroke: var(--ink) }\n"
)

"""The style sheet of the page, for phones and desktops."""

from raycons.charts.style import COLOURS, PLOTS

_PAGE = """* { box-sizing: border-box }
body {
  margin: 0; background: var(--page); color: var(--ink);
  font: 16px/1.55 system-ui, -apple-system, "Segoe UI", Roboto, sans-serif;
  overflow-wrap: break-word;
}
header, main, footer { max-width: 1200px; margin: 0 auto; padding: 0 20px }
header { display: flex; flex-wrap: wrap; align-items: baseline; gap: 0 16px; padding-top: 18px }
h1 { font-size: 1.6rem; line-height: 1.2; margin: 0 0 4px; letter-spacing: -.01em }
h2 { font-size: 1.35rem; line-height: 1.3; margin: 52px 0 8px }
h3 { font-size: 1rem; line-height: 1.35; margin: 0 }
p { max-width: 72ch; margin: 8px 0 }
a { color: var(--accent) }
:focus-visible { outline: 3px solid var(--accent); outline-offset: 2px; border-radius: 3px }
.skip { position: absolute; left: -999px }
.skip:focus { left: 12px; top: 8px; background: var(--card); padding: 6px 12px }
.soft, .note { color: var(--soft) }
.note { font-size: .85rem; margin: 2px 0 0 }
pre { margin: 6px 0; overflow-x: auto;
  font: .8rem/1.35 ui-monospace, Menlo, Consolas, "DejaVu Sans Mono", monospace }
.caveat { max-width: none }
.bad { color: var(--bad) }
nav ul { display: flex; flex-wrap: wrap; gap: 4px 18px; list-style: none; padding: 0;
  margin: 18px 0 }
nav a { display: inline-block; padding: 4px 0 }
.cards, .parts { display: grid; gap: 16px }
.cards { grid-template-columns: repeat(auto-fit, minmax(240px, 1fr)) }
.cards div { padding: 10px 14px }
.cards p { color: var(--soft); font-size: .85rem; line-height: 1.35; margin: 2px 0 0;
  max-width: none }
.cards b { color: var(--ink); font-size: 1rem }
.cards div, figure, details, .problems {
  background: var(--card); border: 1px solid var(--rule); border-radius: 10px;
}
.problems { border-left: 4px solid var(--bad); padding: 6px 14px; margin: 10px 0;
  max-width: none; font-size: .85rem }
.problems ul { padding-left: 20px; margin: 6px 0 }
.claims { list-style: none; padding: 0; margin: 16px 0; font-size: .88rem }
.claims li { border-left: 4px solid var(--good); padding: 2px 12px; margin: 6px 0 }
.claims .broken { border-color: var(--bad); font-weight: 650 }
.parts { margin: 16px 0; align-items: start }
@media (min-width: 900px) {
  .parts { grid-template-columns: 1fr 1fr }
  .wide { grid-column: 1 / -1 }
  #ranking .parts { grid-template-columns: 8fr 5fr }
  #ranking .parts > :first-child { grid-column: 1 }
}
figure { margin: 0; padding: 14px 14px 12px; min-width: 0 }
figure > svg { display: block; width: 100%; height: auto; margin-top: 10px }
figure > img { display: block; max-width: 100%; margin: 10px auto 0 }
figcaption a { float: right; margin-left: 12px; font-size: .8rem }
.legend { display: flex; flex-wrap: wrap; gap: 2px 16px; list-style: none; padding: 0;
  margin: 6px 0 0; font-size: .85rem }
.legend li { display: flex; align-items: center; gap: 6px }
.key { width: 30px; height: 14px; flex: none }
details { padding: 0 16px; min-width: 0 }
details > .parts { margin: 0 -12px 4px }
summary { cursor: pointer; padding: 12px 0; font-weight: 600 }
.scroll { overflow-x: auto; margin: 0 -16px; padding: 0 16px 12px; container-type: inline-size }
table { border-collapse: separate; border-spacing: 0; font-size: .88rem;
  font-variant-numeric: tabular-nums }
details .note { margin: -4px 0 8px; max-width: none }
th, td { text-align: right; padding: 6px 8px; border-top: 1px solid var(--rule);
  vertical-align: top }
td small { display: block; color: var(--soft) }
@media (min-width: 1200px) {
  :is(.columns-6, .columns-7, .columns-8) small:not(.remark) { white-space: nowrap }
}
.wide table { width: 100% }
.differences li { margin: 10px 0 }
header p { max-width: 100%; margin: 2px 0; font-size: .9rem }
#highlights > p { max-width: none; margin: 10px 0 }
#highlights .parts { align-items: stretch }
#highlights .parts figure { display: grid; grid-template: subgrid / minmax(0, 1fr);
  grid-row: span 3; row-gap: 0; align-items: start }
#highlights figure > svg { max-height: 305px }
#results h2 { margin-top: 12px }
#ranking > p { max-width: none; font-size: 1.05rem; font-weight: 600 }
#ranking .words { min-width: 0; overflow-wrap: break-word }
#ranking thead th:first-child { width: 38% }
#setup h2, #axes, #differences, #comparison h2, #run-1 h2 { margin-top: 24px }
#setup > p { max-width: none }
#setup .parts { display: flex; flex-wrap: wrap }
.scroll:has(.matrix) { container-type: normal }
.matrix th:first-child { min-width: 0; overflow-wrap: normal }
td .remark { max-width: 13rem; margin-left: auto }
section > details + details { margin-top: 16px }
th:first-child, .words { text-align: left; overflow-wrap: anywhere; min-width: 8rem;
  max-width: 24rem }
th:first-child { padding-left: 0 }
thead th { border-top: 0; color: var(--soft); font-weight: 600 }
tbody th { font-weight: 500 }
footer { padding: 40px 20px 48px; color: var(--soft); font-size: .9rem }
@media print { details > * { display: block } body { background: #fff } }
"""
MAX_COLUMNS = 14  # so many never fit on the page


def _cards(columns: int) -> str:
    """Where a table with this many columns would be clipped, show each row as a card."""
    table = f".columns-{columns}"
    return f"""@container (max-width: {140 + 74 * columns}px) {{
  {table}, {table} tbody {{ display: block }}
  {table} thead, {table} td:empty {{ display: none }}
  {table} tr {{ display: grid; grid-template-columns: repeat(auto-fill, minmax(8rem, 1fr)) }}
  {table} th:first-child {{ grid-column: 1 / -1; max-width: none; font-weight: 650 }}
  {table} td {{ border: 0; padding-left: 0; text-align: left }}
  {table} td .remark {{ margin-left: 0 }}
  {table} td::before {{ content: attr(data-head); display: block; color: var(--soft) }}
}}
"""


STYLE = COLOURS + _PAGE + "".join(map(_cards, range(3, MAX_COLUMNS + 1))) + PLOTS

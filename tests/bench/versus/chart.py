"""The README's SVG chart of some rows of the published table. Its colours suit light and dark backgrounds."""
import html

from . import report

GREY, OURS, THEIRS = "#757d88", "#2f8fdd", "#a5acb6"
WIDTH, LABELS, BAR, LINE = 700, 290, 330, 44
# The rows by their titles in the table, each with a label that needs no other page.
ROWS = {
    "by key": ("Read a row by its key", "8 clients"),
    "join of 50 rows": ("Read a join of 50 rows", "8 clients"),
    "1 connection": ("Insert a row durably", "1 client"),
    "16 connections": ("Insert a row durably", "16 clients"),
    "16 connections, three nodes": ("Insert a row durably on three nodes", "16 clients"),
    "TPC-C in the default mode": ("Transactions, default mode", "32 clients, orders as in TPC-C"),
    "TPC-C": ("Transactions, concurrent mode", "32 clients, orders as in TPC-C"),
    "TPC-C through `transact`, 32 clients": ("Transactions through Python's transact", "32 clients, orders as in TPC-C"),
    "a Django shop, 16 workers": ("A Django shop with RetryMiddleware", "16 workers, requests"),
    "500,000 rows of CSV": ("Import rows from CSV", "a file of 500,000 rows"),
}


def text(x: float, y: float, content: str, weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y + 11:.0f}" font-weight="{weight}">{html.escape(content)}</text>'


def bar(x: float, y: float, length: float, colour: str, label: str) -> str:
    return f'<rect x="{x}" y="{y}" width="{length:.1f}" height="13" fill="{colour}"/>' + text(x + length + 6, y, label)


def svg(table: str, postgres: str, cores: int) -> str:
    """It reads the Markdown of `report.table`, so the chart and the table cannot disagree."""
    figures = {title: cells[2:4] for title, cells in report.parsed(table).items()}
    title = f"Throughput on {cores} cores"
    parts = [text(4, 6, title, "bold"), bar(LABELS, 6, 13, OURS, "Ferrolite"), bar(LABELS + 100, 6, 13, THEIRS, postgres)]
    y = 40
    for row, (label, load) in ROWS.items():
        rates = [float(figure.removesuffix("/s").replace(",", "")) for figure in figures[row]]
        parts += [text(4, y, label, "bold"), text(4, y + 15, load)]
        parts += [bar(LABELS, y + 15 * at, BAR * rates[at] / max(rates), colour, figures[row][at]) for at, colour in enumerate([OURS, THEIRS])]
        y += LINE
    parts.append(text(4, y, "Longer is faster. Each pair has its own scale. The rates are medians, and a difference of 10 % is noise."))
    size = f'viewBox="0 0 {WIDTH} {y + 20}" width="{WIDTH}" height="{y + 20}"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12" fill="{GREY}">',
                      f"<title>{html.escape(title)}</title>", *parts, "</svg>\n"])

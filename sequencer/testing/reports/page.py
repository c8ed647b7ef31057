"""Render a report as one HTML page that needs no scripts and no other files."""

from collections.abc import Iterable, Iterator, Sequence
from html import escape
from operator import itemgetter

from sequencer.testing.reports.figures import MAX_MESSAGES, draw_latency, draw_messages, draw_nodes
from sequencer.testing.reports.model import BundleHistory, Report

MAX_FINDINGS_OPEN = 3
STYLE = """
:root { color-scheme: light dark; --muted: #7d8590; --grid: #8884; --blue: #2f81f7; --red: #e5484d; --amber: #d4930b }
body { font: 15px/1.5 sans-serif; max-width: 1000px; margin: 1em auto; padding: 1em; overflow-wrap: anywhere }
h1 { font-size: 1.6em } h2 { font-size: 1.2em; margin: 1.6em 0 .4em } h3 { font-size: 1em; margin-bottom: 0 }
table { border-collapse: collapse } th { white-space: nowrap } td { min-width: 5em }
th, td { text-align: left; vertical-align: top; padding: 2px 16px 2px 0; border-bottom: 1px solid var(--grid) }
.finding { border-left: 4px solid var(--red); background: #e5484d14; padding: .5em 1em; white-space: pre-wrap }
figure { margin: 0; overflow-x: auto } svg { min-width: 760px } text { font-size: 12px; fill: currentColor }
text.muted { fill: var(--muted); font-size: 11px } text.end { text-anchor: end } text.middle { text-anchor: middle }
polyline { fill: none; stroke: var(--blue); stroke-width: 1.5 } polyline.grid { stroke: var(--grid); stroke-width: 1 }
polyline.maximum { stroke: var(--red) } circle { fill: var(--blue) } rect { fill: var(--amber); opacity: .25 }
circle.uncommitted { fill: var(--red) } tr.fault { background: #d4930b22 }
pre { margin: 0; font-size: 12px; white-space: pre-wrap } #timeline td:nth-child(2) { white-space: nowrap }
"""


def render_page(report: Report) -> str:
    """Return the page. It omits the sections for which the report has nothing."""
    title = escape(f"{report.title} {'failed' if report.findings else 'found no violations'}")
    findings = [f'<p class="finding">{escape(str(finding))}</p>' for finding in report.findings]
    if further := findings[MAX_FINDINGS_OPEN:]:
        findings[MAX_FINDINGS_OPEN:] = [f"<details><summary>{len(further)} more</summary>", *further, "</details>"]
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">',
        f"<title>{title}</title><style>{STYLE}</style><h1>{title}</h1>",
        *findings,
        *[f"<p>{escape(note)}</p>" for note in report.notes],
        *[f'<section id="{key}"><h2>{escape(name)}</h2>{body}</section>' for key, name, body in _list_sections(report)],
    ]
    return "\n".join([*parts, "</html>\n"])


def _list_sections(report: Report) -> Iterator[tuple[str, str, str]]:
    if (diagnosis := report.diagnosis) is not None:
        details = "".join(f"<li>{escape(detail)}</li>" for detail in diagnosis.details)
        yield "diagnosis", "When the failure was noticed", f"<p>{escape(diagnosis.summary)}</p><ul>{details}</ul>"
    if report.bundles:
        histories = "".join(map(_render_history, report.bundles))
        yield "bundle", "Bundles", f"<p>{escape(report.cause)}</p>{histories}"
    if report.values:
        yield "values", "Expected and actual values", _render_table(("Value", "Expected", "Actual"), report.values)
    if report.nodes:
        legend = "<p>Each line is the executed height of a node. Its faults are shaded and numbered.</p>"
        legend += "<p>Each dot is a bundle, which is red unless it has committed.</p>" * bool(report.sent_bundles)
        faults = sorted({span for node in report.nodes for span in node.faults})
        rows = [(number, f"{start:.1f} s", f"{end:.1f} s", text) for number, (start, end, text) in enumerate(faults, 1)]
        table = _render_table(("Fault", "Start", "End", "Kind"), rows) if rows else ""
        yield "nodes", "Nodes", legend + draw_nodes(report, faults) + table
    if report.sent_bundles:
        legend = (
            f"These are the last {len(report.sent_bundles)} bundles that a block has ordered, apart from a checker's."
        )
        yield "timeline", "Bundles and faults", f"<p>{legend}</p>{_render_timeline(report)}"
    if report.messages:
        legend = "A dot is the sender. An arrow is a validator that received the message, after this many ms."
        legend += f" Only the first {MAX_MESSAGES} messages are shown." * (len(report.messages) > MAX_MESSAGES)
        yield "messages", f"Messages of {report.view}", f"<p>{legend}</p>{draw_messages(report)}"
    if report.counts:
        counts = [(name[0].upper() + name[1:].replace("_", " "), f"{count:,}") for name, count in report.counts.items()]
        yield "counts", "Counts", _render_table(("Event", "Count"), counts)
    if report.latencies:
        legend = "<p>The median (blue) and the maximum (red) time until a decision, against the time of sending.</p>"
        groups = sorted({latency.group for latency in report.latencies})
        plots = (f"<h3>{escape(group)}</h3>{draw_latency(report, group)}" for group in groups)
        yield "latency", "Latency", legend + "".join(plots)


def _render_timeline(report: Report) -> str:
    """Return a table with a row for each sent bundle, and for the start and the end of each fault."""
    rows = []
    for start, end, label in sorted({span for node in report.nodes for span in node.faults}):
        rows.append((start, "fault", "Fault", escape(label)))
        if start < end < report.seconds:
            rows.append((end, "fault", "Fault ends", escape(label)))
    for seconds, bundle_id, status, lines in report.sent_bundles:
        text = escape("\n".join([bundle_id, *lines]))
        rows.append((seconds, "sent", escape(status.capitalize()), f"<pre>{text}</pre>"))
    rows.sort(key=itemgetter(0))
    body = "".join(
        f'<tr class="{kind}"><td>{seconds:.1f} s</td><td>{event}</td><td>{details}</td></tr>'
        for seconds, kind, event, details in rows
    )
    return f"<table><tr><th>Time</th><th>Event</th><th>Details</th></tr>{body}</table>"


def _render_history(bundle: BundleHistory) -> str:
    steps = "".join(f"<li>{escape(step)}</li>" for step in bundle.steps)
    return f"<h3>Bundle {escape(bundle.id)}</h3><ol>{steps}</ol>"


def _render_table(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    head = "".join(f"<th>{heading}</th>" for heading in headings)
    body = "".join("<tr>" + "".join(f"<td>{escape(str(cell))}</td>" for cell in row) + "</tr>" for row in rows)
    return f"<table><tr>{head}</tr>{body}</table>"

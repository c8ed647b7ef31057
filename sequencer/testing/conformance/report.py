"""Present results as text, JSON and JUnit XML."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import asdict
from textwrap import indent
from xml.etree import ElementTree

from sequencer.testing.conformance.results import Result
from sequencer.testing.conformance.vectors import Json

STATUSES = ("passed", "failed", "skipped")
MAX_FAILURES_SHOWN = 20
_UNPRINTABLE = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff\ufffe\uffff]")


def is_success(results: list[Result]) -> bool:
    """Return whether at least one case passed and none failed."""
    counts = _count(results)
    return counts["passed"] > 0 and counts["failed"] == 0


def summarize(results: list[Result]) -> dict[str, Json]:
    """Return the output of `--json`."""
    return {
        "success": is_success(results),
        **_count(results),
        "handlers": {name: _count(group) for name, group in _group_by_handler(results).items()},
        "rules": {rule: _count(group) for rule, group in _group_by_rule(results).items()},
        "failures": [asdict(result) for result in results if result.status == "failed"],
        "skip_reasons": _count_skip_reasons(results),
    }


def format_text(results: list[Result]) -> Iterator[str]:
    """Yield a table of the rules, the first failures, the reasons for skips and the totals."""
    rules = _group_by_rule(results)
    width = max(map(len, ["rule", *rules]))
    yield f"{'rule':{width}}" + "".join(f"{status:>9}" for status in STATUSES)
    for rule, group in rules.items():
        counts = _count(group)
        yield f"{rule:{width}}" + "".join(f"{n:9}" for n in counts.values()) + ("  FAILED" if counts["failed"] else "")
    failures: defaultdict[str, list[Result]] = defaultdict(list)
    for result in results:
        if result.status == "failed":
            failures[_explain(result)].append(result)
    for explanation, (first, *others) in list(failures.items())[:MAX_FAILURES_SHOWN]:
        more = f", and {len(others)} more cases" if others else ""
        yield f"\nFAILED {first.handler}: {first.name} [{' '.join(first.rules)}]{more}\n{indent(explanation, '  ')}"
    if len(failures) > MAX_FAILURES_SHOWN:
        yield "\nFurther failures are omitted. Use --json or --junit for all of them, or --handler, --rule or --case."
    yield ""
    for reason, count in _count_skip_reasons(results).items():
        yield f"skipped {count} of {reason}"
    totals = _count(results)
    summary = ", ".join(f"{count} {status}" for status, count in totals.items())
    yield summary if totals["passed"] or totals["failed"] else f"{summary}. A run in which nothing passed is a failure."


def format_junit(results: list[Result]) -> bytes:
    """Return a JUnit XML report with one test suite per handler."""
    root = ElementTree.Element("testsuites", _describe_suite("conformance", results))
    for handler, group in _group_by_handler(results).items():
        suite = ElementTree.SubElement(root, "testsuite", _describe_suite(handler, group))
        for result in group:
            name = f"{result.name} [{' '.join(result.rules)}]"
            case = ElementTree.SubElement(suite, "testcase", classname=handler, name=name, time=f"{result.seconds:.3f}")
            if result.status != "passed":
                tag = "failure" if result.status == "failed" else "skipped"
                text = _explain(result)
                ElementTree.SubElement(case, tag, message=text.partition("\n")[0]).text = text
    ElementTree.indent(root)
    return bytes(ElementTree.tostring(root, encoding="utf-8", xml_declaration=True)) + b"\n"


def _describe_suite(name: str, results: list[Result]) -> dict[str, str]:
    counts = _count(results)
    return {
        "name": name,
        "tests": str(len(results)),
        "failures": str(counts["failed"]),
        "skipped": str(counts["skipped"]),
        "time": f"{sum(result.seconds for result in results):.3f}",
    }


def _explain(result: Result) -> str:
    """Return the reason for a result, without the characters that would corrupt a terminal or an XML file."""
    return _UNPRINTABLE.sub("?", f"{result.message} {result.difference or ''}".strip())


def _count(results: Iterable[Result]) -> dict[str, int]:
    counts = Counter[str](result.status for result in results)
    return {status: counts[status] for status in STATUSES}


def _count_skip_reasons(results: list[Result]) -> Counter[str]:
    return Counter(f"{result.handler}: {result.message}" for result in results if result.status == "skipped")


def _group_by_handler(results: list[Result]) -> dict[str, list[Result]]:
    groups = defaultdict(list)
    for result in results:
        groups[result.handler].append(result)
    return groups


def _group_by_rule(results: list[Result]) -> dict[str, list[Result]]:
    """Group by section, so that A8.1 and A8.2 count for A8, and sort A9 before A10."""
    groups = defaultdict(list)
    for result in results:
        for rule in {rule.split(".")[0] for rule in result.rules}:
            groups[rule].append(result)
    return dict(sorted(groups.items(), key=lambda item: re.sub(r"\d+", lambda n: n[0].zfill(4), item[0])))
